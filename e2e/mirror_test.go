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
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	mirrorEvery = 300 * time.Millisecond
	mirrorSlack = 3 * time.Second // for a machine with too much to do: figure shows what it took
)

// mirroring is the flag for it.
var mirroring = []string{"--mirror-every", mirrorEvery.String()}

// has says whether partition 0 of the topic has that offset in a group; -1 is none, which Kafka's coordinator may also have
// as an offset of that value.
func has(t *testing.T, adm *kadm.Client, group, topic string, offset int64) error {
	t.Helper()
	all, err := adm.FetchOffsets(within(t, 5*time.Second), group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		all, err = nil, nil
	}
	if err != nil {
		return err
	}
	have := int64(-1)
	if o, ok := all.Lookup(topic, 0); ok {
		have = o.At
	}
	if have != offset {
		return fmt.Errorf("group %s has the offset %d, not %d", group, have, offset)
	}
	return nil
}

// soon waits until the group has that offset, and says how long it took.
func soon(t *testing.T, adm *kadm.Client, group, topic string, offset int64) time.Duration {
	t.Helper()
	began := time.Now()
	check(t, lab.Eventually(mirrorEvery+mirrorSlack, func() error { return has(t, adm, group, topic, offset) }))
	return time.Since(began)
}

// written waits until Kafka has any offset of a group.
func written(t *testing.T, adm *kadm.Client, group string) {
	t.Helper()
	check(t, lab.Eventually(20*time.Second, func() error {
		all, err := adm.FetchOffsets(within(t, 5*time.Second), group)
		if err == nil && len(all) == 0 {
			err = fmt.Errorf("nothing is committed in %s", group)
		}
		return err
	}))
}

// seed commits an offset as somebody does who is no member of the group.
func seed(t *testing.T, adm *kadm.Client, topic string, offset int64, groups ...string) {
	t.Helper()
	for _, group := range groups {
		check(t, lab.Eventually(20*time.Second, func() error { // a new Kafka has to create its topic of offsets
			var all kadm.Offsets
			all.AddOffset(topic, 0, offset, -1)
			return adm.CommitAllOffsets(within(t, 5*time.Second), group, all)
		}))
	}
}

// complaints are the warnings and errors of a sidecar's log about a group.
func complaints(s *lab.Sidecar, group string) (all []string) {
	for _, line := range s.Lines() {
		var entry struct{ Level, Msg, Group string }
		if json.Unmarshal([]byte(line), &entry) == nil && entry.Group == group && slices.Contains([]string{"WARN", "ERROR"}, entry.Level) {
			all = append(all, entry.Msg)
		}
	}
	return all
}

// TestAGroupGoesOnWhereItWasUpstream: consumers that read past the sidecar, then through it, read each record once; what
// they commit is at the upstream soon.
func TestAGroupGoesOnWhereItWasUpstream(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, mirroring...)
	lives := map[string]*life{}
	for _, name := range []string{"franz-go", "java", "java-kip848", "kcat"} {
		l := &life{client: clients()[strings.TrimSuffix(name, "-kip848")], addr: k.Addrs(), topic: topic(t, k, "moves-"+name, partitions), group: "moves-" + name}
		if strings.HasSuffix(name, "-kip848") {
			l.client.flavour = "kip848"
		}
		t.Cleanup(l.end)
		lives[name] = l
	}
	lives = together(t, "past the sidecar", lives, func(t *testing.T, l *life) {
		l.adm = admin(t, l.addr)
		l.a = l.join(t)
		l.shared(t, 30*time.Second, l.a)
		l.more(t, false)
		l.a.leaves(t)
	})
	together(t, "through it", lives, func(t *testing.T, l *life) {
		l.addr, l.adm = s.Addr(), admin(t, s.Addr())
		l.a = l.join(t)
		l.more(t, false)
		caughtUp(t, admin(t, k.Addrs()), l.group, l.topic, mirrorEvery+mirrorSlack)
	})
}

// TestCommitsAreMirrored: what is committed, set back or deleted through the sidecar is so at the upstream soon, also for
// Kafka's own tool.
func TestCommitsAreMirrored(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, mirroring...)
	name := topic(t, k, "mirrored", 1)
	here, there := admin(t, s.Addr()), admin(t, k.Addrs())
	r := dialRaw(t, s.Addr())
	var took []time.Duration
	commit := func(offset int64) {
		t.Helper()
		check(t, r.simpleCommit("mirrored", name, offset))
		took = append(took, soon(t, there, "mirrored", name, offset))
	}
	commit(10)
	commit(20)
	commit(5) // a seek back
	figure(t, "a commit is at the upstream", took, mirrorEvery, mirrorEvery+100*time.Millisecond, mirrorEvery+mirrorSlack)

	out := tool(t, "", groupsTool, "--bootstrap-server", k.Addrs(), "--describe", "--group", "mirrored")
	if !slices.ContainsFunc(strings.Split(out, "\n"), func(l string) bool {
		return slices.Equal(strings.Fields(l)[:min(4, len(strings.Fields(l)))], []string{"mirrored", name, "0", "5"})
	}) {
		t.Errorf("Kafka's tool does not show the offset 5:\n%s", out)
	}

	deleted, err := here.DeleteOffsets(within(t, 10*time.Second), "mirrored", kadm.TopicsSet{name: {0: {}}})
	check(t, errors.Join(err, deleted.Error()))
	soon(t, there, "mirrored", name, -1)
	commit(7)
	_, err = here.DeleteGroup(within(t, 10*time.Second), "mirrored")
	check(t, err)
	soon(t, there, "mirrored", name, -1)
	commit(8)
}

// TestWhatIsDeletedDoesNotComeBack: a group's offsets are taken over from the upstream once, for ever. With import they
// stay there, and with off they are nobody's business here.
func TestWhatIsDeletedDoesNotComeBack(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	name := topic(t, k, "deleted", 1)
	there := admin(t, k.Addrs())
	deletions := map[string]func(*testing.T, *kadm.Client, string) error{
		"offset": func(t *testing.T, here *kadm.Client, group string) error {
			deleted, err := here.DeleteOffsets(within(t, 10*time.Second), group, kadm.TopicsSet{name: {0: {}}})
			return errors.Join(err, deleted.Error())
		},
		"group": func(t *testing.T, here *kadm.Client, group string) error {
			_, err := here.DeleteGroup(within(t, 10*time.Second), group)
			return err
		},
	}
	s := sidecar(t, k, append([]string{"--upstream-offsets", "mirror,imported-*=import,private-*=off"}, mirroring...)...)
	here := admin(t, s.Addr())
	var groups []string
	for what, remove := range deletions {
		for _, mode := range []string{"mirrored", "imported"} {
			for _, first := range []string{"seen", "unseen"} {
				group := mode + "-" + what + "-" + first
				groups = append(groups, group)
				seed(t, there, name, 7, group)
				if first == "seen" {
					check(t, has(t, here, group, name, 7))
				}
				if err := remove(t, here, group); err != nil {
					t.Errorf("deleting the %s of %s: %v", what, group, err)
				}
			}
		}
	}
	gone := func(when string) {
		t.Helper()
		for _, group := range groups {
			if err := has(t, here, group, name, -1); err != nil {
				t.Errorf("%s: %v", when, err)
			}
		}
	}
	gone("deleted")
	for _, group := range groups {
		if strings.HasPrefix(group, "mirrored") {
			soon(t, there, group, name, -1)
		} else if err := has(t, there, group, name, 7); err != nil {
			t.Errorf("at the upstream, with import: %v", err)
		}
	}
	s.Kill()
	check(t, s.Up())
	here = admin(t, s.Addr())
	gone("after a restart")

	seed(t, there, name, 7, "private-1")
	check(t, has(t, here, "private-1", name, -1))
	seed(t, here, name, 3, "private-1", "mirrored-1")
	soon(t, there, "mirrored-1", name, 3)
	check(t, has(t, there, "private-1", name, 7))
}

// TestADeletionOutlivesAKill: one that the sidecar was killed before it had told the upstream of is made up for, else the
// offset would come back with the next total loss.
func TestADeletionOutlivesAKill(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, "--mirror-every", "2s")
	name := topic(t, k, "deleted-killed", 1)
	there := admin(t, k.Addrs())
	r := dialRaw(t, s.Addr())
	check(t, r.simpleCommit("deleted-killed", name, 7))
	check(t, lab.Eventually(10*time.Second, func() error { return has(t, there, "deleted-killed", name, 7) }))
	deleted, err := admin(t, s.Addr()).DeleteOffsets(within(t, 10*time.Second), "deleted-killed", kadm.TopicsSet{name: {0: {}}})
	check(t, errors.Join(err, deleted.Error()))
	s.Kill()
	check(t, s.Up())
	check(t, lab.Eventually(10*time.Second, func() error { return has(t, there, "deleted-killed", name, -1) }))
}

// TestACommitDuringTheImportWins: what is committed here is newer than what the upstream has, whichever is had first.
func TestACommitDuringTheImportWins(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, mirroring...)
	name := topic(t, k, "races", 1)
	there := admin(t, k.Addrs())
	for n := range 10 {
		group := fmt.Sprint("races-", n)
		seed(t, there, name, 50, group)
		fetcher, committer := dialRaw(t, s.Addr()), dialRaw(t, s.Addr())
		fetched := make(chan error, 1)
		go func() {
			have, err := fetcher.committed(group, name)
			if err == nil && have != 50 && have != 20 {
				err = fmt.Errorf("a fetch meanwhile gave %d", have)
			}
			fetched <- err
		}()
		check(t, committer.simpleCommit(group, name, 20))
		check(t, <-fetched)
		if have, err := committer.committed(group, name); err != nil || have != 20 {
			t.Errorf("%s: offset %d (%v) after 20 was committed", group, have, err)
		}
		soon(t, there, group, name, 20)
	}
}

// TestAGroupIsHeldUntilTheUpstreamAnswers: what a group has there is not known while the upstream is away. Its calls wait,
// then get an error that clients retry, and never "no offset"; once the upstream is back all goes on by itself. Groups that
// were here before notice nothing.
func TestAGroupIsHeldUntilTheUpstreamAnswers(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, append([]string{"--commit-timeout", "2s"}, mirroring...)...)
	name := topic(t, k, "held", 1)
	there := admin(t, k.Addrs())
	seed(t, there, name, 7, "held-shortly", "held-fetch", "held-join", "held-commit")
	l := &life{client: clients()["franz-go"], addr: k.Addrs(), topic: topic(t, k, "held-consumer", partitions), group: "held-consumer", adm: there}
	t.Cleanup(l.end)
	l.a = l.join(t)
	l.more(t, false)
	l.a.leaves(t)
	known := pulses(t, name, s)

	away, back := k.Brokers[0].Signal, func() { check(t, k.Brokers[0].Signal(syscall.SIGCONT)) }
	t.Cleanup(func() { _ = away(syscall.SIGCONT) })
	check(t, away(syscall.SIGSTOP))
	held := dialRaw(t, s.Addr())
	reply := make(chan error, 1)
	go func() {
		have, err := held.committed("held-shortly", name)
		if err == nil && have != 7 {
			err = fmt.Errorf("a fetch that was held gave %d", have)
		}
		reply <- err
	}()
	for range 20 {
		undisturbed(t, 5*time.Second, known...)
	}
	back()
	check(t, <-reply)

	check(t, away(syscall.SIGSTOP))
	l.addr, l.adm = s.Addr(), admin(t, s.Addr())
	l.a = l.join(t)
	together(t, "while it is away", refusals(name, "held-*"), func(t *testing.T, r refusal) { r.comes(t, s) })
	undisturbed(t, 5*time.Second, known...)
	back()
	l.more(t, false)
	for _, group := range []string{"held-fetch", "held-join", "held-commit"} { // the commit was refused
		check(t, lab.Eventually(10*time.Second, func() error { return has(t, l.adm, group, name, 7) }))
	}
}

// refusal is a call of a group that is not served for the time being, and the error that has clients repeat it.
type refusal struct {
	request kmsg.Request
	code    func(kmsg.Response) int16
	want    error
}

// refusals are the calls that a group may begin with; a * in its name is what the call is.
func refusals(topic, group string) map[string]refusal {
	name := func(call string) string { return strings.ReplaceAll(group, "*", call) }
	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Version, fetch.Group = 5, name("fetch")
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 3, name("join"), "consumer", 10000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	return map[string]refusal{
		"fetch":  {fetch, func(r kmsg.Response) int16 { return r.(*kmsg.OffsetFetchResponse).ErrorCode }, kerr.NotCoordinator},
		"join":   {join, func(r kmsg.Response) int16 { return r.(*kmsg.JoinGroupResponse).ErrorCode }, kerr.CoordinatorNotAvailable},
		"commit": {commitRequest(name("commit"), topic, 1), func(r kmsg.Response) int16 { return r.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode }, kerr.CoordinatorNotAvailable},
	}
}

func (r refusal) comes(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	resp, err := dialRaw(t, s.Addr()).ask(r.request, 15*time.Second)
	check(t, err)
	if got := kerr.ErrorForCode(r.code(resp)); !errors.Is(got, r.want) {
		t.Errorf("%s was answered with %v, not %v", kmsg.NameForKey(r.request.Key()), got, r.want)
	}
}

// TestARecreatedTopicStartsAnew: offsets of a topic that was deleted are not those of the next with its name, neither here
// nor at the upstream.
func TestARecreatedTopicStartsAnew(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, mirroring...)
	name := topic(t, k, "recreated", 1)
	there := admin(t, k.Addrs())
	check(t, dialRaw(t, s.Addr()).simpleCommit("recreated", name, 5))
	soon(t, there, "recreated", name, 5)
	_, err := there.DeleteTopic(within(t, 10*time.Second), name)
	check(t, err)
	check(t, lab.Eventually(10*time.Second, func() error { // Kafka deletes in the background
		_, err := there.CreateTopic(within(t, 5*time.Second), 1, -1, nil, name)
		return err
	}))
	check(t, lab.Eventually(10*time.Second, func() error { // kcat ends where its broker has yet to learn of a new topic
		ends, err := there.ListEndOffsets(within(t, 5*time.Second), name)
		return errors.Join(err, ends.Error())
	}))
	l := &life{client: clients()["kcat"], addr: s.Addr(), topic: name, group: "recreated", adm: admin(t, s.Addr())}
	t.Cleanup(l.end)
	check(t, lab.Eventually(15*time.Second, func() error { return has(t, l.adm, "recreated", name, -1) }))
	check(t, has(t, there, "recreated", name, -1))
	l.a = l.join(t)
	l.more(t, false)
	caughtUp(t, there, "recreated", name, mirrorEvery+mirrorSlack)
}

// TestFleetsOfOneName at different upstreams have nothing to do with each other.
func TestFleetsOfOneName(t *testing.T) {
	type fleet struct {
		kafka  *lab.Kafka
		offset int64
	}
	together(t, "each", map[string]fleet{"one": {kafka(t, lab.Newest, 1), 5}, "other": {kafka(t, lab.Newest, 3), 9}}, func(t *testing.T, f fleet) {
		s := sidecar(t, f.kafka, append([]string{"--cluster", "namesake"}, mirroring...)...)
		name := topic(t, f.kafka, "namesakes", 1)
		there := admin(t, f.kafka.Addrs())
		seed(t, there, name, f.offset-1, "namesakes")
		check(t, has(t, admin(t, s.Addr()), "namesakes", name, f.offset-1))
		for range 3 {
			f.offset++
			check(t, dialRaw(t, s.Addr()).simpleCommit("namesakes", name, f.offset))
			soon(t, there, "namesakes", name, f.offset)
		}
		if all := complaints(s, "namesakes"); len(all) > 0 {
			t.Errorf("the log says %q", all)
		}
	})
}
