package main

import (
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/devkafka"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

// liveGroup is a sidecar with a running consumer, worker-7, in group g. Its topic t has 4 partitions of 10 records.
type liveGroup struct {
	t                 *testing.T
	upstream, sidecar string
	env               []string

	mu    sync.Mutex
	reads [4]int // by partition
}

func startLiveGroup(t *testing.T, options ...kgo.Opt) *liveGroup {
	t.Helper()
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	fillTopic(t, kafka.Addrs()[0], "t")
	_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
	g := &liveGroup{t: t, upstream: kafka.Addrs()[0], sidecar: s.Addr()}
	g.env = []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
	consumer := cmdtest.Client(t, s.Addr(), append(options, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"),
		kgo.ClientID("worker-7"), kgo.HeartbeatInterval(50*time.Millisecond), kgo.FetchMaxWait(50*time.Millisecond),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
	var polling sync.WaitGroup
	t.Cleanup(polling.Wait)
	polling.Go(func() {
		for t.Context().Err() == nil {
			fetches := consumer.PollFetches(t.Context())
			g.mu.Lock()
			fetches.EachRecord(func(r *kgo.Record) { g.reads[r.Partition]++ })
			g.mu.Unlock()
		}
	})
	g.awaitReads([4]int{10, 10, 10, 10})
	return g
}

func (g *liveGroup) awaitReads(want [4]int) {
	g.t.Helper()
	cmdtest.Eventually(g.t, "the consumer reads the records", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.reads == want
	})
}

// expect runs a 'groups' subcommand, checks its exit code and that its output matches each pattern, and returns that.
func (g *liveGroup) expect(args string, wantCode int, patterns ...string) string {
	g.t.Helper()
	code, out, stderr := call(g.t, g.env, append([]string{"groups"}, strings.Fields(args)...)...)
	out += stderr
	g.t.Logf("%s:\n%s", args, out)
	if code != wantCode {
		g.t.Errorf("%s: got exit code %d, want %d", args, code, wantCode)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(out) {
			g.t.Errorf("%s: the output does not match %q", args, pattern)
		}
	}
	return out
}

func startCommittingGroup(t *testing.T) *liveGroup {
	t.Helper()
	g := startLiveGroup(t, kgo.AutoCommitInterval(100*time.Millisecond))
	cmdtest.Eventually(t, "the consumer commits", func() bool {
		_, out, _ := call(t, g.env, "groups", "export")
		return strings.Count(out, ",10\n") == 4
	})
	return g
}

func TestLiveSeekMovesRunningConsumer(t *testing.T) {
	g := startCommittingGroup(t)
	g.expect("seek g --topic t:1 --to 4 --execute", exit.Failed, "add --live")
	g.expect("seek g --topic t --to -3 --live", exit.OK,
		`g +t +1 +10 +7 +worker-7 .* replay 3\n`, "12 records to replay and 0 to skip", "1 of 1 member", "add --execute")
	out := g.expect("seek g --topic t:1 --to 4 --live --execute", exit.OK,
		"(?s)t-1 released and written.*t-1 fetched.*t-1 committed", "1 of 1 partition followed", "up to a minute")
	g.awaitReads([4]int{10, 16, 10, 10})

	_, undo, _ := strings.Cut(out, "To undo: offset-sidecar groups ")
	g.expect(undo, exit.OK, `g +t +1 +\d+ +10 +worker-7 .* fetched; nothing to read yet\n`, "1 of 1 partition followed")

	// Group idle is unknown to the sidecars, so its offset is simply committed.
	file := cmdtest.File(t, "offsets.csv", "g,t,0,8\ng,t,2,10\nidle,t,0,3\n")
	g.expect("import "+file+" --live --execute", exit.OK, "1 offset changed and verified", "2 of 2 partitions followed")
	g.awaitReads([4]int{12, 16, 10, 10})

	fillTopic(t, g.upstream, "u")
	g.expect("seek g --topic u:0 --to 1 --live --execute", exit.OK, "written; no member subscribes to the topic")
}

func TestPauseAndResume(t *testing.T) {
	g := startCommittingGroup(t)
	g.expect("resume g --execute", exit.OK, "Not paused: group g")
	g.expect("pause g --topic t:1,2 --until 10m", exit.OK, `t-1, t-2 in group g until .* \(in 10m0s\)`, "worker-7")
	g.expect("pause g --topic t:1,2 --topic t:3 --execute", exit.OK, "Paused t-1, t-2, t-3 in group g")
	fillTopic(t, g.upstream, "t")
	g.awaitReads([4]int{20, 10, 10, 10})
	g.expect("seek g --topic t:1 --to +1 --live --execute", exit.OK, "skip 1", "written; the partition is paused")
	g.expect("resume g --topic t:0,1 --execute", exit.OK, "Not paused: t-0", "Resumed t-1 in group g")
	g.awaitReads([4]int{20, 19, 10, 10})
	g.expect("resume g --execute", exit.OK, "have their partitions again")
	g.awaitReads([4]int{20, 19, 20, 20})
}
