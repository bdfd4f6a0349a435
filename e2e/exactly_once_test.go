//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// copiers returns the client libraries that can commit offsets in transactions, by name.
func copiers() map[string]client {
	all := map[string]client{
		"librdkafka": {name: "librdkafka", command: pythonScript("librdkafka.py")},
		"aiokafka":   {name: "aiokafka", command: pythonScript("aio.py")},
		"quix":       {name: "quix", command: quixCopier},
		"spring":     {name: "spring", command: springDriver("SpringCopier")},
		"java-2.4": {name: "java-2.4", command: func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
			old := filepath.Join(labPaths(t).Cache, "java-2.4")
			return exec.Command("java", append([]string{"-Xmx64m", "-cp", old + ":" + old + "/*:" + labPaths(t).Jars(lab.Oldest), "Copier", subcommand}, args...)...)
		}},
	}
	for _, name := range []string{"java", "franz-go", "sarama", "kafkajs"} {
		all[name] = allClients()[name]
	}
	return all
}

func pythonScript(file string) func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
		p := labPaths(t)
		return exec.Command(filepath.Join(p.Cache, "python/bin/python"),
			append([]string{filepath.Join(p.Root, "e2e/clients/python", file), subcommand}, args...)...)
	}
}

// quixCopier runs Quix Streams, which needs its own version of confluent-kafka.
func quixCopier(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	cmd := pythonScript("quix.py")(t, subcommand, args...)
	cmd.Env = append(cmd.Environ(), "PYTHONPATH="+filepath.Join(labPaths(t).Cache, "quix"))
	return cmd
}

func springDriver(class string) func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
	return func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
		p := labPaths(t)
		spring := filepath.Join(p.Cache, "spring")
		classPath := p.Jars(lab.Newest) + ":" + spring + ":" + spring + "/*" // replaces the default one
		java := p.Java(lab.Newest, "96m", "-cp", classPath, class, subcommand)
		return exec.Command("java", append(java, args...)...)
	}
}

// copyGroup is a group whose members copy one topic to another in transactions.
type copyGroup struct {
	client
	addr, from, to, group string
	size                  string // records per transaction
	members               []*lab.Process
}

// newCopyGroup creates both topics. If the test fails, the members' output is logged.
func newCopyGroup(t *testing.T, k *lab.Kafka, c client, addr, name string) *copyGroup {
	t.Helper()
	return copyGroupFor(t, c, addr, createTopic(t, k, name, partitions), createTopic(t, k, name+"-copied", partitions))
}

// copyGroupFor is like newCopyGroup for existing topics. The group is named after its source topic.
func copyGroupFor(t *testing.T, c client, addr, from, to string) *copyGroup {
	g := &copyGroup{client: c, addr: addr, from: from, to: to, group: from}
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
func (g *copyGroup) join(t *testing.T, size string) *lab.Process {
	t.Helper()
	g.size = size
	g.members = append(g.members, nil)
	check(t, g.start(t, len(g.members)-1))
	return g.members[len(g.members)-1]
}

// start starts or restarts member i. Libraries that commit without a member id need one transactional id for all
// members.
func (g *copyGroup) start(t *testing.T, i int) (err error) {
	name := fmt.Sprint(g.group, "-", i)
	id := name
	if g.name == "kafkajs" || g.name == "aiokafka" {
		id = g.group
	}
	args := []string{g.addr, g.from, g.to, g.group, id, g.size}
	if g.mode == kip848 {
		args = append(args, kip848)
	}
	g.members[i], err = lab.StartCommand(name, g.command(t, "copy", args...))
	return err
}

// leave asks all members to leave, and checks that none has hit a fatal error.
func (g *copyGroup) leave(t *testing.T) {
	t.Helper()
	for _, m := range g.members {
		check(t, m.WriteLine("leave"))
	}
	for _, m := range g.members {
		code, err := m.Wait()
		check(t, err)
		if code != 0 || slices.ContainsFunc(m.Lines(), func(l string) bool { return strings.HasPrefix(l, "fatal ") }) {
			t.Errorf("%s: exit status %d", m.Name, code)
		}
	}
}

// copiedCount returns how many records a member has copied.
func copiedCount(m *lab.Process) (n int) {
	for _, line := range m.Lines() {
		var count int
		if found, _ := fmt.Sscanf(line, "copied %d", &count); found == 1 {
			n += count
		}
	}
	return n
}

// waitCopiedCleanly waits until a group's only member has copied n records, and checks that it has neither aborted a
// transaction nor logged an error.
func waitCopiedCleanly(t *testing.T, m *lab.Process, n int) {
	t.Helper()
	var complaints []string
	wait.NoError(t, func() error {
		complaints = slices.DeleteFunc(m.Lines(), func(line string) bool {
			return !complaint.MatchString(line) || brokerRetry.MatchString(line)
		})
		if copied := copiedCount(m); copied != n && len(complaints) == 0 {
			return fmt.Errorf("%s copied %d records, want %d", m.Name, copied, n)
		}
		return nil
	})
	if len(complaints) > 0 {
		t.Fatalf("%s reported errors:\n%s", m.Name, strings.Join(complaints[:min(len(complaints), 5)], "\n"))
	}
}

// complaint matches a copier's line about a failed transaction, and a library's warning or error. It skips
// "log4j:WARN", which is about the logging setup.
var complaint = regexp.MustCompile(`^(aborted|fatal) |(^|[^:\w])(WARN|WARNING|ERROR)\b|Exception|^%[0-4]\|`)

// brokerRetry matches the warnings that clients also log without a sidecar: they retry a write or InitProducerId while
// the broker's transaction coordinator is loading or reconnecting.
var brokerRetry = regexp.MustCompile(`Got error produce response .* retrying|\|GETPID\|.* retrying`)

// committedReader reads a topic from the start with read_committed isolation.
type committedReader struct {
	cl      *kgo.Client
	topic   string
	next    map[int32]int64
	records []*kgo.Record
}

func newCommittedReader(t *testing.T, addr, topic string) *committedReader {
	t.Helper()
	return &committedReader{topic: topic, next: map[int32]int64{},
		cl: newClient(t, addr, kgo.ConsumeTopics(topic), kgo.KeepControlRecords(),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))}
}

// readToEnd reads up to the topic's current end offsets, which includes waiting for open transactions.
func (r *committedReader) readToEnd(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	ends, err := kadm.NewClient(r.cl).ListEndOffsets(ctx, r.topic)
	check(t, err)
	check(t, ends.Error())
	behind := func() bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(ends[r.topic])), func(end kadm.ListedOffset) bool {
			return r.next[end.Partition] < end.Offset
		})
	}
	for behind() {
		fetches := r.cl.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("read %s up to %v, but it ends at %v", r.topic, r.next, ends[r.topic])
		}
		fetches.EachRecord(func(record *kgo.Record) {
			r.next[record.Partition] = record.Offset + 1
			if !record.Attrs.IsControl() {
				r.records = append(r.records, record)
			}
		})
	}
}

// checkExactlyOnce checks that a topic has exactly one committed record for each key from k0 to k<n-1>, and no
// others.
func checkExactlyOnce(t *testing.T, addr, topic string, n int) {
	t.Helper()
	r := newCommittedReader(t, addr, topic)
	r.readToEnd(t)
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
		t.Errorf("of %d keys, %d are not in %s exactly once: %v; unexpected keys: %d", n, len(wrong),
			topic, wrong[:min(len(wrong), 30)], len(keys))
	}
}

// Every client library copies a topic in transactions that include its offsets, first with one member and then with
// two. The first member sees no error while it is alone.
func TestClientsCopyExactlyOnce(t *testing.T) {
	t.Parallel()
	const records = 500
	k := sharedKafka(t, lab.Newest)
	addr := k.Addrs()
	if !direct {
		addr = startSidecar(t, k).Addr()
	}
	runPhase(t, "copy", copiers(), func(t *testing.T, c client) {
		g := newCopyGroup(t, k, c, addr, "copy-"+strings.ToLower(filepath.Base(t.Name())))
		adm := newAdmin(t, addr)
		produce(t, k.Addrs(), g.from, 0, records)
		first := g.join(t, "50")
		waitCopiedCleanly(t, first, records)
		waitCaughtUp(t, adm, g.group, g.from)

		second := g.join(t, "50")
		produce(t, k.Addrs(), g.from, records, records+records/2)
		wait.NoError(t, func() error {
			groups, err := adm.DescribeGroups(waitContext(t), g.group)
			if err == nil {
				err = groups.Error()
			}
			if d := groups[g.group]; err == nil && (d.State != "Stable" || len(d.Members) != 2) {
				err = fmt.Errorf("the group is %s with %d members", d.State, len(d.Members))
			}
			return err
		})
		produce(t, k.Addrs(), g.from, records+records/2, 2*records)
		waitCaughtUp(t, adm, g.group, g.from)
		g.leave(t)
		checkExactlyOnce(t, k.Addrs(), g.to, 2*records)
		if copiedCount(first) == records || copiedCount(second) == 0 {
			t.Errorf("the members did not share the work: the first copied %d records, the second %d",
				copiedCount(first), copiedCount(second))
		}
	})
}

// kafkaCopier runs TransactionalMessageCopier, which Kafka's system tests use to check exactly-once delivery. It
// exits when it has copied everything.
func kafkaCopier(t *testing.T, _ string, args ...string) *exec.Cmd {
	return exec.Command("java", labPaths(t).Java(lab.Newest, "96m", "org.apache.kafka.tools.TransactionalMessageCopier",
		"--broker-list", args[0], "--input-topic", args[1], "--input-partition", "0",
		"--output-topic", args[2], "--consumer-group", args[3],
		"--transactional-id", args[4], "--transaction-size", args[5], "--group-mode", "--use-group-metadata")...)
}

// Members, the active sidecar and a broker are killed in turn during the copy. No record is lost or duplicated.
func TestEachRecordIsCopiedOnceUnderKills(t *testing.T) {
	longOnly(t, "TestSoak checks the same with fewer records")
	const rounds, perRound = 20, 8_500 // perRound is the records per group between kills
	k := threeBrokers(t)
	addr, c := k.Addrs(), &lab.Cluster{}
	if !direct {
		c = startCluster(t, k, 3, 3)
		addr = bootstrapAddrs(c)
	}
	groups := map[string]*copyGroup{
		"mover":    newCopyGroup(t, k, client{name: "mover", command: kafkaCopier}, addr, "moved"),
		"franz-go": newCopyGroup(t, k, copiers()["franz-go"], addr, "sessions"),
	}
	adm, written := newAdmin(t, k.Addrs()), 0
	waitCopied := func(what string, n int) {
		t.Helper()
		groups = runPhase(t, what, groups, func(t *testing.T, g *copyGroup) {
			wait.NoError(t, func() error {
				now, err := committedTotal(t, adm, g)
				if now < int64(n) {
					g.restartExited(t)
					err = errors.Join(err, fmt.Errorf("%d of %d records are copied", now, n))
				}
				return err
			})
		})
	}
	for n := range 3 * rounds {
		for _, g := range groups {
			produce(t, k.Addrs(), g.from, written, written+perRound)
			for len(g.members) < 2 {
				g.join(t, "500")
			}
		}
		waitCopied("on", written+1)
		written += perRound
		switch n % 3 {
		case 0:
			for _, g := range groups {
				g.members[n/3%2].Kill()
			}
		case 1:
			if !direct {
				bounceActive(t, c)
			}
		case 2:
			k.Brokers[n/3%3].Kill()
			waitCopied("without a broker", written)
			restoreBrokers(t, k)
		}
	}
	waitCopied("end", written)
	for _, g := range groups {
		for _, m := range g.members {
			m.Kill()
		}
		checkExactlyOnce(t, k.Addrs(), g.to, written)
	}
}

// bounceActive kills the active sidecar and restarts it after the failover. Without the restart, Java clients retry
// its broker addresses for minutes before they try another sidecar.
func bounceActive(t *testing.T, c *lab.Cluster) {
	t.Helper()
	s := activeSidecar(t, c)
	s.Kill()
	activeSidecar(t, c)
	check(t, s.Up())
}

// restartExited restarts members that have exited, except those that finished successfully while another is still
// running.
func (g *copyGroup) restartExited(t *testing.T) {
	t.Helper()
	anyAlive := slices.ContainsFunc(g.members, (*lab.Process).Alive)
	for i, m := range g.members {
		if !m.Alive() && !(anyAlive && m.Cmd.ProcessState.Success()) {
			t.Logf("restarting %s, whose last output was:\n%s", m.Name, m.Tail(2))
			check(t, g.start(t, i))
		}
	}
}

// committedTotal returns the sum of the group's committed offsets in its source topic.
func committedTotal(t *testing.T, adm *kadm.Client, g *copyGroup) (sum int64, err error) {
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
