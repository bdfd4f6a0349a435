package liveness

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const (
	timeout     = 800 * time.Millisecond // by default, the kubelet counts a second without a response as a failure
	largeGroup  = 3                      // members with partitions
	minWork     = 15 * time.Second       // a restart has helped if the consumer then made progress for this long
	maxFailures = 4096                   // remembered
)

// Probe checks the members behind one sidecar. It is safe for concurrent use. All exported fields are required.
type Probe struct {
	MinStall   time.Duration
	Members    func() map[string][]group.ConnectedMember // by group
	Report     func(ctx context.Context, group string) (*report.Report, error)
	Upstream   api.Requester
	LastOutage func() time.Time // of the upstream cluster
	Logger     *slog.Logger

	mu sync.Mutex
	// failed holds the member for which the probe has failed at each position. The active sidecar knows that for all
	// pods (lag.Stuck.Repeated), but only until a failover.
	failed map[position]string
}

type position struct {
	group string
	lag.TopicPartition
	offset int64
}

// Check returns an error that names a hung member and its partition, or nil.
func (p *Probe) Check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.LastOutage()) < p.MinStall {
		return nil
	}
	for id, members := range p.Members() {
		if ctx.Err() != nil {
			break
		}
		if r, err := p.Report(ctx, id); err == nil && p.isSteady(r) {
			if err := p.checkGroup(ctx, r, members); err != nil {
				return err
			}
		}
	}
	return nil
}

// isSteady reports whether nothing that the sidecars know of keeps the group's members from committing.
func (p *Probe) isSteady(r *report.Report) bool {
	controlled := r.Control != nil && len(r.Control.Pauses)+len(lag.Seeking(r.Control.Seeks)) > 0
	migrating := r.Home != ownership.Local.String() && r.Home != ownership.Upstream.String()
	settled := r.State == "Stable" && r.Now.Sub(r.Since) >= p.MinStall || r.State == "Empty"
	return settled && !controlled && !migrating && !r.DiskFull && r.UsedBy == "" && !r.Held
}

func (p *Probe) checkGroup(ctx context.Context, r *report.Report, own []group.ConnectedMember) error {
	if mostHaveStopped(r) {
		return nil
	}
	for _, m := range own {
		// A consumer that hangs on a bad record also stops in its other partitions, at new offsets each time.
		isBadRecord := func(s lag.Stuck) bool {
			other := p.failed[positionOf(r, s)]
			worked := s.Owner == m.ID && s.AdvancedAt.Sub(s.OwnedSince) >= minWork
			return (s.Repeated || other != "" && other != m.ID) && !worked
		}
		stalls := p.stallsOf(r, m)
		if slices.ContainsFunc(stalls, isBadRecord) {
			continue
		}
		for _, s := range stalls {
			if r.Now.Sub(s.StoppedAt) >= p.MinStall && p.hasRecordAt(ctx, positionOf(r, s)) {
				return p.fail(r, m.ID, s, stalls)
			}
		}
	}
	return nil
}

func positionOf(r *report.Report, s lag.Stuck) position {
	return position{r.Group, lag.TopicPartition{Topic: s.Topic, Partition: s.Partition}, s.Offset}
}

// mostHaveStopped reports whether most members of a large group have stopped, counting those that have dropped out.
func mostHaveStopped(r *report.Report) bool {
	all, stopped := map[string]bool{}, map[string]bool{}
	for _, m := range r.Members {
		if len(m.Partitions) > 0 {
			all[m.ID] = true
		}
	}
	for _, s := range r.Stuck {
		if s.Owner != "" && !s.StoppedAt.IsZero() && (all[s.Owner] || len(r.Members) == 0) {
			all[s.Owner], stopped[s.Owner] = true, true
		}
	}
	return len(all) >= largeGroup && len(stopped) > len(all)/2
}

// stallsOf returns the offsets at which a consumer that was making progress has stopped.
func (p *Probe) stallsOf(r *report.Report, m group.ConnectedMember) (stalls []lag.Stuck) {
	owners, current, isMember := map[lag.TopicPartition]string{}, map[lag.TopicPartition]int64{}, false
	for _, member := range r.Members {
		isMember = isMember || member.ID == m.ID
		for _, t := range member.Partitions {
			for _, index := range t.Partitions {
				owners[lag.TopicPartition{Topic: t.Topic, Partition: index}] = member.ID
			}
		}
	}
	for _, o := range r.Offsets {
		current[lag.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o.Offset
	}
	for _, s := range r.Stuck {
		at, wasOwner := positionOf(r, s).TopicPartition, s.Owner == m.ID
		if current[at] != s.Offset && wasOwner {
			return nil // it has moved since the last scan
		}
		advanced := m.Advanced || wasOwner && !s.AdvancedAt.IsZero()
		hangs := wasOwner && owners[at] == m.ID && advanced
		if !isMember && !m.Finished && r.Now.Sub(m.PolledAt) >= p.MinStall {
			if s.Cause == lag.LastRecord && m.DoubtfulAfter.IsZero() {
				s.StoppedAt = s.Since // dropping out shows that it has not finished that record
			}
			abandoned := owners[at] == "" && (wasOwner || len(r.Members) == 0) && current[at] == s.Offset
			unintended := m.DoubtfulAfter.IsZero() || s.StoppedAt.Before(m.DoubtfulAfter)
			hangs = abandoned && unintended && (advanced || m.Committed)
		}
		if hangs && !s.StoppedAt.IsZero() {
			stalls = append(stalls, s)
		}
	}
	return stalls
}

// fail remembers all of a member's stalls, and returns the error for one of them.
func (p *Probe) fail(r *report.Report, member string, s lag.Stuck, all []lag.Stuck) error {
	partition, length := phrase.Partition(s.Topic, s.Partition), r.Now.Sub(s.StoppedAt).Round(time.Second)
	if p.failed[positionOf(r, s)] != member { // the kubelet reports only the status code
		p.Logger.Warn("consumer is stalled, failing its liveness probe",
			"group", r.Group, "member", member, "partition", partition, "offset", s.Offset, "for", length)
	}
	if p.failed == nil || len(p.failed) >= maxFailures {
		p.failed = map[position]string{}
	}
	for _, s := range all {
		p.failed[positionOf(r, s)] = member
	}
	return fmt.Errorf("member %s of group %s has been stalled at offset %d of %s for %v",
		member, phrase.Group(r.Group), s.Offset, partition, length)
}

// hasRecordAt reports whether a partition's leader responds, and has a record that any consumer could read.
func (p *Probe) hasRecordAt(ctx context.Context, at position) bool {
	const latest = -1
	ends, err := lag.ListOffsets(ctx, p.Upstream, map[lag.TopicPartition]int64{at.TopicPartition: latest}, lag.ReadCommitted)
	return err == nil && ends[at.TopicPartition] > at.offset
}
