package groups_test

import (
	"context"
	"net"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

// startSidecarForApps returns a liveGroup without a consumer. Its sidecar has the default settings.
func startSidecarForApps(t *testing.T) *liveGroup {
	t.Helper()
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	cmdtest.FillTopic(t, kafka.Addrs()[0], "t")

	// Unlike Kafka, this broker lacks the topic under which a pause is saved.
	cmdtest.FillTopic(t, kafka.Addrs()[0], "__consumer_offsets")
	_, s := run(t, t.TempDir(), kafka.Addrs())
	g := &liveGroup{t: t, upstream: kafka.Addrs()[0], sidecar: s.Addr()}
	g.env = []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
	return g
}

// app is a member of group g. Like Java's, its client rejoins only between batches, and it commits each batch.
type app struct {
	*kgo.Client
	// batchTime is how long it takes for a record with the value "slow".
	batchTime time.Duration

	isBusy        atomic.Bool
	failedCommits atomic.Int32
}

func (g *liveGroup) startApp(name string, batchTime time.Duration, options ...kgo.Opt) *app {
	t := g.t
	a := &app{batchTime: batchTime}
	var batch sync.WaitGroup
	finishBatch := func(context.Context, *kgo.Client, map[string][]int32) { batch.Wait() }
	defaults := []kgo.Opt{
		kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.ClientID(name), kgo.Balancers(kgo.RangeBalancer()),
		kgo.RebalanceTimeout(5 * time.Minute), kgo.DisableAutoCommit(), kgo.OnPartitionsRevoked(finishBatch),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	}
	a.Client = cmdtest.Client(t, g.sidecar, append(defaults, options...)...)

	var polling sync.WaitGroup
	t.Cleanup(polling.Wait)
	polling.Go(func() {
		for t.Context().Err() == nil {
			fetches := a.PollRecords(t.Context(), 1)
			if fetches.IsClientClosed() {
				return
			}
			for _, r := range fetches.Records() {
				batch.Add(1)
				a.process(t.Context(), r)
				batch.Done()
			}
		}
	})
	return a
}

func (a *app) process(ctx context.Context, r *kgo.Record) {
	if string(r.Value) == "slow" {
		a.isBusy.Store(true)
		select {
		case <-time.After(a.batchTime):
		case <-ctx.Done():
		}
	}
	if a.CommitRecords(ctx, r) != nil {
		a.failedCommits.Add(1)
	}
}

// produce appends records with these values to t-0.
func (g *liveGroup) produce(values ...string) {
	g.t.Helper()
	producer := cmdtest.Client(g.t, g.upstream, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for _, value := range values {
		if err := producer.ProduceSync(g.t.Context(), &kgo.Record{Topic: "t", Value: []byte(value)}).FirstErr(); err != nil {
			g.t.Fatal(err)
		}
	}
}

// awaitCommitted waits until the group has committed the first 10 records of so many partitions.
func (g *liveGroup) awaitCommitted(partitions int) {
	g.t.Helper()
	wait.For(g.t, "the group commits", func() bool {
		_, out, _ := call(g.t, g.env, "groups", "export")
		return strings.Count(out, ",10\n") == partitions
	})
}

func TestLiveSeekWaitsForSlowBatch(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startSidecarForApps(t)
		a := g.startApp("worker-7", 40*time.Second)
		g.awaitCommitted(4)
		g.produce("slow")
		wait.For(t, "the batch begins", a.isBusy.Load)

		out := g.expect("seek g --topic t:1 --to -5 --live --execute", exit.OK, "waiting for worker-7",
			"offset-sidecar groups seek --topic t:1 --to 5 --release-timeout 15s --live --execute g\n",
			"1 of 1 partition followed")
		cmdtest.AssertLacks(t, out, "removed", "left the group")
		if failed := a.failedCommits.Load(); failed > 0 {
			t.Errorf("%d commits have failed", failed)
		}
	})
}

func TestSuggestedCommandEndsWaitOfSeek(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startSidecarForApps(t)
		a := g.startApp("worker-7", time.Hour)
		g.awaitCommitted(4)
		g.produce("slow", "next")
		wait.For(t, "the consumer hangs", a.isBusy.Load)

		out := g.expect("seek g --topic t:0 --to +1 --live --execute --wait 8s", exit.Failed, "still waits for worker-7")
		suggested := regexp.MustCompile(`slowest batch: offset-sidecar groups (.*)`).FindStringSubmatch(out)
		if suggested == nil {
			t.Fatal("no command is suggested")
		}
		g.startApp("worker-8", 0)
		g.expect(suggested[1], exit.OK, "removed worker-7", `t +0 +10 +11 +worker-8 .* committed\n`)
	})
}

// The record may also be the last one, or the first that the member or the group has read.
func TestSkipRemovesMemberThatHasHungForAMinute(t *testing.T) {
	t.Parallel()
	for name, hang := range map[string]func(g *liveGroup) *app{
		"in the middle": func(g *liveGroup) *app {
			a := g.startApp("worker-7", time.Hour)
			g.awaitCommitted(4)
			g.produce("slow", "next")
			return a
		},
		"at the end": func(g *liveGroup) *app {
			a := g.startApp("worker-7", time.Hour)
			g.awaitCommitted(4)
			g.produce("slow")
			return a
		},
		"after a restart": func(g *liveGroup) *app {
			old := g.startApp("worker-6", 0)
			g.awaitCommitted(4)
			old.Close()
			g.produce("slow", "next")
			return g.startApp("worker-7", time.Hour)
		},
		"without an offset": func(g *liveGroup) *app {
			g.produce("slow", "next")
			return g.startApp("worker-7", time.Hour, kgo.ConsumeResetOffset(kgo.NewOffset().At(10)))
		},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			g := startSidecarForApps(t)
			wait.For(t, "the consumer hangs", hang(g).isBusy.Load)
			time.Sleep(time.Minute)

			began := time.Now()
			seek := g.start("seek g --topic t:0 --to 11 --live --execute")
			wait.For(t, "the offset is written", func() bool { return strings.Contains(seek.Stdout.String(), "and written") })
			if took := time.Since(began); took > 16*time.Second {
				t.Errorf("the offset was written after %v, want 15s", took)
			}

			// That consumer has chosen its own offset, so nothing shows where it began in its other partitions.
			wantCode := exit.OK
			if name == "without an offset" {
				wantCode = exit.Partial
			}
			out := g.expectExit(seek, name, wantCode, "Stalled: worker-7", "removed worker-7")
			cmdtest.AssertLacks(t, out, "left the group")
		})
	}
}

// None of these seeks names a record on which the member could hang. It has merely had nothing to commit for a while.
func TestQuietMemberIsNotStalled(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startSidecarForApps(t)
		cmdtest.FillTopic(t, g.upstream, "u")
		g.startApp("worker-7", 0, kgo.ConsumeTopics("t", "u"), kgo.OnPartitionsAssigned(
			func(_ context.Context, c *kgo.Client, _ map[string][]int32) { c.PauseFetchTopics("u") }))
		g.awaitCommitted(4)
		time.Sleep(2 * time.Minute)

		for _, args := range []string{"t:0 --to latest", "t:0 --to 3", "u:0 --to 5"} {
			cmdtest.AssertLacks(t, g.expect("seek g --live --topic "+args, exit.OK), "Stalled")
		}
	})
}

// A member that dies without leaving stays in the group until its session expires, here after the end of --wait.
func TestCommandFailsIfItsLastMemberFallsSilent(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startSidecarForApps(t)
		var isDead atomic.Bool
		dialer := func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := memnet.Net(t).Dial(ctx, network, addr)
			return mutedConn{conn, &isDead}, err
		}
		g.startApp("worker-7", 0, kgo.Dialer(dialer), kgo.OnPartitionsAssigned(
			func(_ context.Context, _ *kgo.Client, assigned map[string][]int32) {
				isDead.Store(len(assigned["t"]) == 3)
			}))
		g.awaitCommitted(4)

		g.expect("pause g --topic t:0 --execute --wait 30s", exit.Failed, "waiting for a heartbeat from worker-7",
			"\nworker-7 .* has sent no heartbeat since the pause", "no member is left")
	})
}

// mutedConn discards what is written to it once isMuted is set.
type mutedConn struct {
	net.Conn
	isMuted *atomic.Bool
}

func (c mutedConn) Write(b []byte) (int, error) {
	if c.isMuted.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// startPickyApp starts a member that ends once its assignment lacks t-0, after it has had that.
func (g *liveGroup) startPickyApp(name string) {
	var hadPartition bool
	var ending sync.WaitGroup
	g.t.Cleanup(ending.Wait)
	g.startApp(name, 0, kgo.OnPartitionsAssigned(func(_ context.Context, c *kgo.Client, assigned map[string][]int32) {
		hasPartition := len(assigned["t"]) > 0 && assigned["t"][0] == 0
		if hadPartition && !hasPartition {
			ending.Go(c.Close)
		}
		hadPartition = hasPartition
	}))
}

func TestCommandFailsIfItsLastMemberEnds(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"pause g --topic t:0", "seek g --topic t:0 --to 3 --live"} {
		memnet.Run(t, args, func(t *testing.T) {
			g := startSidecarForApps(t)
			g.startPickyApp("worker-7")
			g.awaitCommitted(4)

			out := g.expect(args+" --execute", exit.Failed, "waiting for worker-7 .* to rejoin",
				"\nworker-7 .* left the group during the (pause|seek), and has not returned", "no member is left")
			cmdtest.AssertLacks(t, out, "Paused t-0")
		})
	}
}

func TestResultStartsWithMemberThatHasEnded(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startSidecarForApps(t)
		g.startPickyApp("worker-7")
		g.startApp("worker-8", 0)
		g.awaitCommitted(4)
		g.expect("pause g --topic t:0 --execute", exit.OK, "\nworker-7 .* left the group during the pause.*\nPaused t-0")
	})
}

func TestMemberThatReturnsIsNotMissed(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startSidecarForApps(t)
		g.startPickyApp("worker-7")
		g.awaitCommitted(4)

		pause := g.start("pause g --topic t:0 --execute")
		time.Sleep(time.Minute)
		g.startApp("worker-8", 0)
		cmdtest.AssertLacks(t, g.expectExit(pause, "pause", exit.OK, "to rejoin", "Paused t-0"), "left the group")
	})
}
