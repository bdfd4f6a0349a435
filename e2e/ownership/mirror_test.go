//go:build e2e

package ownership

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group's offsets are imported only once, so deleting them in the sidecar is final. In import mode they remain
// upstream. In off mode they are neither imported nor overwritten.
func TestDeletedOffsetsAreNotImportedAgain(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "deleted", 1)
	upstream := rig.NewAdmin(t, k.Addrs())
	deletions := map[string]func(*testing.T, *kadm.Client, string) error{
		"offset": func(t *testing.T, local *kadm.Client, group string) error {
			deleted, err := local.DeleteOffsets(rig.Context(t), group, kadm.TopicsSet{name: {0: {}}})
			return errors.Join(err, deleted.Error())
		},
		"group": func(t *testing.T, local *kadm.Client, group string) error {
			_, err := local.DeleteGroup(rig.Context(t), group)
			return err
		},
	}
	s := rig.StartSidecar(t, k, append([]string{"--upstream-offsets", "mirror,imported-*=import,private-*=off"},
		rig.FastMirrorFlags...)...)
	local := rig.NewAdmin(t, s.Addr())
	var groups []string
	for what, remove := range deletions {
		for _, mode := range []string{"mirrored", "imported"} {
			for _, first := range []string{"seen", "unseen"} {
				group := mode + "-" + what + "-" + first
				groups = append(groups, group)
				rig.SeedOffset(t, upstream, name, 7, group)
				if first == "seen" {
					rig.Check(t, rig.VerifyOffset(t, local, group, name, 7))
				}
				if err := remove(t, local, group); err != nil {
					t.Errorf("deleting the %s of %s: %v", what, group, err)
				}
			}
		}
	}
	checkDeleted := func(when string) {
		t.Helper()
		for _, group := range groups {
			if err := rig.VerifyOffset(t, local, group, name, -1); err != nil {
				t.Errorf("%s: %v", when, err)
			}
		}
	}
	checkDeleted("deleted")
	for _, group := range groups {
		if strings.HasPrefix(group, "mirrored") {
			rig.WaitOffset(t, upstream, group, name, -1)
		} else if err := rig.VerifyOffset(t, upstream, group, name, 7); err != nil {
			t.Errorf("upstream, in import mode: %v", err)
		}
	}
	s.Kill()
	rig.Check(t, s.Up())
	local = rig.NewAdmin(t, s.Addr())
	checkDeleted("after a restart")

	rig.SeedOffset(t, upstream, name, 7, "private-1")
	rig.Check(t, rig.VerifyOffset(t, local, "private-1", name, -1))
	rig.SeedOffset(t, local, name, 3, "private-1", "mirrored-1")
	rig.WaitOffset(t, upstream, "mirrored-1", name, 3)
	rig.Check(t, rig.VerifyOffset(t, upstream, "private-1", name, 7))
}

// A deletion that was not yet mirrored when the sidecar was killed is mirrored after the restart. Otherwise the
// offset would come back if the sidecars ever lost their data.
func TestDeletionIsMirroredAfterCrash(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--mirror-every", "2s")
	name := rig.CreateTopic(t, k, "deleted-killed", 1)
	upstream := rig.NewAdmin(t, k.Addrs())
	r := rig.DialRaw(t, s.Addr())
	rig.Check(t, r.SimpleCommit("deleted-killed", name, 7))
	wait.NoError(t, func() error { return rig.VerifyOffset(t, upstream, "deleted-killed", name, 7) })
	deleted, err := rig.NewAdmin(t, s.Addr()).DeleteOffsets(rig.Context(t), "deleted-killed",
		kadm.TopicsSet{name: {0: {}}})
	rig.Check(t, errors.Join(err, deleted.Error()))
	s.Kill()
	rig.Check(t, s.Up())
	wait.NoError(t, func() error { return rig.VerifyOffset(t, upstream, "deleted-killed", name, -1) })
}

// A commit to the sidecar overrides the imported offset, whichever arrives first.
func TestCommitDuringImportWins(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	name := rig.CreateTopic(t, k, "races", 1)
	upstream := rig.NewAdmin(t, k.Addrs())
	for n := range 10 {
		group := fmt.Sprint("races-", n)
		rig.SeedOffset(t, upstream, name, 50, group)
		fetcher, committer := rig.DialRaw(t, s.Addr()), rig.DialRaw(t, s.Addr())
		fetched := make(chan error, 1)
		go func() {
			got, err := fetcher.Committed(group, name)
			if err == nil && got != 50 && got != 20 {
				err = fmt.Errorf("a concurrent fetch returned %d, want 50 or 20", got)
			}
			fetched <- err
		}()
		rig.Check(t, committer.SimpleCommit(group, name, 20))
		rig.Check(t, <-fetched)
		if got, err := committer.Committed(group, name); err != nil || got != 20 {
			t.Errorf("%s: offset %d (%v) after 20 was committed", group, got, err)
		}
		rig.WaitOffset(t, upstream, group, name, 20)
	}
}

// While the upstream cluster is unavailable, a new group's offsets are unknown. Its requests wait and then get a
// retriable error, never "no offset". They succeed once the upstream cluster is back. Groups that were already
// imported are not affected.
func TestNewGroupWaitsForUnavailableUpstream(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, append([]string{"--commit-timeout", "2s"}, rig.FastMirrorFlags...)...)
	name := rig.CreateTopic(t, k, "held", 1)
	upstream := rig.NewAdmin(t, k.Addrs())
	rig.SeedOffset(t, upstream, name, 7, "held-shortly", "held-fetch", "held-join", "held-commit")
	g := &rig.Group{Client: rig.AllClients()["franz-go"], Addr: k.Addrs(),
		Topic: rig.CreateTopic(t, k, "held-consumer", rig.Partitions), GroupID: "held-consumer", Admin: upstream}
	t.Cleanup(g.KillMembers)
	g.A = g.Join(t)
	g.ProduceAndConsume(t, false)
	g.A.Leave(t)
	known := rig.StartCommitters(t, name, s)

	signalBroker, resumeBroker := k.Brokers[0].Signal, func() { rig.Check(t, k.Brokers[0].Signal(syscall.SIGCONT)) }
	t.Cleanup(func() { _ = signalBroker(syscall.SIGCONT) })
	rig.Check(t, signalBroker(syscall.SIGSTOP))
	held := rig.DialRaw(t, s.Addr())
	fetched := make(chan error, 1)
	go func() {
		got, err := held.Committed("held-shortly", name)
		if err == nil && got != 7 {
			err = fmt.Errorf("the parked fetch returned %d, want 7", got)
		}
		fetched <- err
	}()
	// At most 20 rounds, and fewer on a slow machine, where they would outlast the fetch's --commit-timeout.
	for n, start := 0, time.Now(); n < 3 || n < 20 && time.Since(start) < 700*time.Millisecond; n++ {
		rig.CheckCommitters(t, known...)
	}
	resumeBroker()
	rig.Check(t, <-fetched)

	rig.Check(t, signalBroker(syscall.SIGSTOP))
	g.Addr, g.Admin = s.Addr(), rig.NewAdmin(t, s.Addr())
	g.A = g.Join(t)
	waiting := rejections(name, "held-*")
	waiting["join"] = rejection{waiting["join"].request, waiting["join"].code, kerr.NotCoordinator} // see api.WaitCode
	rig.RunPhase(t, "upstream is paused", waiting, func(t *testing.T, r rejection) { r.expect(t, s) })
	out, err := rig.PythonScript("list_offsets.py")(t, s.Addr(), "held-fetch").Output()
	if got := strings.TrimSpace(string(out)); err != nil || got != "COORDINATOR_LOAD_IN_PROGRESS" {
		t.Errorf("librdkafka's admin client printed %q (%v), want COORDINATOR_LOAD_IN_PROGRESS", got, err)
	}
	rig.CheckCommitters(t, known...)
	resumeBroker()
	g.ProduceAndConsume(t, false)
	for _, group := range []string{"held-fetch", "held-join", "held-commit"} { // the rejected commit had no effect
		wait.NoError(t, func() error { return rig.VerifyOffset(t, g.Admin, group, name, 7) })
	}
}

// rejection is a request for a group that cannot be served yet, with the error that it should get.
type rejection struct {
	request kmsg.Request
	code    func(kmsg.Response) int16
	want    error
}

// rejections returns the requests that a client may send first for a group. A * in the group name is replaced by the
// kind of request.
func rejections(topic, group string) map[string]rejection {
	name := func(call string) string { return strings.ReplaceAll(group, "*", call) }
	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Version, fetch.Group = 5, name("fetch")
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 3,
		name("join"), "consumer", 10000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	return map[string]rejection{
		"fetch": {fetch, func(r kmsg.Response) int16 {
			return r.(*kmsg.OffsetFetchResponse).ErrorCode
		}, kerr.CoordinatorLoadInProgress},
		"join": {join, func(r kmsg.Response) int16 {
			return r.(*kmsg.JoinGroupResponse).ErrorCode
		}, kerr.CoordinatorNotAvailable},
		"commit": {rig.CommitRequest(name("commit"), topic, 1), func(r kmsg.Response) int16 {
			return r.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
		}, kerr.CoordinatorNotAvailable},
	}
}

func (r rejection) expect(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	resp, err := rig.DialRaw(t, s.Addr()).RoundTrip(r.request, wait.Timeout)
	rig.Check(t, err)
	if got := kerr.ErrorForCode(r.code(resp)); !errors.Is(got, r.want) {
		t.Errorf("%s returned %v, want %v", kmsg.NameForKey(r.request.Key()), got, r.want)
	}
}

// The offsets of a deleted topic do not apply to a new topic of the same name, in the sidecar or upstream.
func TestRecreatedTopicHasNoOffsets(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	name := rig.CreateTopic(t, k, "recreated", 1)
	upstream := rig.NewAdmin(t, k.Addrs())
	rig.Check(t, rig.DialRaw(t, s.Addr()).SimpleCommit("recreated", name, 5))
	rig.WaitOffset(t, upstream, "recreated", name, 5)
	rig.RecreateTopic(t, k, name)
	wait.NoError(t, func() error { // kcat exits if the broker does not know the topic yet
		ends, err := upstream.ListEndOffsets(rig.Context(t), name)
		return errors.Join(err, ends.Error())
	})
	g := &rig.Group{Client: rig.AllClients()["kcat"], Addr: s.Addr(), Topic: name, GroupID: "recreated",
		Admin: rig.NewAdmin(t, s.Addr())}
	t.Cleanup(g.KillMembers)
	wait.NoError(t, func() error { return rig.VerifyOffset(t, g.Admin, "recreated", name, -1) })
	rig.WaitOffset(t, upstream, "recreated", name, -1) // Kafka removes the offsets in the background
	g.A = g.Join(t)
	g.ProduceAndConsume(t, false)
	rig.WaitCaughtUp(t, upstream, "recreated", name)
}

// Sidecar clusters with the same name but different upstream clusters do not affect each other.
func TestFleetsWithSameNameAreIndependent(t *testing.T) {
	t.Parallel()
	type fleet struct {
		kafka  *lab.Kafka
		offset int64
	}
	rig.RunPhase(t, "each", map[string]fleet{"one": {rig.SharedKafka(t, lab.Newest), 5},
		"other": {rig.SharedKafka(t, lab.Oldest), 9}}, func(t *testing.T, f fleet) {
		s := rig.StartSidecar(t, f.kafka, append([]string{"--cluster", "namesake"}, rig.FastMirrorFlags...)...)
		name := rig.CreateTopic(t, f.kafka, "namesakes", 1)
		upstream := rig.NewAdmin(t, f.kafka.Addrs())
		rig.SeedOffset(t, upstream, name, f.offset-1, "namesakes")
		rig.Check(t, rig.VerifyOffset(t, rig.NewAdmin(t, s.Addr()), "namesakes", name, f.offset-1))
		for range 3 {
			f.offset++
			rig.Check(t, rig.DialRaw(t, s.Addr()).SimpleCommit("namesakes", name, f.offset))
			rig.WaitOffset(t, upstream, "namesakes", name, f.offset)
		}
		if all := rig.GroupWarnings(s, "namesakes"); len(all) > 0 {
			t.Errorf("unexpected warnings: %q", all)
		}
	})
}

// Kafka 4 has no OffsetCommit v1, so the sidecar must convert what it relays to a group that the upstream owns.
func TestOldSaramaCommitsToUpstreamOwnedGroup(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "passthrough")
	const name = "old-sarama-upstream"
	g := &rig.Group{Client: rig.AllClients()["sarama-1.38"], Addr: s.Addr(),
		Topic: rig.CreateTopic(t, k, name, rig.Partitions), GroupID: name, Admin: rig.NewAdmin(t, k.Addrs())}
	defer g.KillMembers()
	for range 2 {
		g.A = g.Join(t)
		g.ProduceAndConsume(t, true)
		g.A.Leave(t)
	}
}
