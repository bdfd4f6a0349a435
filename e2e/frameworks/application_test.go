//go:build e2e

package frameworks

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// backlogRecords is more than Java's max.poll.records. At 50 ms a record, a full batch takes 25 s.
const backlogRecords = 600

// faustsKafka is a version that Faust supports.
const faustsKafka = "3.7.2"

// application is the running instances of one framework's application.
type application struct {
	*rig.LiveGroup
	framework string
	worker    rig.Worker
	instances []*lab.Process
}

// kafkaFor returns a broker with which a framework works.
func kafkaFor(t *testing.T, framework string) *lab.Kafka {
	if strings.HasPrefix(framework, "faust") {
		return rig.SharedKafka(t, faustsKafka)
	}
	return rig.SharedLiveKafka(t)
}

// startApplication starts a sidecar, and instances of an application behind it. It returns once each instance has
// read, and the group has committed in every partition.
func startApplication(t *testing.T, framework string, instances int, env ...string) *application {
	t.Helper()
	a := newApplication(t, framework)
	a.worker.Env = env
	a.instances = a.Start(t, slices.Repeat([]rig.Worker{a.worker}, instances)...)
	return a
}

// newApplication is like startApplication, but starts no instance.
func newApplication(t *testing.T, framework string) *application {
	t.Helper()
	k := kafkaFor(t, framework)
	addr := rig.StartSidecar(t, k, "--cluster", groupName(t)).Addr()

	name := groupName(t)
	switch framework {
	case "goka":
		rig.CreateTopic(t, k, name+"-other", rig.Partitions)
	case "nest-requests":
		name = rig.CreateTopic(t, k, name, rig.Partitions) + ".reply"
	}

	worker := rig.Frameworks(t)[framework]
	return &application{LiveGroup: rig.NewLiveGroup(t, k, addr, name), framework: framework, worker: worker}
}

// groupName returns a name for the test's group and topic.
func groupName(t *testing.T) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(t.Name(), "Test"), "/", "-"))
}

// startBacklog gives the application slow work in a partition, and waits until it has begun. It returns the offsets of
// the first record and the last.
func (a *application) startBacklog(t *testing.T, p, records int) (first, last int64) {
	t.Helper()
	a.Feeding.Lock()
	first = a.End(p)
	last = a.Append(t, p, records, "backlog")
	a.Feeding.Unlock()
	a.WaitRead(t, p, time.Time{}, first, first+5)
	return first, last
}

// stopFlow stops the flow of records for the rest of the test.
func (a *application) stopFlow(t *testing.T) {
	a.Feeding.Lock()
	t.Cleanup(a.Feeding.Unlock)
}

// startAfter adds slow records to partition 0, and puts the group at the end of its topic, as if it had processed them.
// No instance may be running.
func (a *application) startAfter(t *testing.T, records int) {
	t.Helper()
	a.Append(t, 0, records, "backlog")
	a.Run(t, "seek", "--topic", a.Name, "--to", "latest")
}

// firstRead waits for the first offset that the application reads in a partition since a time.
func (a *application) firstRead(t *testing.T, p int, since time.Time) int64 {
	t.Helper()
	wait.For(t, "the application reads a record", func() bool { return len(a.Reads(p, since)) > 0 })
	return a.Reads(p, since)[0].Offset
}

// describe returns the output of 'groups describe'.
func (a *application) describe(t *testing.T) (r report.Report) {
	t.Helper()
	out, err := rig.TryCLI(t, "groups", "describe", a.Name, "--bootstrap", a.Addr, "-o", "json")
	rig.Check(t, err)
	rig.Check(t, json.Unmarshal([]byte(out), &r))
	return r
}

// hasRead reports whether the application has read an offset since a time.
func (a *application) hasRead(p int, offset int64, since time.Time) bool {
	return slices.ContainsFunc(a.Reads(p, since), func(r rig.Read) bool { return r.Offset == offset })
}

// waitWorking waits until every instance does its work again.
func (a *application) waitWorking(t *testing.T) {
	t.Helper()
	a.waitPrinted(t, "read ")
	if a.framework == "nest-requests" {
		a.waitPrinted(t, "answered")
	}
}

// waitPrinted waits until every instance prints another line with a prefix.
func (a *application) waitPrinted(t *testing.T, prefix string) {
	t.Helper()
	for _, instance := range a.instances {
		_, err := instance.WaitLine(instance.Mark(), func(line string) bool { return strings.HasPrefix(line, prefix) })
		rig.Check(t, err)
	}
}

// waitCaughtUp waits until the application reads a record that is written now.
func (a *application) waitCaughtUp(t *testing.T, p int) {
	t.Helper()
	newest := a.Append(t, p, 1, "record")
	wait.NoError(t, func() error {
		if !a.hasRead(p, newest, time.Time{}) {
			return fmt.Errorf("offset %d of partition %d was not read", newest, p)
		}
		return nil
	})
}

// command runs a subcommand of 'groups', logs its output, and returns that with the exit status.
func (a *application) command(t *testing.T, subcommand string, flags ...string) (string, int) {
	t.Helper()
	out, code := a.Try(t, subcommand, flags...)
	t.Log(out)
	return out, code
}
