//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// copiers are the client libraries that commit offsets in transactions, by name.
func copiers() map[string]client {
	all := map[string]client{
		"librdkafka": {name: "librdkafka", command: pythonCopier("librdkafka.py")},
		"aiokafka":   {name: "aiokafka", command: pythonCopier("aio.py")},
		"java-2.4": {name: "java-2.4", command: func(t *testing.T, verb string, args ...string) *exec.Cmd {
			old := filepath.Join(paths(t).Cache, "java-2.4")
			return exec.Command("java", append([]string{"-Xmx64m", "-cp", old + ":" + old + "/*:" + paths(t).Jars(lab.Oldest), "Copier", verb}, args...)...)
		}},
	}
	for _, name := range []string{"java", "franz-go", "sarama", "kafkajs"} {
		all[name] = clients()[name]
	}
	return all
}

func pythonCopier(file string) func(t *testing.T, verb string, args ...string) *exec.Cmd {
	return func(t *testing.T, verb string, args ...string) *exec.Cmd {
		p := paths(t)
		return exec.Command(filepath.Join(p.Cache, "python/bin/python"), append([]string{filepath.Join(p.Root, "e2e/clients/python", file), verb}, args...)...)
	}
}

// copying is a group whose members copy a topic to another.
type copying struct {
	client
	addr, from, to, group string
	size                  string // of a transaction, in records
	members               []*lab.Process
}

// newCopying makes both topics; a failure shows what the members said.
func newCopying(t *testing.T, k *lab.Kafka, c client, addr, name string) *copying {
	t.Helper()
	g := &copying{client: c, addr: addr, from: topic(t, k, name, partitions), to: topic(t, k, name+"-copied", partitions), group: name}
	t.Cleanup(func() {
		for _, m := range g.members {
			m.Kill()
			if t.Failed() {
				t.Logf("%s:\n%s", m.Name, m.Tail(25))
			}
		}
	})
	return g
}

// join starts one more member.
func (g *copying) join(t *testing.T, size string) *lab.Process {
	t.Helper()
	g.size = size
	g.members = append(g.members, nil)
	check(t, g.start(t, len(g.members)-1))
	return g.members[len(g.members)-1]
}

// start starts a member, or starts it again. Those libraries that do not tell the coordinator who commits need the same id for all.
func (g *copying) start(t *testing.T, i int) (err error) {
	name := fmt.Sprint(g.group, "-", i)
	id := name
	if g.name == "kafkajs" || g.name == "aiokafka" {
		id = g.group
	}
	args := []string{g.addr, g.from, g.to, g.group, id, g.size}
	if g.flavour == kip848 {
		args = append(args, kip848)
	}
	g.members[i], err = lab.StartCommand(name, g.command(t, "copy", args...))
	return err
}

// leave asks all members to, and none may have met an error that a client does not forgive.
func (g *copying) leave(t *testing.T) {
	t.Helper()
	for _, m := range g.members {
		check(t, m.Say("leave"))
	}
	for _, m := range g.members {
		code, err := m.Wait(20 * time.Second)
		check(t, err)
		if code != 0 || slices.ContainsFunc(m.Lines(), func(l string) bool { return strings.HasPrefix(l, "fatal ") }) {
			t.Errorf("%s: exit status %d", m.Name, code)
		}
	}
}

// copied is how many records a member has copied.
func copied(m *lab.Process) (n int) {
	for _, line := range m.Lines() {
		var some int
		if found, _ := fmt.Sscanf(line, "copied %d", &some); found == 1 {
			n += some
		}
	}
	return n
}

// reader reads what was committed to a topic, from its start on.
type reader struct {
	cl      *kgo.Client
	topic   string
	next    map[int32]int64
	records []*kgo.Record
}

func newReader(t *testing.T, addr, topic string) *reader {
	t.Helper()
	return &reader{topic: topic, next: map[int32]int64{}, cl: franz(t, addr, kgo.ConsumeTopics(topic), kgo.KeepControlRecords(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))}
}

// toEnd reads up to where the topic ends now; a transaction that is open there has to end first.
func (r *reader) toEnd(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	ends, err := kadm.NewClient(r.cl).ListEndOffsets(ctx, r.topic)
	check(t, err)
	check(t, ends.Error())
	behind := func() bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(ends[r.topic])), func(end kadm.ListedOffset) bool { return r.next[end.Partition] < end.Offset })
	}
	for behind() {
		fetches := r.cl.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("%s is read up to %v, and ends at %v", r.topic, r.next, ends[r.topic])
		}
		fetches.EachRecord(func(record *kgo.Record) {
			r.next[record.Partition] = record.Offset + 1
			if !record.Attrs.IsControl() {
				r.records = append(r.records, record)
			}
		})
	}
}

// onceEach checks that a topic holds the keys k0 to k<n-1>, each in one record that was committed.
func onceEach(t *testing.T, addr, topic string, n int) {
	t.Helper()
	r := newReader(t, addr, topic)
	r.toEnd(t)
	keys := map[string]int{}
	for _, record := range r.records {
		keys[string(record.Key)]++
	}
	var wrong []string
	for i := range n {
		key := fmt.Sprint("k", i)
		if keys[key] != 1 {
			wrong = append(wrong, fmt.Sprintf("%s %d times", key, keys[key]))
		}
		delete(keys, key)
	}
	if len(wrong) > 0 || len(keys) > 0 {
		t.Errorf("of %d keys %d are not in %s once: %v; others there: %d", n, len(wrong), topic, wrong[:min(len(wrong), 30)], len(keys))
	}
}

// TestClientsCopyExactlyOnce: every client library copies a topic in transactions, with its offsets in them, alone and as two
// members; the second comes while the first copies.
func TestClientsCopyExactlyOnce(t *testing.T) {
	const many = 500
	k := kafka(t, lab.Newest, 1)
	addr := k.Addrs()
	if !direct {
		addr = sidecar(t, k).Addr()
	}
	together(t, "copy", copiers(), func(t *testing.T, c client) {
		g := newCopying(t, k, c, addr, "copy-"+strings.ToLower(filepath.Base(t.Name())))
		adm := admin(t, addr)
		produce(t, k.Addrs(), g.from, 0, many)
		first := g.join(t, "50")
		caughtUp(t, adm, g.group, g.from, 60*time.Second)
		check(t, lab.Eventually(10*time.Second, func() error { // it says so after the transaction
			if alone := copied(first); alone != many {
				return fmt.Errorf("the first copied %d of %d alone", alone, many)
			}
			return nil
		}))

		second := g.join(t, "50")
		produce(t, k.Addrs(), g.from, many, many+many/2)
		check(t, lab.Eventually(60*time.Second, func() error {
			groups, err := adm.DescribeGroups(within(t, 5*time.Second), g.group)
			if err == nil {
				err = groups.Error()
			}
			if d := groups[g.group]; err == nil && (d.State != "Stable" || len(d.Members) != 2) {
				err = fmt.Errorf("the group is %s with %d members", d.State, len(d.Members))
			}
			return err
		}))
		produce(t, k.Addrs(), g.from, many+many/2, 2*many)
		caughtUp(t, adm, g.group, g.from, 60*time.Second)
		g.leave(t)
		onceEach(t, k.Addrs(), g.to, 2*many)
		if copied(first) == many || copied(second) == 0 {
			t.Errorf("the first copied %d in all, the second %d", copied(first), copied(second))
		}
	})
}

// mover is TransactionalMessageCopier, with which Kafka's own system tests prove that nothing is lost or doubled. It ends when it
// has copied all that is there.
func mover(t *testing.T, _ string, args ...string) *exec.Cmd {
	return exec.Command("java", paths(t).Java(lab.Newest, "96m", "org.apache.kafka.tools.TransactionalMessageCopier",
		"--broker-list", args[0], "--input-topic", args[1], "--input-partition", "0", "--output-topic", args[2], "--consumer-group", args[3],
		"--transactional-id", args[4], "--transaction-size", args[5], "--group-mode", "--use-group-metadata")...)
}

// TestEachRecordIsCopiedOnceUnderKills: members, the active sidecar and a broker are killed in turn, each in the middle of the
// copying, and nothing is lost or doubled.
func TestEachRecordIsCopiedOnceUnderKills(t *testing.T) {
	const some = 8_500 // records for each group between two kills: 102,000 for both in the short form
	k := kafka(t, lab.Newest, 3)
	addr, c := k.Addrs(), &lab.Cluster{}
	if !direct {
		c = sidecars(t, k, 3, 3)
		addr = addrs(c)
	}
	groups := map[string]*copying{
		"mover":    newCopying(t, k, client{name: "mover", command: mover}, addr, "moved"),
		"franz-go": newCopying(t, k, copiers()["franz-go"], addr, "sessions"),
	}
	adm, written := admin(t, k.Addrs()), 0
	reach := func(what string, n int) {
		t.Helper()
		groups = together(t, what, groups, func(t *testing.T, g *copying) {
			check(t, lab.Eventually(90*time.Second, func() error {
				now, err := progress(t, adm, g)
				if now < int64(n) {
					g.revive(t)
					err = errors.Join(err, fmt.Errorf("%d of %d records are copied", now, n))
				}
				return err
			}))
		})
	}
	rounds := 2
	if long {
		rounds = 20
	}
	for n := range 3 * rounds {
		for _, g := range groups {
			produce(t, k.Addrs(), g.from, written, written+some)
			for len(g.members) < 2 {
				g.join(t, "500")
			}
		}
		reach("on", written+1)
		written += some
		switch n % 3 {
		case 0:
			for _, g := range groups {
				g.members[n/3%2].Kill()
			}
		case 1:
			if !direct {
				killActive(t, c)
			}
		case 2:
			k.Brokers[n/3%3].Kill()
			reach("without a broker", written)
			restore(t, k)
		}
	}
	reach("end", written)
	for _, g := range groups {
		for _, m := range g.members {
			m.Kill()
		}
		onceEach(t, k.Addrs(), g.to, written)
	}
}

// killActive kills the active sidecar and, once another has taken over, starts it again. Without that Java's clients try the
// brokers' addresses that it gave them for minutes, before they ask the other sidecars.
func killActive(t *testing.T, c *lab.Cluster) {
	t.Helper()
	s := active(t, c)
	s.Kill()
	active(t, c)
	check(t, s.Up())
}

// revive starts those members again that have ended, but not one that had nothing left to do while another has.
func (g *copying) revive(t *testing.T) {
	t.Helper()
	works := slices.ContainsFunc(g.members, (*lab.Process).Alive)
	for i, m := range g.members {
		if !m.Alive() && !(works && m.Cmd.ProcessState.Success()) {
			t.Logf("%s is started again; it ended with\n%s", m.Name, m.Tail(2))
			check(t, g.start(t, i))
		}
	}
}

// progress is how many records of its topic a group has committed.
func progress(t *testing.T, adm *kadm.Client, g *copying) (sum int64, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	offsets, err := adm.FetchOffsetsForTopics(ctx, g.group, g.from)
	if err != nil {
		return 0, err
	}
	offsets.Each(func(o kadm.OffsetResponse) {
		err = errors.Join(err, o.Err)
		sum += max(o.At, 0)
	})
	return sum, err
}
