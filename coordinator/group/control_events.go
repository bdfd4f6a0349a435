package group

import (
	"fmt"
	"slices"
	"time"
)

// The events record lists a group's changes by operators, and overwrites. The commit history drops old commits, so
// this record preserves the exact offsets that a seek or an overwrite replaced.
const (
	keepEventsFor  = 30 * 24 * time.Hour // like the commit history
	maxEvents      = 100
	maxEventsBytes = 64 << 10 // apart from the newest event, and the newest that has moved offsets

	maxOverwriteBytes = maxPlainBytes - 2*maxEventsBytes // about 6,000 partitions

	// OverwriteShownFor is how long an overwrite is reported. The same one is not recorded again during that time.
	OverwriteShownFor = 24 * time.Hour
)

// Event is a command that was executed, the end of a timed pause or a limit, an overwrite or a discard.
type Event struct {
	Author
	ID      string    `json:"id"`                // the id of the command or change
	Action  Action    `json:"action"`            // what was done
	At      time.Time `json:"at"`                // when
	Until   time.Time `json:"until,omitzero"`    // when a pause or limit ends by itself
	Targets []Target  `json:"targets,omitempty"` // what it applies to, unless it has Moves
	Moves   []Move    `json:"moves,omitempty"`   // the offsets that a seek, an overwrite or a discard has changed

	PauseID string       `json:"pause_id,omitempty"` // the id of the pause that it has made
	Except  []Target     `json:"except,omitempty"`   // the parts of the targets that this pause leaves out
	Ended   PauseEntries `json:"ended,omitempty"`    // the pauses, or their parts, that a resume has ended

	Rate     int64  `json:"rate,omitempty"`     // the records per second that a throttle has set; absent if it has ended the limit
	Replaced *Limit `json:"replaced,omitempty"` // the limit that it has replaced or ended

	// Automatic is set for the end of a pause or limit without a command.
	Automatic bool `json:"automatic,omitempty"`

	// MaybeOwn is set only in old events, for an overwrite of offsets that the sidecars had probably written themselves.
	MaybeOwn bool `json:"maybe_own,omitempty"`
}

// Move is the change that a seek, an overwrite or a discard has made in one partition.
type Move struct {
	Topic     string `json:"topic"`
	TopicID   []byte `json:"topic_id,omitempty"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"`       // the old offset; -1 if there was none
	To        int64  `json:"to"`         // the new offset; -1 after a discard
	Written   int64  `json:"written_ms"` // when it was written, in Unix milliseconds
}

func (m *Move) partition() Partition { return Partition{m.Topic, m.Partition} }

// NewMove returns the move from one offset to another.
func NewMove(from Offset, to int64, now time.Time) Move {
	m := Move{Topic: from.Topic, Partition: from.Index, From: from.Offset, To: to, Written: now.UnixMilli()}
	if from.TopicID != [16]byte{} {
		m.TopicID = from.TopicID[:]
	}
	return m
}

// Overwrite records that local commits replace upstream offsets, as many as fit into a record. It reports false if the
// group's last event has recently recorded the same.
func (e Editor) Overwrite(id string, moves []Move) bool {
	s := e.s
	moves = movesThatFit(moves)

	events := DecodeEvents(s.Lookup(EventsRecord, id))
	if len(events) > 0 {
		last := &events[len(events)-1]
		isStillShown := s.now.Sub(last.At) < OverwriteShownFor
		if isStillShown && last.hasOverwritten(moves) {
			return false
		}
	}

	s.putEvents(id, append(events, s.ownEvent(OverwriteAction, moves)))
	return true
}

// Discard records that local offsets are deleted because the upstream ones are gone, as many as fit into a record.
func (e Editor) Discard(id string, moves []Move) {
	events := DecodeEvents(e.s.Lookup(EventsRecord, id))
	e.s.putEvents(id, append(events, e.s.ownEvent(DiscardAction, movesThatFit(moves))))
}

func movesThatFit(moves []Move) []Move {
	for len(encodeJSON(moves)) > maxOverwriteBytes {
		moves = moves[:len(moves)*9/10]
	}
	return moves
}

// ownEvent returns the event for offsets that the sidecars change without a command.
func (s *State) ownEvent(action Action, moves []Move) Event {
	return Event{ID: fmt.Sprint(action, "-", s.now.UnixMilli()), Action: action, At: s.now.Truncate(time.Millisecond), Moves: moves}
}

// hasOverwritten reports whether e is an overwrite of all the offsets that the moves start from.
func (e *Event) hasOverwritten(moves []Move) bool {
	if e.Action != OverwriteAction {
		return false
	}

	overwritten := make(map[Partition]int64, len(e.Moves))
	for _, move := range e.Moves {
		overwritten[move.partition()] = move.From
	}

	for _, move := range moves {
		offset, found := overwritten[move.partition()]
		if !found || offset != move.From {
			return false
		}
	}
	return true
}

// DecodeEvents returns the events in the value of an EventsRecord, oldest first.
func DecodeEvents(value []byte) (events []Event) {
	decodeJSON(value, &events)
	return events
}

// indexOfEvent returns the position of a command's event, or -1.
func indexOfEvent(events []Event, commandID string) int {
	return slices.IndexFunc(events, func(e Event) bool { return e.ID == commandID })
}

// addEvent stores a group's events with one more for a command. That of a seek has no targets: addMoves lists its
// partitions as they are written.
func (s *State) addEvent(id string, events []Event, cmd *Command, before *Control) {
	e := Event{Author: cmd.Author, ID: cmd.ID, Action: cmd.Action, At: s.now.Truncate(time.Millisecond), Until: cmd.Until}
	if cmd.Action != SeekAction {
		e.Targets = cmd.Targets
	}
	switch cmd.Action {
	case PauseAction:
		e.PauseID = cmd.NewPauseID()
		e.Except = cmd.Except
	case ResumeAction:
		e.Ended = before.Entries.EndedBy(cmd)
	case ThrottleAction:
		e.Rate = cmd.Rate
		e.Replaced = before.Limit
	}
	s.putEvents(id, append(events, e))
}

// addMoves adds seeks that were just written to the events of their commands.
func (s *State) addMoves(id string, seeks []*Seek) {
	events := DecodeEvents(s.Lookup(EventsRecord, id))
	type movedBy struct {
		command   string
		partition Partition
	}
	isRecorded := map[movedBy]bool{}
	for _, event := range events {
		for _, move := range event.Moves {
			isRecorded[movedBy{event.ID, move.partition()}] = true
		}
	}

	for _, seek := range seeks {
		// A failover can make a seek write twice. The first move has the offset that was really replaced.
		position := indexOfEvent(events, seek.Command)
		if position < 0 || isRecorded[movedBy{seek.Command, seek.partition()}] {
			continue
		}

		event := &events[position]
		event.Moves = append(event.Moves, Move{
			Topic:     seek.Topic,
			TopicID:   seek.TopicID,
			Partition: seek.Partition,
			From:      seek.From,
			To:        seek.Offset,
			Written:   s.now.UnixMilli(),
		})
	}
	s.putEvents(id, events)
}

// putEvents stores the events without the oldest ones beyond the limits.
func (s *State) putEvents(id string, events []Event) {
	Editor{s}.Put(EventsRecord, id, encodeRecord(trimEvents(events, s.now)))
}

// trimEvents drops the oldest events while they are too old, too many or too large. It always keeps the newest. The
// last one that has moved offsets is dropped only for its age, so that it can still be undone after many pauses.
func trimEvents(events []Event, now time.Time) []Event {
	var lastWithMoves string
	for _, event := range events {
		if len(event.Moves) > 0 {
			lastWithMoves = event.ID
		}
	}

	// That one does not count, or a large seek would leave no space for the events after it.
	sizeOf := func(event Event) int {
		if event.ID == lastWithMoves {
			return 0
		}
		return len(encodeJSON(event))
	}
	size := 0
	for _, event := range events {
		size += sizeOf(event)
	}

	for i := 0; i < len(events)-1; {
		isTooOld := now.Sub(events[i].At) > keepEventsFor
		allFit := len(events) <= maxEvents && size <= maxEventsBytes

		switch {
		case !isTooOld && allFit:
			return events
		case !isTooOld && events[i].ID == lastWithMoves:
			i++
		default:
			size -= sizeOf(events[i])
			events = slices.Delete(events, i, i+1)
		}
	}
	return events
}
