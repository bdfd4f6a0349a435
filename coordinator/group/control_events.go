package group

import (
	"slices"
	"time"
)

// The events record lists a group's seeks, pauses and resumes. The commit history drops old commits, so this record
// preserves the exact offsets that a seek replaced.
const (
	keepEventsFor  = 30 * 24 * time.Hour // like the commit history
	maxEvents      = 100
	maxEventsBytes = 64 << 10 // the newest event and the newest seek are kept regardless
)

// Event is a command that was executed.
type Event struct {
	ID      string    `json:"id"`
	Action  Action    `json:"action"`
	At      time.Time `json:"at"`
	Until   time.Time `json:"until,omitzero"`    // of a pause
	Targets []Target  `json:"targets,omitempty"` // of a pause or resume
	Moves   []Move    `json:"moves,omitempty"`   // the offsets that a seek has written
}

// Move is the change that a seek has made in one partition.
type Move struct {
	Topic     string `json:"topic"`
	TopicID   []byte `json:"topic_id,omitempty"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"` // -1 if there was no offset
	To        int64  `json:"to"`
	Written   int64  `json:"written_ms"` // Unix milliseconds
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
