package liveness

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// findPartialHang returns the hang of a member that has stopped in some partitions and keeps up in others, or nil. Such
// a member still follows rebalances, so the probe need not remember it.
func (p *Probe) findPartialHang(r *report.Report, m group.ConnectedMember) *hang {
	var stalls []lag.Stuck
	for _, s := range r.Stuck {
		if s.Owner != m.ID || s.PassedOverAt.IsZero() || !isCurrent(r, s) {
			continue
		}

		// A restart has not helped. The same record may stop further partitions, at new offsets each time.
		if p.isRepeated(r, s, m.ID) {
			return nil
		}

		s.StoppedAt = s.PassedOverAt
		stalls = append(stalls, s)
	}

	if len(stalls) == 0 || !p.isSteady(r) || mostAreAffected(r, hasStoppedInPartition) {
		return nil
	}
	return newHang(r, m.ID, stalls)
}

func hasStoppedInPartition(s lag.Stuck) bool {
	return !s.StoppedAt.IsZero() || !s.PassedOverAt.IsZero()
}

// isCurrent reports whether a stuck partition has the same offset and owner as in the last scan.
func isCurrent(r *report.Report, s lag.Stuck) bool {
	isSameOffset := func(o group.OffsetDescription) bool {
		return o.Topic == s.Topic && o.Partition == s.Partition && o.Offset == s.Offset
	}
	hasPartition := func(t group.TopicPartitions) bool {
		return t.Topic == s.Topic && slices.Contains(t.Partitions, s.Partition)
	}
	isSameOwner := func(m group.MemberDescription) bool {
		return m.ID == s.Owner && slices.ContainsFunc(m.Partitions, hasPartition)
	}
	return slices.ContainsFunc(r.Offsets, isSameOffset) && slices.ContainsFunc(r.Members, isSameOwner)
}
