//go:build e2e

package migration

import (
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// atLeastOnceApp is a Kafka Streams application that uses the classic protocol and no transactions.
type atLeastOnceApp struct {
	kafka     *lab.Kafka
	id        string // also the name of the input topic
	output    string
	counts    *rig.CommittedReader
	produced  int
	instances []*lab.Process
}

func newAtLeastOnceApp(t *testing.T, k *lab.Kafka, id string) *atLeastOnceApp {
	t.Helper()
	a := &atLeastOnceApp{kafka: k, id: rig.CreateTopic(t, k, id, rig.Partitions),
		output: rig.CreateTopic(t, k, id+"-counts", 1)}
	a.counts = rig.NewCommittedReader(t, k.Addrs(), a.output)
	return a
}

// start adds an instance and waits until it is running.
func (a *atLeastOnceApp) start(t *testing.T, addr string) {
	t.Helper()
	source := "testdata/AtLeastOnceCount.java"
	p := rig.StartJava(t, a.id, source, addr, a.id, a.output, a.id, rig.TempDir(t, a.id))
	a.instances = append(a.instances, p)
	_, err := p.WaitLine(0, func(line string) bool { return line == "state RUNNING" })
	rig.Check(t, err)
}

// stopOldest stops the instance that was started first.
func (a *atLeastOnceApp) stopOldest(t *testing.T) {
	t.Helper()
	rig.LeaveCleanly(t, a.instances[0])
	a.instances = a.instances[1:]
}

// process produces one batch and waits until every value so far is counted and committed. No instance may exit.
func (a *atLeastOnceApp) process(t *testing.T, addr string) {
	t.Helper()
	rig.Produce(t, a.kafka.Addrs(), a.id, a.produced, a.produced+rig.BatchSize)
	a.produced += rig.BatchSize
	wait.NoError(t, func() error {
		for _, p := range a.instances {
			if !p.Alive() {
				t.Fatal("a stream thread died")
			}
		}
		a.counts.ReadToEnd(t)
		counted := map[string]bool{}
		for _, r := range a.counts.Records {
			counted[string(r.Key)] = true
		}
		if len(counted) != a.produced {
			return fmt.Errorf("%d of %d values are counted", len(counted), a.produced)
		}
		return nil
	})
	rig.WaitCaughtUp(t, rig.NewAdmin(t, addr), a.id, a.id)
}

// Streams decodes the user data of every assignment, including the empty one that revokes its partitions during a
// migration.
func TestStreamsSurvivesAdoptAndHandover(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "TestRollingUpdateToSidecars covers automatic adoption")
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "passthrough")
	a := newAtLeastOnceApp(t, k, "streams-adopted")
	a.start(t, s.Addr())
	a.start(t, s.Addr())
	a.process(t, s.Addr())
	for _, subcommand := range []string{"adopt", "handover"} {
		rig.RunCLI(t, []string{subcommand, a.id, "--execute", "--bootstrap", s.Addr()})
		a.process(t, s.Addr())
	}
}

func TestStreamsRollsBackWithoutHandover(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	a := newAtLeastOnceApp(t, k, "streams-rollback")
	a.start(t, s.Addr())
	a.process(t, s.Addr())
	rig.WaitClaimed(t, rig.NewAdmin(t, k.Addrs()), a.id, rig.ClusterName(t), s)
	a.start(t, k.Addrs())
	a.process(t, k.Addrs())
	rig.WaitOwner(t, s, a.id, "upstream", "members")
}
