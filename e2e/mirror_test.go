//go:build e2e

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const mirrorEvery = 300 * time.Millisecond

// fastMirrorFlags sets --mirror-every to mirrorEvery.
var fastMirrorFlags = []string{"--mirror-every", mirrorEvery.String()}

// verifyOffset returns an error unless the group has the given offset for partition 0. An offset of -1 means none,
// which Kafka may also store explicitly.
func verifyOffset(t *testing.T, adm *kadm.Client, group, topic string, offset int64) error {
	t.Helper()
	all, err := adm.FetchOffsets(waitContext(t), group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		all, err = nil, nil
	}
	if err != nil {
		return err
	}
	got := int64(-1)
	if o, ok := all.Lookup(topic, 0); ok {
		got = o.At
	}
	if got != offset {
		return fmt.Errorf("group %s has offset %d, want %d", group, got, offset)
	}
	return nil
}

// waitOffset waits until the group has the offset, and returns the time taken.
func waitOffset(t *testing.T, adm *kadm.Client, group, topic string, offset int64) time.Duration {
	t.Helper()
	start := time.Now()
	wait.NoError(t, func() error { return verifyOffset(t, adm, group, topic, offset) })
	return time.Since(start)
}

// waitAnyOffset waits until the group has at least one committed offset.
func waitAnyOffset(t *testing.T, adm *kadm.Client, group string) {
	t.Helper()
	wait.NoError(t, func() error {
		all, err := adm.FetchOffsets(waitContext(t), group)
		if err == nil && len(all) == 0 {
			err = fmt.Errorf("nothing is committed in %s", group)
		}
		return err
	})
}

// seedOffset commits an offset for partition 0 in each group, without joining it.
func seedOffset(t *testing.T, adm *kadm.Client, topic string, offset int64, groups ...string) {
	t.Helper()
	for _, group := range groups {
		wait.NoError(t, func() error { // a new Kafka first creates __consumer_offsets
			var all kadm.Offsets
			all.AddOffset(topic, 0, offset, -1)
			return adm.CommitAllOffsets(waitContext(t), group, all)
		})
	}
}

// groupWarnings returns the message, cause and hint of each warning or error that a sidecar has logged about a group.
func groupWarnings(s *lab.Sidecar, group string) (all []string) {
	for _, line := range s.Lines() {
		var entry struct{ Level, Msg, Group, Why, Hint string }
		if json.Unmarshal([]byte(line), &entry) == nil && entry.Group == group && slices.Contains([]string{"WARN", "ERROR"}, entry.Level) {
			all = append(all, entry.Msg+": "+entry.Why+"; "+entry.Hint)
		}
	}
	return all
}

// Consumers first read directly from Kafka and then through a sidecar. They read each record once, and their commits
// are mirrored.
func TestGroupResumesFromUpstreamOffsets(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, fastMirrorFlags...)
	groups := map[string]*testGroup{}
	for _, name := range []string{"franz-go", "java", "java-kip848", "kcat"} {
		g := &testGroup{client: allClients()[strings.TrimSuffix(name, "-kip848")], addr: k.Addrs(),
			topic: createTopic(t, k, "moves-"+name, partitions), group: "moves-" + name}
		if strings.HasSuffix(name, "-kip848") {
			g.client.mode = "kip848"
		}
		t.Cleanup(g.killMembers)
		groups[name] = g
	}
	groups = runPhase(t, "direct", groups, func(t *testing.T, g *testGroup) {
		g.adm = newAdmin(t, g.addr)
		g.a = g.join(t)
		g.waitAssigned(t, g.a)
		g.produceAndConsume(t, false)
		g.a.leave(t)
	})
	runPhase(t, "through the sidecar", groups, func(t *testing.T, g *testGroup) {
		g.addr, g.adm = s.Addr(), newAdmin(t, s.Addr())
		g.a = g.join(t)
		g.produceAndConsume(t, false)
		waitCaughtUp(t, newAdmin(t, k.Addrs()), g.group, g.topic)
	})
}

// Commits, rewinds and deletions through the sidecar reach the upstream cluster, where Kafka's own tool sees them.
func TestCommitsAreMirrored(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, fastMirrorFlags...)
	name := createTopic(t, k, "mirrored", 1)
	local, upstream := newAdmin(t, s.Addr()), newAdmin(t, k.Addrs())
	r := dialRaw(t, s.Addr())
	var took []time.Duration
	commit := func(offset int64) {
		t.Helper()
		check(t, r.simpleCommit("mirrored", name, offset))
		took = append(took, waitOffset(t, upstream, "mirrored", name, offset))
	}
	commit(10)
	commit(20)
	commit(5) // a seek back
	checkLatency(t, "mirroring a commit", took, mirrorEvery, mirrorEvery+100*time.Millisecond, mirrorEvery+3*time.Second)

	out := kafkaTool(t, "", groupsTool, "--bootstrap-server", k.Addrs(), "--describe", "--group", "mirrored")
	if !slices.ContainsFunc(strings.Split(out, "\n"), func(l string) bool {
		return slices.Equal(strings.Fields(l)[:min(4, len(strings.Fields(l)))], []string{"mirrored", name, "0", "5"})
	}) {
		t.Errorf("kafka-consumer-groups does not show offset 5:\n%s", out)
	}

	deleted, err := local.DeleteOffsets(waitContext(t), "mirrored", kadm.TopicsSet{name: {0: {}}})
	check(t, errors.Join(err, deleted.Error()))
	waitOffset(t, upstream, "mirrored", name, -1)
	commit(7)
	_, err = local.DeleteGroup(waitContext(t), "mirrored")
	check(t, err)
	waitOffset(t, upstream, "mirrored", name, -1)
	commit(8)
}

// A group's offsets are imported only once, so deleting them in the sidecar is final. In import mode they remain
// upstream. In off mode they are neither imported nor overwritten.
func TestDeletedOffsetsAreNotImportedAgain(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	name := createTopic(t, k, "deleted", 1)
	upstream := newAdmin(t, k.Addrs())
	deletions := map[string]func(*testing.T, *kadm.Client, string) error{
		"offset": func(t *testing.T, local *kadm.Client, group string) error {
			deleted, err := local.DeleteOffsets(waitContext(t), group, kadm.TopicsSet{name: {0: {}}})
			return errors.Join(err, deleted.Error())
		},
		"group": func(t *testing.T, local *kadm.Client, group string) error {
			_, err := local.DeleteGroup(waitContext(t), group)
			return err
		},
	}
	s := startSidecar(t, k, append([]string{"--upstream-offsets", "mirror,imported-*=import,private-*=off"},
		fastMirrorFlags...)...)
	local := newAdmin(t, s.Addr())
	var groups []string
	for what, remove := range deletions {
		for _, mode := range []string{"mirrored", "imported"} {
			for _, first := range []string{"seen", "unseen"} {
				group := mode + "-" + what + "-" + first
				groups = append(groups, group)
				seedOffset(t, upstream, name, 7, group)
				if first == "seen" {
					check(t, verifyOffset(t, local, group, name, 7))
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
			if err := verifyOffset(t, local, group, name, -1); err != nil {
				t.Errorf("%s: %v", when, err)
			}
		}
	}
	checkDeleted("deleted")
	for _, group := range groups {
		if strings.HasPrefix(group, "mirrored") {
			waitOffset(t, upstream, group, name, -1)
		} else if err := verifyOffset(t, upstream, group, name, 7); err != nil {
			t.Errorf("upstream, in import mode: %v", err)
		}
	}
	s.Kill()
	check(t, s.Up())
	local = newAdmin(t, s.Addr())
	checkDeleted("after a restart")

	seedOffset(t, upstream, name, 7, "private-1")
	check(t, verifyOffset(t, local, "private-1", name, -1))
	seedOffset(t, local, name, 3, "private-1", "mirrored-1")
	waitOffset(t, upstream, "mirrored-1", name, 3)
	check(t, verifyOffset(t, upstream, "private-1", name, 7))
}

// A deletion that was not yet mirrored when the sidecar was killed is mirrored after the restart. Otherwise the
// offset would come back if the sidecars ever lost their data.
func TestDeletionIsMirroredAfterCrash(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--mirror-every", "2s")
	name := createTopic(t, k, "deleted-killed", 1)
	upstream := newAdmin(t, k.Addrs())
	r := dialRaw(t, s.Addr())
	check(t, r.simpleCommit("deleted-killed", name, 7))
	wait.NoError(t, func() error { return verifyOffset(t, upstream, "deleted-killed", name, 7) })
	deleted, err := newAdmin(t, s.Addr()).DeleteOffsets(waitContext(t), "deleted-killed",
		kadm.TopicsSet{name: {0: {}}})
	check(t, errors.Join(err, deleted.Error()))
	s.Kill()
	check(t, s.Up())
	wait.NoError(t, func() error { return verifyOffset(t, upstream, "deleted-killed", name, -1) })
}

// A commit to the sidecar overrides the imported offset, whichever arrives first.
func TestCommitDuringImportWins(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, fastMirrorFlags...)
	name := createTopic(t, k, "races", 1)
	upstream := newAdmin(t, k.Addrs())
	for n := range 10 {
		group := fmt.Sprint("races-", n)
		seedOffset(t, upstream, name, 50, group)
		fetcher, committer := dialRaw(t, s.Addr()), dialRaw(t, s.Addr())
		fetched := make(chan error, 1)
		go func() {
			got, err := fetcher.committed(group, name)
			if err == nil && got != 50 && got != 20 {
				err = fmt.Errorf("a concurrent fetch returned %d, want 50 or 20", got)
			}
			fetched <- err
		}()
		check(t, committer.simpleCommit(group, name, 20))
		check(t, <-fetched)
		if got, err := committer.committed(group, name); err != nil || got != 20 {
			t.Errorf("%s: offset %d (%v) after 20 was committed", group, got, err)
		}
		waitOffset(t, upstream, group, name, 20)
	}
}

// While the upstream cluster is unavailable, a new group's offsets are unknown. Its requests wait and then get a
// retriable error, never "no offset". They succeed once the upstream cluster is back. Groups that were already
// imported are not affected.
func TestNewGroupWaitsForUnavailableUpstream(t *testing.T) {
	t.Parallel()
	k := ownKafka(t, lab.Newest)
	s := startSidecar(t, k, append([]string{"--commit-timeout", "2s"}, fastMirrorFlags...)...)
	name := createTopic(t, k, "held", 1)
	upstream := newAdmin(t, k.Addrs())
	seedOffset(t, upstream, name, 7, "held-shortly", "held-fetch", "held-join", "held-commit")
	g := &testGroup{client: allClients()["franz-go"], addr: k.Addrs(),
		topic: createTopic(t, k, "held-consumer", partitions), group: "held-consumer", adm: upstream}
	t.Cleanup(g.killMembers)
	g.a = g.join(t)
	g.produceAndConsume(t, false)
	g.a.leave(t)
	known := startCommitters(t, name, s)

	signalBroker, resumeBroker := k.Brokers[0].Signal, func() { check(t, k.Brokers[0].Signal(syscall.SIGCONT)) }
	t.Cleanup(func() { _ = signalBroker(syscall.SIGCONT) })
	check(t, signalBroker(syscall.SIGSTOP))
	held := dialRaw(t, s.Addr())
	fetched := make(chan error, 1)
	go func() {
		got, err := held.committed("held-shortly", name)
		if err == nil && got != 7 {
			err = fmt.Errorf("the parked fetch returned %d, want 7", got)
		}
		fetched <- err
	}()
	// At most 20 rounds, and fewer on a slow machine, where they would outlast the fetch's --commit-timeout.
	for n, start := 0, time.Now(); n < 3 || n < 20 && time.Since(start) < 700*time.Millisecond; n++ {
		checkCommitters(t, known...)
	}
	resumeBroker()
	check(t, <-fetched)

	check(t, signalBroker(syscall.SIGSTOP))
	g.addr, g.adm = s.Addr(), newAdmin(t, s.Addr())
	g.a = g.join(t)
	waiting := rejections(name, "held-*")
	waiting["join"] = rejection{waiting["join"].request, waiting["join"].code, kerr.NotCoordinator} // see api.WaitCode
	runPhase(t, "upstream is paused", waiting, func(t *testing.T, r rejection) { r.expect(t, s) })
	out, err := pythonScript("list_offsets.py")(t, s.Addr(), "held-fetch").Output()
	if got := strings.TrimSpace(string(out)); err != nil || got != "COORDINATOR_LOAD_IN_PROGRESS" {
		t.Errorf("librdkafka's admin client printed %q (%v), want COORDINATOR_LOAD_IN_PROGRESS", got, err)
	}
	checkCommitters(t, known...)
	resumeBroker()
	g.produceAndConsume(t, false)
	for _, group := range []string{"held-fetch", "held-join", "held-commit"} { // the rejected commit had no effect
		wait.NoError(t, func() error { return verifyOffset(t, g.adm, group, name, 7) })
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
	join.Version, join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 3, name("join"), "consumer", 10000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	return map[string]rejection{
		"fetch": {fetch, func(r kmsg.Response) int16 {
			return r.(*kmsg.OffsetFetchResponse).ErrorCode
		}, kerr.CoordinatorLoadInProgress},
		"join": {join, func(r kmsg.Response) int16 {
			return r.(*kmsg.JoinGroupResponse).ErrorCode
		}, kerr.CoordinatorNotAvailable},
		"commit": {commitRequest(name("commit"), topic, 1), func(r kmsg.Response) int16 {
			return r.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
		}, kerr.CoordinatorNotAvailable},
	}
}

func (r rejection) expect(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	resp, err := dialRaw(t, s.Addr()).roundTrip(r.request, wait.Timeout)
	check(t, err)
	if got := kerr.ErrorForCode(r.code(resp)); !errors.Is(got, r.want) {
		t.Errorf("%s returned %v, want %v", kmsg.NameForKey(r.request.Key()), got, r.want)
	}
}

// The offsets of a deleted topic do not apply to a new topic of the same name, in the sidecar or upstream.
func TestRecreatedTopicHasNoOffsets(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, fastMirrorFlags...)
	name := createTopic(t, k, "recreated", 1)
	upstream := newAdmin(t, k.Addrs())
	check(t, dialRaw(t, s.Addr()).simpleCommit("recreated", name, 5))
	waitOffset(t, upstream, "recreated", name, 5)
	recreateTopic(t, k, name)
	wait.NoError(t, func() error { // kcat exits if the broker does not know the topic yet
		ends, err := upstream.ListEndOffsets(waitContext(t), name)
		return errors.Join(err, ends.Error())
	})
	g := &testGroup{client: allClients()["kcat"], addr: s.Addr(), topic: name, group: "recreated", adm: newAdmin(t, s.Addr())}
	t.Cleanup(g.killMembers)
	wait.NoError(t, func() error { return verifyOffset(t, g.adm, "recreated", name, -1) })
	waitOffset(t, upstream, "recreated", name, -1) // Kafka removes the offsets in the background
	g.a = g.join(t)
	g.produceAndConsume(t, false)
	waitCaughtUp(t, upstream, "recreated", name)
}

// Sidecar clusters with the same name but different upstream clusters do not affect each other.
func TestFleetsWithSameNameAreIndependent(t *testing.T) {
	t.Parallel()
	type fleet struct {
		kafka  *lab.Kafka
		offset int64
	}
	runPhase(t, "each", map[string]fleet{"one": {sharedKafka(t, lab.Newest), 5}, "other": {sharedKafka(t, lab.Oldest), 9}}, func(t *testing.T, f fleet) {
		s := startSidecar(t, f.kafka, append([]string{"--cluster", "namesake"}, fastMirrorFlags...)...)
		name := createTopic(t, f.kafka, "namesakes", 1)
		upstream := newAdmin(t, f.kafka.Addrs())
		seedOffset(t, upstream, name, f.offset-1, "namesakes")
		check(t, verifyOffset(t, newAdmin(t, s.Addr()), "namesakes", name, f.offset-1))
		for range 3 {
			f.offset++
			check(t, dialRaw(t, s.Addr()).simpleCommit("namesakes", name, f.offset))
			waitOffset(t, upstream, "namesakes", name, f.offset)
		}
		if all := groupWarnings(s, "namesakes"); len(all) > 0 {
			t.Errorf("unexpected warnings: %q", all)
		}
	})
}
