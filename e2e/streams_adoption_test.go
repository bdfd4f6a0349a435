//go:build e2e

package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// atLeastOnceApp is a Kafka Streams application that uses the classic protocol and no transactions.
type atLeastOnceApp struct {
	kafka     *lab.Kafka
	id        string // also the name of the input topic
	output    string
	counts    *committedReader
	produced  int
	instances []*lab.Process
}

func newAtLeastOnceApp(t *testing.T, k *lab.Kafka, id string) *atLeastOnceApp {
	t.Helper()
	a := &atLeastOnceApp{kafka: k, id: createTopic(t, k, id, partitions), output: createTopic(t, k, id+"-counts", 1)}
	a.counts = newCommittedReader(t, k.Addrs(), a.output)
	return a
}

// start adds an instance and waits until it is running.
func (a *atLeastOnceApp) start(t *testing.T, addr string) {
	t.Helper()
	source := filepath.Join(labPaths(t).Root, "e2e/testdata/AtLeastOnceCount.java")
	p := startJava(t, a.id, source, addr, a.id, a.output, a.id, tempDir(t, a.id))
	a.instances = append(a.instances, p)
	_, err := p.WaitLine(0, func(line string) bool { return line == "state RUNNING" })
	check(t, err)
}

// stopOldest stops the instance that was started first.
func (a *atLeastOnceApp) stopOldest(t *testing.T) {
	t.Helper()
	leaveCleanly(t, a.instances[0])
	a.instances = a.instances[1:]
}

// process produces one batch and waits until every value so far is counted and committed. No instance may exit.
func (a *atLeastOnceApp) process(t *testing.T, addr string) {
	t.Helper()
	produce(t, a.kafka.Addrs(), a.id, a.produced, a.produced+batchSize)
	a.produced += batchSize
	wait.NoError(t, func() error {
		for _, p := range a.instances {
			if !p.Alive() {
				t.Fatal("a stream thread died")
			}
		}
		a.counts.readToEnd(t)
		counted := map[string]bool{}
		for _, r := range a.counts.records {
			counted[string(r.Key)] = true
		}
		if len(counted) != a.produced {
			return fmt.Errorf("%d of %d values are counted", len(counted), a.produced)
		}
		return nil
	})
	waitCaughtUp(t, newAdmin(t, addr), a.id, a.id)
}

// Streams decodes the user data of every assignment, including the empty one that revokes its partitions during a
// migration.
func TestStreamsSurvivesAdoptAndHandover(t *testing.T) {
	t.Parallel()
	longOnly(t, "TestRollingUpdateToSidecars covers automatic adoption")
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--upstream-offsets", "passthrough")
	a := newAtLeastOnceApp(t, k, "streams-adopted")
	a.start(t, s.Addr())
	a.start(t, s.Addr())
	a.process(t, s.Addr())
	for _, subcommand := range []string{"adopt", "handover"} {
		runCLI(t, []string{subcommand, a.id, "--execute", "--bootstrap", s.Addr()})
		a.process(t, s.Addr())
	}
}
