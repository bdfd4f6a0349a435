package liveness

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const (
	timeout     = 800 * time.Millisecond // by default, the kubelet counts a second without a response as a failure
	largeGroup  = 3                      // members with partitions
	minWork     = 15 * time.Second       // a restart has helped if the consumer then made progress for this long
	maxFailures = 4096                   // remembered

	// commitSlack keeps a consumer's last commit, with which its stall begins, from counting as the end of that stall.
	commitSlack = 10 * time.Second
)

// Probe checks the members behind one sidecar. It is safe for concurrent use. All exported fields are required.
type Probe struct {
	MinStall   time.Duration
	Members    func() map[string][]group.ConnectedMember // by group
	Report     func(ctx context.Context, group string) (*report.Report, error)
	Upstream   api.Requester
	LastOutage func() time.Time // of the upstream cluster
	Logger     *slog.Logger

	// ThrottledUntil is when a quota last kept a client of this sidecar from fetching.
	ThrottledUntil func() time.Time

	mu sync.Mutex
	// failed holds the member for which the probe has failed at each position. The active sidecar knows that for all
	// pods (lag.Stuck.Repeated), but only until a failover.
	failed map[position]string
	hangs  map[uint64]*hang // by group.ConnectedMember.Consumer
}

type position struct {
	group string
	lag.TopicPartition
	offset int64
}

func positionOf(r *report.Report, s lag.Stuck) position {
	return position{r.Group, lag.TopicPartition{Topic: s.Topic, Partition: s.Partition}, s.Offset}
}

// hang is what the probe remembers of a consumer that has stopped.
type hang struct {
	member     string // its id at that time
	stalls     []lag.Stuck
	since      time.Time // by this sidecar's clock
	hasFailed  bool      // the probe has failed for it
	unsteadyAt time.Time // when its group was last seen not to be steady
}

func newHang(r *report.Report, member string, stalls []lag.Stuck) *hang {
	first := slices.MinFunc(stalls, func(a, b lag.Stuck) int { return a.StoppedAt.Compare(b.StoppedAt) })
	length := r.Now.Sub(first.StoppedAt)
	return &hang{member: member, stalls: stalls, since: time.Now().Add(-length)}
}

// persists reports whether the consumer is known not to have continued. That cannot be known if its commits do not come
// through this sidecar in its name.
func (h *hang) persists(m group.ConnectedMember) bool {
	hasAdvanced := m.AdvancedAt.After(h.since.Add(commitSlack))
	return m.Committed && !hasAdvanced && !m.Closed
}

// hasContinued reports whether the active sidecar has since seen the member advance an offset. This sidecar cannot tell
// that from a consumer's first commit in a partition, and librdkafka commits none until it gets to that partition.
func (h *hang) hasContinued(r *report.Report) bool {
	stoppedAt := r.Now.Add(-time.Since(h.since))

	// A seek also moves the offsets of a member that hangs.
	isLaterSeek := func(e group.Event) bool { return e.Action == group.SeekAction && e.At.After(stoppedAt) }
	hasAdvanced := func(s lag.Stuck) bool { return s.Owner == h.member && s.AdvancedAt.Sub(stoppedAt) > commitSlack }
	return slices.ContainsFunc(r.Stuck, hasAdvanced) && !slices.ContainsFunc(r.Events, isLaterSeek)
}

// Check returns an error that names a hung member and its partition, or nil.
func (p *Probe) Check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	p.mu.Lock()
	defer p.mu.Unlock()

	groups := p.Members()
	p.forgetEndedHangs(groups)
	if time.Since(p.LastOutage()) < p.MinStall || time.Since(p.ThrottledUntil()) < p.MinStall {
		return nil
	}

	for id, members := range groups {
		if ctx.Err() != nil {
			break
		}
		r, err := p.Report(ctx, id)
		if err != nil {
			continue
		}
		if err := p.checkGroup(ctx, r, members); err != nil {
			return err
		}
	}
	return nil
}

// forgetEndedHangs forgets the consumers that have continued or disconnected.
func (p *Probe) forgetEndedHangs(groups map[string][]group.ConnectedMember) {
	kept := map[uint64]*hang{}
	for _, members := range groups {
		for _, m := range members {
			if h := p.hangs[m.Consumer]; h != nil && h.persists(m) {
				kept[m.Consumer] = h
			}
		}
	}
	p.hangs = kept
}

// checkGroup returns an error if one of this sidecar's consumers in a group hangs.
func (p *Probe) checkGroup(ctx context.Context, r *report.Report, own []group.ConnectedMember) error {
	for _, m := range own {
		// Under a rate limit, an application that commits by count looks like one that hangs.
		if r.IsLimited() {
			delete(p.hangs, m.Consumer)
			continue
		}

		if h := p.observe(r, m); h != nil {
			if p.suggestsOutage(r, h) || p.suggestsBadRecord(r, h) {
				delete(p.hangs, m.Consumer)
				continue
			}
			if err := p.checkHang(ctx, r, h); err != nil {
				return err
			}
		}

		if h := p.findPartialHang(r, m); h != nil {
			if err := p.checkHang(ctx, r, h); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkHang returns an error if a hang has lasted for the minimum time at a record that can be read.
func (p *Probe) checkHang(ctx context.Context, r *report.Report, h *hang) error {
	for _, s := range h.stalls {
		if r.Now.Sub(s.StoppedAt) >= p.MinStall && p.hasRecordAt(ctx, positionOf(r, s)) {
			return p.fail(r, h, s)
		}
	}
	return nil
}

// observe updates and returns the hang of a member's consumer, which is nil if it has none. A hang keeps its stalls
// once the probe has failed for it, or its consumer has another member id.
func (p *Probe) observe(r *report.Report, m group.ConnectedMember) *hang {
	h := p.hangs[m.Consumer]
	if h != nil && h.hasContinued(r) {
		delete(p.hangs, m.Consumer)
		h = nil
	}

	isFinal := h != nil && (h.hasFailed || h.member != m.ID)
	if !isFinal {
		h = cmp.Or(p.findHang(r, m), h)
	}
	if h == nil {
		return nil
	}

	if !p.isSteady(r) {
		h.unsteadyAt = time.Now()
	}
	p.hangs[m.Consumer] = h
	return h
}

// suggestsOutage reports whether most members have stopped for a cause that they share.
func (p *Probe) suggestsOutage(r *report.Report, h *hang) bool {
	if h.hasFailed {
		// The hung member may itself have stopped the others, by holding up a rebalance or a migration.
		return time.Since(h.unsteadyAt) >= p.MinStall && mostHaveStopped(r)
	}

	if p.isSteady(r) && mostHaveStopped(r) {
		return true
	}

	// A pause or a rebalance hides the members that had stopped before it.
	isPaused := r.Control != nil && len(r.Control.Pauses) > 0
	return (isPaused || !p.isSteady(r)) && mostHadStalled(r)
}

// suggestsBadRecord reports whether a consumer soon stopped where another had stalled. One such offset is enough,
// because a consumer that hangs on a bad record also stops in its other partitions, at new offsets each time.
func (p *Probe) suggestsBadRecord(r *report.Report, h *hang) bool {
	return slices.ContainsFunc(h.stalls, func(s lag.Stuck) bool {
		hasWorked := s.Owner == h.member && s.AdvancedAt.Sub(s.OwnedSince) >= minWork
		return p.isRepeated(r, s, h.member) && !hasWorked
	})
}

// isRepeated reports whether another member than the given one has stalled at an offset.
func (p *Probe) isRepeated(r *report.Report, s lag.Stuck, member string) bool {
	other := p.failed[positionOf(r, s)]
	failedForOther := other != "" && other != member
	return s.Repeated || failedForOther
}

// fail remembers all positions of a hang, and returns the error for one of its stalls.
func (p *Probe) fail(r *report.Report, h *hang, s lag.Stuck) error {
	partition := phrase.Partition(s.Topic, s.Partition)
	length := r.Now.Sub(s.StoppedAt).Round(time.Second)
	if p.failed[positionOf(r, s)] != h.member { // the kubelet reports only the status code
		p.Logger.Warn("consumer is stalled, failing its liveness probe",
			"group", r.Group, "member", h.member, "partition", partition, "offset", s.Offset, "for", length)
	}

	h.hasFailed = true
	if p.failed == nil || len(p.failed) >= maxFailures {
		p.failed = map[position]string{}
	}
	for _, s := range h.stalls {
		p.failed[positionOf(r, s)] = h.member
	}
	return fmt.Errorf("member %s of group %s has been stalled at offset %d of %s for %v",
		h.member, phrase.Group(r.Group), s.Offset, partition, length)
}

// hasRecordAt reports whether a partition's leader responds, and has a record that any consumer could read.
func (p *Probe) hasRecordAt(ctx context.Context, at position) bool {
	wanted := map[lag.TopicPartition]int64{at.TopicPartition: listoffsets.Latest}
	ends, err := lag.ListOffsets(ctx, p.Upstream, wanted, lag.ReadCommitted)
	return err == nil && ends[at.TopicPartition] > at.offset
}
