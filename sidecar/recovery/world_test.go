package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// world runs real Watchers against a model of raft, the mirror and Kafka, on a fake clock.
type world struct {
	*testing.T
	mu       sync.Mutex // held except while sleeping
	random   *rand.Rand
	config   Config
	pods     []*pod
	running  sync.WaitGroup
	trace    []string
	nextID   int
	created  int // clusters
	orders   int
	clusters []string

	kafkaDown, noLeases bool
	session             time.Duration
	holder              *pod
	holderCluster       string
	heldSince, expires  time.Time
	marker              string
	electedAt           time.Time
}

type disk struct {
	replicate.Position
	cluster   string
	voters    []string
	offsets   Offsets
	judged    Offsets // what the watcher was last told
	wasMember bool
}

// pod is a simulated sidecar. It reaches only the pods in its zone.
type pod struct {
	*world
	disk
	index, zone    int
	kill           context.CancelFunc // nil while it is down
	paused, cutOff bool
	leads          bool // it is the raft leader
	awaitsLease    bool
	watcher        *Watcher

	wasPaused   bool // since the watcher last asked
	offsetsTake time.Duration
	denials     ownership.Denials
	lastOrder   Order
}

const simTick = 250 * time.Millisecond

func simulate(t *testing.T, seed uint64, config Config, pods int, story func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, random: rand.New(rand.NewPCG(seed, 1)), config: config, session: 6 * time.Second}
		w.mu.Lock()
		defer func() {
			for _, p := range w.pods {
				p.stop()
			}
			if t.Failed() {
				t.Logf("seed %d:\n%s", seed, strings.Join(w.trace, "\n"))
			}
			w.mu.Unlock()
			w.running.Wait()
		}()
		for i := range pods {
			w.pods = append(w.pods, &pod{world: w, index: i})
			w.pods[i].wipe()
			w.pods[i].start()
		}
		story(w)
	})
}

func (p *pod) note(format string, args ...any) {
	p.trace = append(p.trace, fmt.Sprintf("%s pod %d: ", time.Now().Format("04:05.0"), p.index)+fmt.Sprintf(format, args...))
}

func (w *world) sleep(d time.Duration) {
	w.mu.Unlock()
	time.Sleep(d)
	w.mu.Lock()
}

func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.random.Int64N(int64(d))) }

func (w *world) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); w.sleep(simTick) {
		for _, p := range w.pods {
			p.wasPaused = p.wasPaused || p.paused
			if p.runs() {
				p.stepRaft()
				p.stepLease()
			}
		}
	}
}

func (p *pod) runs() bool { return p.kill != nil && !p.paused }

func (p *pod) wipe() {
	p.nextID++
	p.disk = disk{Position: replicate.Position{Node: fmt.Sprint(p.random.Uint32(), "-", p.nextID)}}
}

func (p *pod) stop() {
	if p.kill != nil {
		p.kill()
	}
	p.kill, p.paused, p.leads, p.awaitsLease = nil, false, false, false
}

func (p *pod) start() {
	if p.kill != nil {
		return
	}
	ctx, kill := context.WithCancel(context.Background())
	watcher, delay := &Watcher{Config: p.config, Logger: slog.New(slog.DiscardHandler)}, p.upTo(time.Second)
	p.kill, p.watcher = kill, watcher
	p.running.Go(func() {
		for time.Sleep(delay); ; {
			order, due := watcher.Next(ctx, p)
			if !due {
				return
			}
			done := p.call(2 * time.Second) // it ignores the deadline, as if it were suspended just after the check
			if ctx.Err() == nil {
				p.carryOut(order)
			}
			done()
		}
	})
}

// call locks the world after a random delay, and any suspension of the pod.
func (p *pod) call(delay time.Duration) (unlock func()) {
	p.mu.Lock()
	for p.sleep(p.upTo(delay)); p.paused; {
		p.sleep(simTick)
	}
	return p.mu.Unlock
}

func (p *pod) carryOut(order Order) {
	p.note("action %d in cluster %q; the marker is %q", order.Action, p.cluster, p.marker)
	p.orders++
	p.lastOrder = order
	replaced := func(id string) bool { return replicate.Supersedes(id, p.cluster) }
	if order.Action == Rejoin && p.judged == Private && !slices.ContainsFunc(p.clusters, replaced) {
		p.Errorf("pod %d gives up private offsets for an unrelated cluster", p.index)
	}
	switch order.Action {
	case Bootstrap, BootstrapFirst:
		if p.cluster != "" {
			return
		}
	case Rejoin, RecoverEmpty:
		p.wipe()
		p.wasMember = true
	}
	if p.leads, p.awaitsLease = false, order.Action != Rejoin; p.awaitsLease {
		p.created++
		p.cluster, p.voters = clusterID(order.Ancestor, p.created), []string{p.Node}
		p.LastIndex++
		p.clusters = append(p.clusters, p.cluster)
	}
}

// clusterID returns the nth cluster id, which supersedes ancestor unless that is "".
func clusterID(ancestor string, n int) string {
	if ancestor == "" {
		return fmt.Sprintf("%08x-0000-4000-8000-%012x", n, n)
	}
	var recoveries int
	_, _ = fmt.Sscanf(ancestor[15:18], "%x", &recoveries)
	return fmt.Sprintf("%s-8%03x-8000-%012x", ancestor[:13], recoveries+1, n)
}

// reachable returns the running pods in the zone that match, which may include p.
func (p *pod) reachable(matches func(*pod) bool) []*pod {
	return slices.DeleteFunc(slices.Clone(p.pods), func(o *pod) bool { return !o.runs() || o.zone != p.zone || !matches(o) })
}

func (p *pod) accepts(o *pod) bool {
	return p.cluster == "" || o.cluster == "" || o.cluster == p.cluster
}
func (p *pod) serves() bool { return p.leads && !p.awaitsLease }

func (p *pod) hasActive() bool {
	return len(p.reachable(func(o *pod) bool { return p.accepts(o) && o.serves() })) > 0
}

// stepRaft elects p, or deposes it. A leader commits, and keeps three voters among five replicas.
func (p *pod) stepRaft() {
	replicas := p.reachable(func(o *pod) bool { return o.cluster == p.cluster })
	if !p.leads && slices.ContainsFunc(replicas, func(o *pod) bool { return o.leads }) {
		return
	}
	votes := 0
	for _, o := range replicas {
		if slices.Contains(p.voters, o.Node) && o.LastIndex <= p.LastIndex {
			votes++
		}
	}
	if p.leads = votes > len(p.voters)/2 && slices.Contains(p.voters, p.Node); !p.leads {
		return
	}
	if p.LastIndex++; p.serves() {
		if p.offsets = Mirrored; p.config.PrivateModes {
			p.offsets = Private
		}
	}
	if empty := p.reachable(func(o *pod) bool { return o.cluster == "" }); len(empty) > 0 && len(replicas) < 5 {
		replicas = append(replicas, empty[0])
	}
	if len(replicas) >= 3 && votes < 3 && p.random.IntN(8) == 0 {
		others := slices.DeleteFunc(slices.Clone(replicas), func(o *pod) bool { return o == p })
		p.voters = []string{p.Node, others[0].Node, others[1].Node}
	}
	for _, o := range replicas {
		o.cluster, o.voters, o.LastIndex, o.offsets, o.leads = p.cluster, p.voters, p.LastIndex, p.offsets, o == p
	}
}

func (w *world) leaseIsHeld() bool { return time.Now().Before(w.expires) }

// stepLease follows mirror's lease.step. A join takes 3 s.
func (p *pod) stepLease() {
	isAncestor := replicate.Descends(p.cluster, p.holderCluster)
	switch now := time.Now(); {
	case !p.leads, p.kafkaDown, p.cutOff, replicate.Supersedes(p.marker, p.cluster):
	case p.noLeases:
		p.awaitsLease = false
	case p.leaseIsHeld() && p.holder == p && p.holderCluster == p.cluster:
		if p.expires = now.Add(p.session); now.Sub(p.heldSince) >= 3*time.Second {
			p.marker, p.awaitsLease = p.cluster, false
		}
	case !p.leaseIsHeld(), p.holderCluster == p.cluster, isAncestor:
		p.holder, p.holderCluster, p.heldSince, p.expires = p, p.cluster, now, now.Add(p.session)
	}
}

func (p *pod) State() State {
	defer p.call(time.Millisecond)()
	s := State{Cluster: p.cluster, WasMember: p.wasMember, Active: p.hasActive(), PeersListed: true}
	s.Contested = p.leads && (p.leaseIsHeld() && p.holderCluster != p.cluster || replicate.Supersedes(p.marker, p.cluster))
	for _, o := range p.reachable(func(o *pod) bool { return o.cluster != "" }) {
		if p.accepts(o) {
			s.Met = append(s.Met, o.cluster)
		} else {
			s.Contested = true
		}
	}
	return s
}

func (p *pod) InSync() (inSync, known bool) {
	defer p.call(time.Millisecond)()
	return p.LastIndex > 0 && p.hasActive(), p.hasActive()
}

func (p *pod) WatchSuspensions(context.Context) func() bool {
	return func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		wasPaused := p.wasPaused
		p.wasPaused = false
		return wasPaused
	}
}

func (p *pod) Survey(context.Context) replicate.Survey {
	defer p.call(2 * time.Second)()
	s := replicate.Survey{Own: p.Position, Voters: p.voters}
	for _, o := range p.reachable(func(o *pod) bool { return o != p && p.accepts(o) && o.LastIndex > 0 }) {
		s.Replicas = append(s.Replicas, o.Position)
	}
	return s
}

func (p *pod) JoinLeadsTo(_ context.Context, cluster string) bool {
	defer p.call(100 * time.Millisecond)()
	return len(p.reachable(func(o *pod) bool { return o.cluster == cluster })) > 0
}

func (p *pod) Offsets(context.Context) (Offsets, ownership.Denials) {
	defer p.call(100 * time.Millisecond)()
	p.judged = p.offsets
	p.sleep(p.offsetsTake)
	return p.judged, p.denials
}

func (p *pod) Search(context.Context, Lease) {}

var errKafkaDown = errors.New("no broker responds")

func (p *pod) Lease(context.Context) Lease {
	defer p.call(100 * time.Millisecond)()
	switch {
	case p.kafkaDown || p.cutOff:
		return Lease{Err: errKafkaDown}
	case p.leaseIsHeld():
		return Lease{HeldBy: "a pod", Holder: p.holderCluster, Session: p.session, Marker: p.marker}
	}
	return Lease{Marker: p.marker}
}

func (p *pod) Elect(_ context.Context, action Action, _ Lease) (time.Time, error) {
	defer p.call(500 * time.Millisecond)()
	switch {
	case p.kafkaDown || p.cutOff:
		return time.Time{}, errKafkaDown
	case action == BootstrapFirst && !p.electedAt.IsZero(), time.Since(p.electedAt) < tenure:
		return time.Time{}, nil
	}
	p.electedAt = time.Now()
	return p.electedAt, nil
}

func (p *pod) TryLease(context.Context, Lease) error {
	defer p.call(3 * time.Second)()
	if p.noLeases {
		return errors.New("UNSUPPORTED_VERSION")
	}
	return nil
}
