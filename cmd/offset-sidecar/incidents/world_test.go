package incidents

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/groups"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/local"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/migrate"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"
)

var program = sidecartest.ProgramWith(func(p *subcommand.Program) []*cli.Command {
	return []*cli.Command{groups.Command(p), migrate.Command(p), local.Handover(p)}
})

// world is a cluster, its applications, and the story of what has happened to them. Only the test's goroutine may use
// the Cluster and random.
type world struct {
	*sidecartest.Cluster
	t        *testing.T
	random   *rand.Rand
	producer *kgo.Client
	apps     []*application
	started  time.Time
	isSmall  bool     // it has one pod
	played   []string // the names of the events so far

	mu           sync.Mutex
	story        []string
	broken       map[string]bool    // the rules that have been reported
	terminals    []*sidecartest.Pod // where operators can run commands
	disturbances []*period          // events, during which a command may fail
	handovers    []time.Time
}

// period is a span of time. It has not ended if until is zero.
type period struct{ from, until time.Time }

func (p period) overlaps(other period) bool {
	return (other.until.IsZero() || !p.from.After(other.until)) && (p.until.IsZero() || !other.from.After(p.until))
}

func (p period) contains(at time.Time) bool { return p.overlaps(period{at, at}) }

func newWorld(t *testing.T, random *rand.Rand, pods int) *world {
	w := &world{t: t, random: random, started: time.Now(), isSmall: pods == 1, broken: map[string]bool{}}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the story:\n%s", strings.Join(w.story, "\n"))
		}
	})

	w.Cluster = program.StartCluster(t, pods)
	w.OmitsLogs = os.Getenv(testseed.Variable) == ""
	w.producer = w.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	w.updateTerminals()
	w.tell("%d pods", pods)
	return w
}

// tell adds a line to the story.
func (w *world) tell(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.story = append(w.story, fmt.Sprintf("%s  %s", w.clock(time.Now()), fmt.Sprintf(format, args...)))
}

func (w *world) clock(at time.Time) string { return at.UTC().Format("15:04:05.000") }

// fail reports the first breach of each rule.
func (w *world) fail(rule, format string, args ...any) {
	w.mu.Lock()
	isRepeat := w.broken[rule]
	w.broken[rule] = true
	w.mu.Unlock()

	if !isRepeat {
		text := fmt.Sprintf("[%s] %s", rule, fmt.Sprintf(format, args...))
		w.tell("FAULT %s", text)
		w.t.Error(text)
	}
}

func (w *world) age() time.Duration { return time.Since(w.started).Round(time.Second) }

// letHistoryAge waits until the sidecars have thinned their history. With several sidecars, that would take too long.
func (w *world) letHistoryAge() {
	if w.isSmall {
		time.Sleep(11 * time.Minute)
	}
}

// fork returns a source of randomness for another goroutine.
func (w *world) fork() *rand.Rand { return rand.New(rand.NewPCG(w.random.Uint64(), 0)) }

func (w *world) updateTerminals(leaving ...*sidecartest.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.terminals = slices.DeleteFunc(w.Running(), func(p *sidecartest.Pod) bool { return slices.Contains(leaving, p) })
}

// terminal waits until a pod runs, and returns one.
func (w *world) terminal(random *rand.Rand) *sidecartest.Pod {
	draw := random.IntN(60)
	for ; ; time.Sleep(time.Second) {
		w.mu.Lock()
		pods := w.terminals
		w.mu.Unlock()
		if len(pods) > 0 {
			return pods[draw%len(pods)]
		}
	}
}

// wasCalm reports whether no event, or its aftermath, has overlapped a period.
func (w *world) wasCalm(p period) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	p.from = p.from.Add(-sessionTimeout - 2*heartbeatInterval)
	return !slices.ContainsFunc(w.disturbances, func(d *period) bool { return d.overlaps(p) })
}

func upTo(random *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(limit))).Round(time.Millisecond)
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// goUntilStopped calls run in a goroutine. stop cancels its context and waits for it.
func goUntilStopped(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}
