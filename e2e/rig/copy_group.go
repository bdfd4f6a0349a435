package rig

import (
	"context"
	"fmt"
	"maps"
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

// CopyGroup is a group whose members copy one topic to another in transactions.
type CopyGroup struct {
	Client
	Addr, From, To, GroupID string
	size                    string // records per transaction
	Members                 []*lab.Process
}

// NewCopyGroup creates both topics. If the test fails, the members' output is logged.
func NewCopyGroup(t *testing.T, k *lab.Kafka, c Client, addr, name string) *CopyGroup {
	t.Helper()
	return CopyGroupFor(t, c, addr, CreateTopic(t, k, name, Partitions), CreateTopic(t, k, name+"-copied", Partitions))
}

// CopyGroupFor is like NewCopyGroup for existing topics. The group is named after its source topic.
func CopyGroupFor(t *testing.T, c Client, addr, from, to string) *CopyGroup {
	g := &CopyGroup{Client: c, Addr: addr, From: from, To: to, GroupID: from}
	t.Cleanup(func() {
		for _, m := range g.Members {
			m.Kill()
			if t.Failed() {
				t.Logf("%s:\n%s", m.Name, m.Tail(25))
			}
		}
	})
	return g
}

// Join starts one more member.
func (g *CopyGroup) Join(t *testing.T, size string) *lab.Process {
	t.Helper()
	g.size = size
	g.Members = append(g.Members, nil)
	Check(t, g.Start(t, len(g.Members)-1))
	return g.Members[len(g.Members)-1]
}

// Start starts or restarts member i. Libraries that commit without a member id need one transactional id for all
// members.
func (g *CopyGroup) Start(t *testing.T, i int) (err error) {
	name := fmt.Sprint(g.GroupID, "-", i)
	id := name
	if g.Name == "kafkajs" || g.Name == "aiokafka" {
		id = g.GroupID
	}
	args := []string{g.Addr, g.From, g.To, g.GroupID, id, g.size}
	if g.Mode == KIP848 {
		args = append(args, KIP848)
	}
	g.Members[i], err = lab.StartCommand(name, g.Command(t, "copy", args...))
	return err
}

// Leave asks all members to leave, and checks that none has hit a fatal error.
func (g *CopyGroup) Leave(t *testing.T) {
	t.Helper()
	for _, m := range g.Members {
		Check(t, m.WriteLine("leave"))
	}
	for _, m := range g.Members {
		code, err := m.Wait()
		Check(t, err)
		if code != 0 || slices.ContainsFunc(m.Lines(), func(l string) bool { return strings.HasPrefix(l, "fatal ") }) {
			t.Errorf("%s: exit status %d", m.Name, code)
		}
	}
}

// CopiedCount returns how many records a member has copied.
func CopiedCount(m *lab.Process) (n int) {
	for _, line := range m.Lines() {
		var count int
		if found, _ := fmt.Sscanf(line, "copied %d", &count); found == 1 {
			n += count
		}
	}
	return n
}

// WaitCopiedCleanly waits until a group's only member has copied n records, and checks that it has neither aborted a
// transaction nor logged an error.
func WaitCopiedCleanly(t *testing.T, m *lab.Process, n int) {
	t.Helper()
	var complaints []string
	wait.NoError(t, func() error {
		complaints = slices.DeleteFunc(m.Lines(), func(line string) bool {
			return !complaint.MatchString(line) || brokerRetry.MatchString(line)
		})
		if copied := CopiedCount(m); copied != n && len(complaints) == 0 {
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

// CommittedReader reads a topic from the start with read_committed isolation.
type CommittedReader struct {
	cl      *kgo.Client
	topic   string
	next    map[int32]int64
	Records []*kgo.Record
}

// NewCommittedReader returns a reader that has read nothing yet.
func NewCommittedReader(t *testing.T, addr, topic string) *CommittedReader {
	t.Helper()
	return &CommittedReader{topic: topic, next: map[int32]int64{},
		cl: NewClient(t, addr, kgo.ConsumeTopics(topic), kgo.KeepControlRecords(),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))}
}

// ReadToEnd reads up to the topic's current end offsets, which includes waiting for open transactions.
func (r *CommittedReader) ReadToEnd(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	ends, err := kadm.NewClient(r.cl).ListEndOffsets(ctx, r.topic)
	Check(t, err)
	Check(t, ends.Error())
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
				r.Records = append(r.Records, record)
			}
		})
	}
}

// CheckExactlyOnce checks that a topic has exactly one committed record for each key from k0 to k<n-1>, and no
// others.
func CheckExactlyOnce(t *testing.T, addr, topic string, n int) {
	t.Helper()
	r := NewCommittedReader(t, addr, topic)
	r.ReadToEnd(t)
	keys := map[string]int{}
	for _, record := range r.Records {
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
