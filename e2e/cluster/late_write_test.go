//go:build e2e

package cluster

import (
	"bytes"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka cannot fence the commit of a memberless group, so a successor would take a late one for a reset. The response is
// lost here. The retry is due after 3 s, when the sidecar has lost its voters but has not resigned yet.
func TestSidecarWithoutItsVotersDoesNotRetryACommitUpstream(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "late-write", 1)
	var commits atomic.Int32
	voters := make(chan []*lab.Sidecar, 1)
	relay := &lab.Relay{OnResponse: func(e *lab.Exchange) error {
		if e.Key == kmsg.OffsetCommit && bytes.Contains(e.Request, []byte("late-group")) && commits.Add(1) == 1 {
			e.Response = nil
			for _, s := range <-voters {
				if err := s.Signal(syscall.SIGSTOP); err != nil {
					t.Error(err)
				}
			}
		}
		return nil
	}}
	rig.Check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	c := rig.NewCluster(t, relay.Addr(), 3, "--raft-timeout", "5s")
	rig.Check(t, c.Up(3))
	active := rig.ActiveSidecar(t, c)
	others := rig.RunningExcept(c, active)

	rig.CommitEventually(t, active, "late-group", name, 7)
	mark := active.Mark()
	voters <- others
	_, err := active.WaitLine(mark, func(line string) bool { return strings.Contains(line, "coordinator is inactive") })
	rig.Check(t, err)
	if n := commits.Load(); n != 1 {
		t.Errorf("Kafka got %d commits, want 1", n)
	}
	for _, s := range others {
		rig.Check(t, s.Signal(syscall.SIGCONT))
	}
}
