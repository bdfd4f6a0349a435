package lag

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

const (
	// sameChangeWithin is how far apart the records of one reset or deletion may be.
	sameChangeWithin = time.Second
	// eventWithin is how far a change may be from its event: a seek waits for members, and a reset is reported afterward.
	eventWithin = time.Minute
)

// AllEvents returns the recorded events, and one without an author for each other reset or deletion that the commits
// show, such as those of Kafka's own tool. They are newest first.
func (h *CommitHistory) AllEvents() []group.Event {
	var unrecorded []group.Event
	for _, c := range slices.Backward(h.Changes()) {
		action := group.ResetAction
		if c.Offset < 0 {
			action = group.DeleteAction
		}
		isProgress := c.Offset >= 0 && !c.WithoutMembers
		if isProgress || slices.ContainsFunc(h.Events, c.isPartOf) {
			continue
		}

		last := len(unrecorded) - 1
		if last < 0 || unrecorded[last].Action != action || c.At.Sub(unrecorded[last].At) > sameChangeWithin {
			id := fmt.Sprint(action, "-", c.At.UnixMilli())
			unrecorded = append(unrecorded, group.Event{ID: id, Action: action, At: c.At})
			last++
		}
		target := group.Target{Topic: c.Topic, Partition: c.Partition, Offset: max(0, c.Offset)}
		unrecorded[last].Targets = append(unrecorded[last].Targets, target)
	}

	all := append([]group.Event{}, h.Events...)
	all = append(all, unrecorded...)
	slices.SortStableFunc(all, func(a, b group.Event) int { return b.At.Compare(a.At) })
	return all
}

// UnlistedRewinds returns the rewinds for which AllEvents has no event, newest first.
func (h *CommitHistory) UnlistedRewinds() []Change {
	shown := *h
	shown.Commits = slices.Clone(h.Commits)
	shown.HideBackdated()

	return slices.DeleteFunc(shown.Changes(), func(c Change) bool {
		distance, known := c.Distance()
		isRewind := known && distance < 0
		return !isRewind || c.WithoutMembers || slices.ContainsFunc(h.Events, c.isPartOf)
	})
}

// isPartOf reports whether an event has made the change.
func (c *Change) isPartOf(e group.Event) bool {
	if e.At.Sub(c.At).Abs() > eventWithin {
		return false
	}
	if c.Offset < 0 {
		return e.Action == group.DeleteAction || e.Action == group.AdoptAction || e.Action == group.DiscardAction
	}

	isMove := func(m group.Move) bool { return m.Topic == c.Topic && m.Partition == c.Partition && m.To == c.Offset }
	isTarget := func(t group.Target) bool {
		if t.Partition == group.AllPartitions {
			return t.Topic == "" || t.Topic == c.Topic
		}
		return t.Topic == c.Topic && t.Partition == c.Partition && t.Offset == c.Offset
	}
	setsOffsets := e.Action == group.ResetAction || e.Action == group.SeekAction
	return slices.ContainsFunc(e.Moves, isMove) || (setsOffsets && slices.ContainsFunc(e.Targets, isTarget))
}

// HideBackdated prepares the history for display. AddEvents dates the offset that a seek has replaced at BeforeSeek, for
// undo. If members committed while the seek waited for them, their commits would look like a rewind from it.
func (h *CommitHistory) HideBackdated() {
	type backdated struct {
		partition  group.Partition
		at, offset int64
	}
	moves := map[backdated]group.Move{}
	for _, e := range h.Events {
		for _, m := range e.Moves {
			moves[backdated{group.Partition{Topic: m.Topic, Index: m.Partition}, BeforeSeek(&e).UnixMilli(), m.From}] = m
		}
	}

	shown := h.Commits[:0]
	following := map[group.Partition]group.Commit{}
	for _, c := range h.Commits {
		move, isBackdated := moves[backdated{c.TopicPartition(), c.At.UnixMilli(), c.Offset}]
		next := following[c.TopicPartition()]
		precedesSeek := next.Offset == move.To && next.At.UnixMilli() == move.Written
		if !isBackdated || precedesSeek {
			shown = append(shown, c)
			following[c.TopicPartition()] = c
		}
	}
	h.Commits = shown
}
