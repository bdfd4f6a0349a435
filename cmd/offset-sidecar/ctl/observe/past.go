package observe

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// past steps through a group's timeline, and returns what a scan would have seen at each time.
type past struct {
	present  *report.Report
	timeline *offsetslog.Timeline

	applied    int // the number of changes to the members so far
	members    map[string]pastMember
	departures []group.Departure
}

type pastMember struct {
	joinedAt   int64  // Unix milliseconds
	assignment []byte // nil if unknown
}

// longAgo is the time of a join before the timeline. To a scan, 0 would mean never.
const longAgo = 1

func newPast(present *report.Report, timeline *offsetslog.Timeline) *past {
	p := &past{present: present, timeline: timeline, members: map[string]pastMember{}}

	// Kafka records every assignment, so a member that has one without a record has had it all along.
	for _, m := range present.Members {
		hasRecord := slices.ContainsFunc(timeline.Members, func(change offsetslog.Membership) bool {
			_, found := change.Assigned[m.ID]
			return found || change.IsComplete
		})
		if !hasRecord && len(m.Partitions) > 0 {
			p.members[m.ID] = pastMember{joinedAt: longAgo, assignment: report.EncodeAssignment(m.Partitions)}
		}
	}
	return p
}

// overviewAt returns the group at a time, which must not be earlier than in the last call.
func (p *past) overviewAt(then time.Time) group.Overview {
	o := group.Overview{ID: p.present.Group, Type: p.present.Type, ProtocolType: p.present.ProtocolType, State: "Empty"}
	p.advanceTo(then)
	for _, id := range slices.Sorted(maps.Keys(p.members)) {
		o.State = "Stable"
		o.ProtocolType = "consumer"
		o.Members = append(o.Members, group.OverviewMember{ID: id, Assignment: p.members[id].assignment})
	}

	for _, current := range p.present.Offsets {
		offset := current.Offset
		if moves := p.timeline.Moves[partitionOf(&current)]; len(moves) > 0 {
			offset = lastMove(moves, then).Offset
		}
		if offset >= 0 {
			o.Offsets = append(o.Offsets,
				group.OverviewOffset{Topic: current.Topic, Partition: current.Partition, Offset: offset})
		}
	}
	p.addTimes(&o, then)
	return o
}

// addTimes adds when the members joined and left, and when the offsets moved. Commits name no author, so a member is
// credited with those after it joined.
func (p *past) addTimes(o *group.Overview, then time.Time) {
	p.advanceTo(then)
	o.Departures = slices.Concat(p.departures, o.Departures)
	for i := range o.Members {
		o.Members[i].FirstCommit = p.members[o.Members[i].ID].joinedAt
	}
	for i := range o.Offsets {
		offset := &o.Offsets[i]
		move := lastMove(p.timeline.Moves[group.Partition{Topic: offset.Topic, Index: offset.Partition}], then)
		if move.Offset == offset.Offset {
			offset.Committed = move.At.UnixMilli()
		}
	}
}

// lastMove returns the last move up to a time, or one with the offset -1.
func lastMove(moves []offsetslog.Move, then time.Time) offsetslog.Move {
	next := sort.Search(len(moves), func(i int) bool { return moves[i].At.After(then) })
	if next == 0 {
		return offsetslog.Move{Offset: -1}
	}
	return moves[next-1]
}

// advanceTo applies the changes to the members up to a time.
func (p *past) advanceTo(then time.Time) {
	for _, change := range p.timeline.Members[p.applied:] {
		if change.At.After(then) {
			return
		}
		p.apply(change)
		p.applied++
	}
}

func (p *past) apply(change offsetslog.Membership) {
	for id, m := range p.members {
		_, isListed := change.Assigned[id]
		isDropped := change.IsComplete && !isListed
		if isDropped || id == change.Left {
			p.departures = append(p.departures, departedBy(change.At, id, m.assignment))
			delete(p.members, id)
		}
	}

	for id, partitions := range change.Assigned {
		if partitions == nil {
			partitions = p.presentPartitions(id)
		}
		member := pastMember{joinedAt: cmp.Or(p.members[id].joinedAt, change.At.UnixMilli())}
		if partitions != nil {
			member.assignment = report.EncodeAssignment(partitions)
		}
		p.members[id] = member
	}
}

func (p *past) presentPartitions(member string) []group.TopicPartitions {
	for _, m := range p.present.Members {
		if m.ID == member {
			return m.Partitions
		}
	}
	return nil
}

// describeMoves adds when the group's offsets last moved, and how often they do in its busiest partition.
func (p *past) describeMoves(o *report.Observation) {
	var busiest []offsetslog.Move
	for _, offset := range p.present.Offsets {
		moves := p.timeline.Moves[partitionOf(&offset)]
		if len(moves) > len(busiest) {
			busiest = moves
		}

		// A partition's first commit in a partial history may repeat an older one.
		isMove := len(moves) > 1 || p.timeline.IsWhole
		if last := lastMove(moves, time.Now()); isMove && last.At.After(o.LastMove) {
			o.LastMove = last.At
		}
	}

	var intervals []time.Duration
	for i := 1; i < len(busiest); i++ {
		intervals = append(intervals, busiest[i].At.Sub(busiest[i-1].At))
	}
	if len(intervals) > 0 {
		slices.Sort(intervals)
		o.MoveInterval = intervals[len(intervals)/2].Seconds()
	}
}

// rewinds returns the moves in the timeline that have lowered an offset.
func (p *past) rewinds() (all []group.Move) {
	for partition, moves := range p.timeline.Moves {
		for i := 1; i < len(moves); i++ {
			if from, to := moves[i-1], moves[i]; to.Offset >= 0 && to.Offset < from.Offset {
				all = append(all, group.Move{
					Topic: partition.Topic, Partition: partition.Index,
					From: from.Offset, To: to.Offset, Written: to.At.UnixMilli(),
				})
			}
		}
	}
	return all
}
