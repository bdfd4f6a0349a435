package liveness

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// isServed reports whether a group has one coordinator, which accepts its commits.
func isServed(r *report.Report) bool {
	isMigrating := r.Home != ownership.Local.String() && r.Home != ownership.Upstream.String()
	return !isMigrating && !r.DiskFull && r.UsedBy == "" && !r.Held
}

// isSteady reports whether nothing that the sidecars know of keeps the group's members from committing.
func (p *Probe) isSteady(r *report.Report) bool {
	isSeeking := r.Control != nil && len(lag.Seeking(r.Control.Seeks)) > 0
	hasSettled := r.State == "Stable" && r.Now.Sub(r.Since) >= p.MinStall
	return isServed(r) && !isSeeking && (hasSettled || r.State == "Empty")
}

// findHang returns the hang that a report shows for a member, or nil.
func (p *Probe) findHang(r *report.Report, m group.ConnectedMember) *hang {
	if !isServed(r) {
		return nil
	}
	if stalls := p.stallsOf(r, m); len(stalls) > 0 && p.isSteady(r) {
		return newHang(r, m.ID, stalls)
	}

	// The member may have lost its partitions since the last check, but the active sidecar remembers its stalls.
	var stalls []lag.Stuck
	for _, s := range r.Stalls {
		if s.Owner == m.ID && !s.StoppedAt.IsZero() && wasProgressing(m, s) {
			stalls = append(stalls, s)
		}
	}
	if len(stalls) == 0 {
		return nil
	}
	if h := newHang(r, m.ID, stalls); h.persists(m) {
		return h
	}
	return nil
}

// wasProgressing reports whether this sidecar or the active one has seen a member advance an offset.
func wasProgressing(m group.ConnectedMember, s lag.Stuck) bool {
	seenByActive := s.Owner == m.ID && !s.AdvancedAt.IsZero()
	return seenByActive || !m.AdvancedAt.IsZero()
}

// stallsOf returns the offsets at which a consumer that was making progress has stopped.
func (p *Probe) stallsOf(r *report.Report, m group.ConnectedMember) (stalls []lag.Stuck) {
	owners := map[lag.TopicPartition]string{}
	isMember := false
	for _, member := range r.Members {
		isMember = isMember || member.ID == m.ID
		for _, t := range member.Partitions {
			for _, index := range t.Partitions {
				owners[lag.TopicPartition{Topic: t.Topic, Partition: index}] = member.ID
			}
		}
	}

	current := map[lag.TopicPartition]int64{}
	for _, o := range r.Offsets {
		current[lag.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o.Offset
	}

	for _, s := range r.Stuck {
		at, wasOwner := positionOf(r, s).TopicPartition, s.Owner == m.ID
		if current[at] != s.Offset && wasOwner {
			return nil // it has moved since the last scan
		}
		advanced := wasProgressing(m, s)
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

// mostHaveStopped reports whether most members of a large group have stopped, counting those that have dropped out.
func mostHaveStopped(r *report.Report) bool {
	return mostAreAffected(r, func(s lag.Stuck) bool { return !s.StoppedAt.IsZero() })
}

// mostAreAffected reports whether most members of a large group have a stuck offset that matches.
func mostAreAffected(r *report.Report, matches func(lag.Stuck) bool) bool {
	all, stopped := map[string]bool{}, map[string]bool{}
	for _, m := range r.Members {
		if len(m.Partitions) > 0 {
			all[m.ID] = true
		}
	}
	for _, s := range r.Stuck {
		counts := all[s.Owner] || len(r.Members) == 0
		if s.Owner != "" && counts && matches(s) {
			all[s.Owner] = true
			stopped[s.Owner] = true
		}
	}
	return isMost(len(stopped), len(all))
}

// mostHadStalled is like mostHaveStopped for a group whose members may since have lost their partitions.
func mostHadStalled(r *report.Report) bool {
	all, stalled := map[string]bool{}, map[string]bool{}
	for _, m := range r.Members {
		if len(m.Partitions) > 0 || m.Commits > 0 {
			all[m.ID] = true
		}
	}
	for _, s := range r.Stalls {
		all[s.Owner] = true
		stalled[s.Owner] = true
	}
	return isMost(len(stalled), len(all))
}

func isMost(stopped, members int) bool { return members >= largeGroup && stopped > members/2 }
