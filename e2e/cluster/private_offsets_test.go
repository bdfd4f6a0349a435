//go:build e2e

package cluster

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// Groups commit 10, lose an ACL and commit 1000. All sidecars are killed, and one returns. In the short form, the ACLs
// are granted once it waits for private offsets, which ends that wait.
func TestRecoveryKeepsTheOffsetsOfDeniedGroups(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	upstream := rig.NewAdmin(t, k.Addrs())
	c := startRecoverable(t, k, "denied", "--require-import=false") // or the groups are refused
	topic := rig.CreateTopic(t, k, "denied", 1)
	survivor := c.Sidecars[0]

	denials := map[string]kadm.ACLOperation{"denied-read": kadm.OpRead, "denied-all": kadm.OpAll}
	var grants []func()
	for group, operation := range denials {
		rig.CommitEventually(t, survivor, group, topic, 10)
		rig.WaitOffset(t, upstream, group, topic, 10)
		grants = append(grants, rig.DenyGroup(t, k, group, operation))
		rig.CommitEventually(t, survivor, group, topic, 1000)
	}

	// This group is not denied at the time of the loss, so it may have been rewound. Its log starts at 30 by then.
	const allowed = "denied-earlier"
	rig.CommitEventually(t, survivor, allowed, topic, 10)
	rig.WaitOffset(t, upstream, allowed, topic, 10)
	grantEarly := rig.DenyGroup(t, k, allowed, kadm.OpRead)
	rig.CommitEventually(t, survivor, allowed, topic, 1000)
	rig.Produce(t, k.Addrs(), topic, 0, 1000)
	var start kadm.Offsets
	start.AddOffset(topic, 0, 30, -1)
	_, err := upstream.DeleteRecords(rig.Context(t), start)
	rig.Check(t, err)

	c.Kill()
	grantEarly()
	rig.Check(t, survivor.Up())
	expectWaitForPeers(t, survivor)
	if rig.Long {
		time.Sleep(5 * time.Minute)
		rig.ActiveSidecar(t, c)
		for group := range denials {
			expectOffset(t, survivor, group, topic, 1000)
		}
	}
	for _, grant := range grants {
		grant()
	}

	rig.ActiveSidecar(t, c)
	for group, want := range map[string]int64{"denied-read": 1000, "denied-all": 1000, allowed: 30} {
		expectOffset(t, survivor, group, topic, want)
		rig.WaitOffset(t, upstream, group, topic, want)
	}
}

// A sidecar loses its two peers and is suspended. Meanwhile they return, commit and die again. It must wait for them.
func TestSuspendedSurvivorWaitsForPrivateOffsets(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := startRecoverable(t, k, "dozed", "--upstream-offsets", "import")
	name := rig.CreateTopic(t, k, "dozed", 1)
	survivor := rig.RunningExcept(c, rig.ActiveSidecar(t, c))[0]
	majority := &lab.Cluster{Sidecars: rig.RunningExcept(c, survivor)}
	restartMajority := func() {
		for _, s := range majority.Sidecars {
			rig.Check(t, s.Up())
		}
	}
	rig.CommitEventually(t, survivor, name, name, 10)

	majority.Kill()
	wait.For(t, "the survivor notices the loss", func() bool {
		status, _ := survivor.Admin("status")
		return strings.Contains(status, "making sure that no sidecar is active")
	})
	rig.Check(t, survivor.Signal(syscall.SIGSTOP))
	suspendedAt := time.Now()
	restartMajority()
	rig.CommitEventually(t, majority.Sidecars[0], name, name, 1000)
	majority.Kill()
	rig.Check(t, survivor.Signal(syscall.SIGCONT))
	t.Logf("the survivor was suspended for %v", time.Since(suspendedAt))

	expectWaitForPeers(t, survivor)
	restartMajority()
	rig.Check(t, c.WaitSettled(3))
	rig.CheckOffsetEverywhere(t, c, name, name, 1000)
}

// startRecoverable starts three sidecars with --auto-recover, and waits for their marker.
func startRecoverable(t *testing.T, k *lab.Kafka, name string, args ...string) *lab.Cluster {
	t.Helper()
	c := rig.NewNamedCluster(t, name, k.Addrs(), 3, 3, append(args, "--auto-recover")...)
	rig.Check(t, c.Up(3))
	rig.WaitAnyOffset(t, rig.NewAdmin(t, k.Addrs()), "__offset_sidecar."+name)
	return c
}

// expectWaitForPeers fails if a sidecar recovers instead of waiting for peers that may have newer offsets.
func expectWaitForPeers(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	wait.NoError(t, func() error {
		if strings.Contains(s.Tail(1000), "recovering from") {
			t.Fatal("the sidecar has recovered without waiting")
		}
		if status, _ := s.Admin("status"); !strings.Contains(status, "may come back with newer offsets") {
			return fmt.Errorf("the sidecar is not waiting for its peers:\n%s", status)
		}
		return nil
	})
}

// expectOffset checks the first offset that a sidecar returns for a group.
func expectOffset(t *testing.T, s *lab.Sidecar, group, topic string, want int64) {
	t.Helper()
	wait.NoError(t, func() error {
		got, err := rig.DialRaw(t, s.Addr()).Committed(group, topic)
		if err == nil && got != want {
			t.Fatalf("%s is at %d, want %d", group, got, want)
		}
		return err
	})
}
