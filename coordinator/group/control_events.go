package group

import (
	"fmt"
	"slices"
	"time"
)

// The events record lists a group's seeks, pauses, resumes and overwrites. The commit history drops old commits, so this
// record preserves the exact offsets that a seek or an overwrite replaced.
const (
	keepEventsFor  = 30 * 24 * time.Hour // like the commit history
	maxEvents      = 100
	maxEventsBytes = 64 << 10 // the newest event and the newest seek are kept regardless

	maxOverwriteBytes = maxRecordBytes - 2*maxEventsBytes // about 6,000 partitions

	// OverwriteShownFor is how long an overwrite is reported. The same one is not recorded again during that time.
	OverwriteShownFor = 24 * time.Hour
)

// Event is a command that was executed, or an overwrite.
type Event struct {
	ID      string    `json:"id"`
	Action  Action    `json:"action"`
	At      time.Time `json:"at"`
	Until   time.Time `json:"until,omitzero"`    // of a pause
	Targets []Target  `json:"targets,omitempty"` // of a pause or resume
	Moves   []Move    `json:"moves,omitempty"`   // the offsets that a seek or an overwrite has written

	// MaybeOwn is set only by 0.3.0, for an overwrite of offsets that it had probably written itself.
	MaybeOwn bool `json:"maybe_own,omitempty"`
}

// Move is the change that a seek or an overwrite has made in one partition.
type Move struct {
	Topic     string `json:"topic"`
	TopicID   []byte `json:"topic_id,omitempty"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"` // -1 if there was no offset
	To        int64  `json:"to"`
	Written   int64  `json:"written_ms"` // Unix milliseconds
}

// NewMove returns the move from an upstream offset to another offset.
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
	for size := len(encodeJSON(moves)); size > maxOverwriteBytes; size = len(encodeJSON(moves)) {
		moves = moves[:len(moves)*9/10]
	}
	s, events := e.s, DecodeEvents(e.s.Lookup(EventsRecord, id))
	if n := len(events); n > 0 && events[n-1].hasOverwritten(moves) && s.now.Sub(events[n-1].At) < OverwriteShownFor {
		return false
	}
	at := s.now.Truncate(time.Millisecond)
	s.putEvents(id, append(events, Event{
		ID: fmt.Sprint(OverwriteAction, "-", at.UnixMilli()), Action: OverwriteAction, At: at, Moves: moves,
	}))
	return true
}

// hasOverwritten reports whether e is an overwrite of all the offsets that the moves start from.
func (e *Event) hasOverwritten(moves []Move) bool {
	from := make(map[Partition]int64, len(e.Moves))
	for _, m := range e.Moves {
		from[Partition{m.Topic, m.Partition}] = m.From
	}
	return e.Action == OverwriteAction && !slices.ContainsFunc(moves, func(m Move) bool {
		offset, ok := from[Partition{m.Topic, m.Partition}]
		return !ok || offset != m.From
	})
}

// DecodeEvents returns the events in the value of an EventsRecord, oldest first.
func DecodeEvents(value []byte) (events []Event) {
	decodeJSON(value, &events)
	return events
}

func (s *State) addEvent(id string, events []Event, cmd *Command) {
	e := Event{ID: cmd.ID, Action: cmd.Action, At: s.now.Truncate(time.Millisecond), Until: cmd.Until}
	if cmd.Action != SeekAction {
		e.Targets = cmd.Targets
	}
	s.putEvents(id, append(events, e))
}

// addMoves adds seeks that were just written to the events of their commands.
func (s *State) addMoves(id string, seeks []*Seek) {
	events := DecodeEvents(s.Lookup(EventsRecord, id))
	for _, seek := range seeks {
		i := slices.IndexFunc(events, func(e Event) bool { return e.ID == seek.Command })
		listed := func(m Move) bool { return m.Topic == seek.Topic && m.Partition == seek.Partition }
		if i >= 0 && !slices.ContainsFunc(events[i].Moves, listed) {
			move := Move{seek.Topic, seek.TopicID, seek.Partition, seek.From, seek.Offset, s.now.UnixMilli()}
			events[i].Moves = append(events[i].Moves, move)
		}
	}
	s.putEvents(id, events)
}

// putEvents stores the events without the oldest ones beyond the limits.
func (s *State) putEvents(id string, events []Event) {
	var lastSeek string
	for _, e := range events {
		if len(e.Moves) > 0 {
			lastSeek = e.ID
		}
	}
	for i := 0; i < len(events)-1; {
		tooMany := len(events) > maxEvents || len(encodeJSON(events)) > maxEventsBytes
		if s.now.Sub(events[i].At) > keepEventsFor || tooMany && events[i].ID != lastSeek {
			events = slices.Delete(events, i, i+1)
		} else if i++; !tooMany {
			break
		}
	}
	Editor{s}.Put(EventsRecord, id, encodeJSON(events))
}
