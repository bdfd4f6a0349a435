package coordinatortest

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The timeouts with which a Sidecar's coordinator is configured.
const (
	CommitTimeout   = 5 * time.Second
	ElectionTimeout = 500 * time.Millisecond
)

// MirrorEvery is the longest interval of --mirror-every auto, with which a Sidecar's mirror is configured.
const MirrorEvery = 5 * time.Second

// IdleAfter is far above the default, so that a test can keep a group claimed without giving it members.
const IdleAfter = 2 * time.Hour

// Modes that apply to every group.
var (
	Mirroring = ownership.Modes{Other: ownership.MirrorOffsets}
	Importing = ownership.Modes{Other: ownership.ImportOffsets}
)

// GroupConfig returns the default group config with a Catalog, and without the initial rebalance delay.
func GroupConfig() group.Config {
	config := group.DefaultConfig()
	config.InitialRebalanceDelay = 0
	config.Catalog = Catalog{}
	return config
}

// Sidecar runs a coordinator and its mirror against an Upstream, on a log that by default replicates every entry
// immediately.
type Sidecar struct {
	T         *testing.T
	Log       *Log
	Topics    *Topics
	Upstream  *Upstream
	Metrics   *tracing.Metrics
	Logger    *slog.Logger
	LogOutput syncbuf.Buffer // the output of Logger

	Mirror      *mirror.Mirror
	StopMirror  context.CancelFunc
	MirrorDone  chan struct{} // closed when the mirror has stopped
	LastSession byte          // the id of the most recent session

	// What the callbacks in MirrorConfig return and record.
	UpstreamID       atomic.Pointer[string] // the upstream cluster id
	ShutdownDeadline time.Time              // how long a stopping mirror may wait for the upstream
	PeerActiveOnce   atomic.Bool            // the next check finds another sidecar active
	Superseded       atomic.Bool

	coordinator Coordinator
}

// NewSidecar returns the fakes from which the caller creates a coordinator and a mirror for RunTest.
func NewSidecar(t *testing.T) *Sidecar {
	s := &Sidecar{T: t, Log: NewLog(t), Topics: &Topics{}, Upstream: newUpstream(), Metrics: new(tracing.Metrics)}
	s.Logger = slog.New(slog.NewTextHandler(&s.LogOutput, nil))
	s.UpstreamID.Store(new("one"))
	return s
}

// MirrorConfig returns the mirror's config, for the sidecar cluster "shop".
func (s *Sidecar) MirrorConfig(modes ownership.Modes) mirror.Config {
	return mirror.Config{
		Modes:        modes,
		Every:        MirrorEvery,
		IdleAfter:    IdleAfter,
		Cluster:      "shop",
		ClusterID:    func() string { return "0f5a3c1e-90a4-4e5b-8f53-1c7a1b2d3e4f" },
		KafkaID:      func() string { return *s.UpstreamID.Load() },
		PeerIsActive: func() bool { return s.PeerActiveOnce.CompareAndSwap(true, false) },
		Superseded:   func() { s.Superseded.Store(true) },
		Until:        func() time.Time { return s.ShutdownDeadline },
	}
}

// RunTest starts c and m, activates c in term 1, calls test, and stops them again.
func (s *Sidecar) RunTest(c Coordinator, m *mirror.Mirror, test func()) {
	ctx, cancel := context.WithCancel(s.T.Context())
	mirroring, stop := context.WithCancel(ctx)
	s.coordinator = c
	s.Mirror = m
	s.StopMirror = stop
	s.MirrorDone = make(chan struct{})
	var all sync.WaitGroup
	all.Go(func() { _ = c.Run(ctx) })
	all.Go(func() { m.Run(mirroring); close(s.MirrorDone) })
	all.Go(func() { s.Log.replicateAll(ctx) })
	s.Log.Deliver(replicate.Event{Kind: replicate.Reset})
	s.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 1})
	test()
	s.StopMirror()
	<-s.MirrorDone
	time.Sleep(CommitTimeout + time.Second) // pending imports end with the requests that wait for them
	cancel()
	all.Wait()
}

// Session returns a new session with the given id.
func (s *Sidecar) Session(id byte) *Session { return NewSession(s.coordinator, id) }

// UseWideTopics makes every topic exist with the given number of partitions, both upstream and in the cache.
func (s *Sidecar) UseWideTopics(partitions int32) {
	s.Topics.partitionsPerTopic.Store(partitions)
	s.Upstream.WithLock(func() { s.Upstream.Topics = s.Topics })
}

// Restart stops the sidecar gracefully, calls between, and starts it again with its data.
func (s *Sidecar) Restart(between func()) {
	s.T.Helper()
	s.StopMirror()
	<-s.MirrorDone
	term := s.coordinator.Term()
	s.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term})
	between()
	ctx, stop := context.WithCancel(s.T.Context())
	ended := make(chan struct{})
	s.StopMirror = stop
	s.MirrorDone = ended
	go func() {
		s.Mirror.Run(ctx)
		close(ended)
	}()
	s.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term + 1})
}

// SubmitAndWait submits a request in a new session, waits for up to d, and returns the result of [Result.String].
func (s *Sidecar) SubmitAndWait(req kmsg.Request, d time.Duration) string {
	s.T.Helper()
	s.LastSession++
	return waitFor(s.Session(s.LastSession).Submit(req), d)
}

// SubmitAsCommand is like SubmitAndWait for one of the sidecars' own commands, whose rewinds and deletions are
// acknowledged before the upstream cluster has them.
func (s *Sidecar) SubmitAsCommand(req kmsg.Request, d time.Duration) string {
	s.LastSession++
	session := s.Session(s.LastSession)
	session.Client.ID = api.CommandClientID
	return waitFor(session.Submit(req), d)
}

func waitFor(a *Result, d time.Duration) string {
	synctest.Wait()
	for end := time.Now().Add(d); a.String() == "parked" && time.Now().Before(end); synctest.Wait() {
		time.Sleep(10 * time.Millisecond)
	}
	return a.String()
}

// ExpectEqual checks that got equals want.
func (s *Sidecar) ExpectEqual(got, want string) {
	s.T.Helper()
	if got != want {
		s.T.Errorf("got %q, want %q", got, want)
	}
}

// ExpectUpstreamOffset checks the upstream offset for partition 0 of orders.
func (s *Sidecar) ExpectUpstreamOffset(want int64) {
	s.T.Helper()
	if got := s.Upstream.Offset(s.T); got != want {
		s.T.Errorf("the upstream offset is %d, want %d", got, want)
	}
}

// Failover starts a new activation and gives it time to compare its offsets with the upstream.
func (s *Sidecar) Failover() {
	s.StartFailover()
	time.Sleep(10 * time.Second)
}

// StartFailover is like Failover, but returns at once.
func (s *Sidecar) StartFailover() {
	term := s.coordinator.Term()
	s.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term})
	s.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term + 1})
}

// Crash kills all sidecars, waits for down, calls between, and restarts them with their data.
func (s *Sidecar) Crash(down time.Duration, between func()) {
	term := s.coordinator.Term()
	s.Upstream.WithLock(func() { s.Upstream.Down = true })
	s.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term})
	time.Sleep(down)
	s.Upstream.WithLock(func() { s.Upstream.Down = false })
	between()
	s.Mirror.SetGuardedAt(time.Time{})
	s.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term + 1})
}

// BeginTransaction starts an upstream transaction with a pending offset for group g. Calling end commits it.
func (s *Sidecar) BeginTransaction() (end func(offset int64)) {
	s.Upstream.WithLock(func() { s.Upstream.Pending = map[int32]bool{0: true} })
	return func(offset int64) {
		s.Upstream.WithLock(func() {
			s.Upstream.Pending = nil
			s.Upstream.SetOffset(0, offset)
		})
	}
}

// FetchStable fetches the offset with RequireStable set.
func (s *Sidecar) FetchStable() string {
	s.T.Helper()
	f := Fetch().(*kmsg.OffsetFetchRequest)
	f.RequireStable = true
	s.LastSession++
	a := s.Session(s.LastSession).Submit(f)
	time.Sleep(6 * time.Second)
	a.Mutex.Lock()
	defer a.Mutex.Unlock()
	p := a.Response.(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0]
	if p.ErrorCode != 0 {
		return ErrorName(p.ErrorCode)
	}
	return fmt.Sprint(p.Offset)
}

// Report returns the report on group g, with its explanation.
func (s *Sidecar) Report() *report.Report {
	s.T.Helper()
	r := &report.Report{}
	s.ReportInto("g", r)
	r.Explain()
	return r
}

// ReportAll returns the report on all groups.
func (s *Sidecar) ReportAll() *report.List {
	s.T.Helper()
	r := &report.List{}
	s.ReportInto("", r)
	return r
}

// ReportInto calls [Session.Report] in a new session.
func (s *Sidecar) ReportInto(id string, r any) {
	s.T.Helper()
	s.LastSession++
	s.Session(s.LastSession).Report(s.T, id, r)
}

// ReplayLog calls f with the state that the replicated records describe.
func (s *Sidecar) ReplayLog(f func(*group.State)) {
	synctest.Wait()
	state := group.NewState(GroupConfig())
	s.Log.Mutex.Lock()
	defer s.Log.Mutex.Unlock()
	for _, r := range s.Log.History {
		state.Apply(group.Record(r))
	}
	f(state)
}

// RecoverWhile makes the sidecar the one that has just recovered its cluster, whenever recovered returns true.
func RecoverWhile(c *mirror.Config, recovered func() bool, mayLag bool) {
	c.IsNew, c.Recovery = recovered, func() ownership.Recovery {
		if !recovered() {
			return ownership.Recovery{}
		}
		return ownership.Recovery{Cluster: "recovered", MayLag: mayLag}
	}
}
