package group

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// An event says who changed a group, and why. Seeks, pauses and resumes get theirs when they are executed. Other changes
// are made with other requests, and the CLI reports them afterward.

const (
	// MaxAuthorBytes limits a user's name, and a reason.
	MaxAuthorBytes = 200

	// keepOrphanedEventsFor is how long a group that does not exist keeps its events: as long as its commit history.
	keepOrphanedEventsFor = 24 * time.Hour
	// maxGroupsWithEvents is the number from which groups that do not exist get no events. Anyone can invent their names.
	maxGroupsWithEvents = 10_000
)

// Author is who made a change, how and why. All of it is what the client has declared.
type Author struct {
	User   string `json:"user,omitempty"`   // who made the change
	Reason string `json:"reason,omitempty"` // their --reason
	// Command is undo, import, clone or backfill, if that subcommand has made a seek or a reset.
	Command string `json:"command,omitempty"`
}

// Attribution returns text such as " by ann: bad release" to end a phrase with, or "". It is not escaped.
func (a Author) Attribution() (text string) {
	if a.User != "" {
		text = " by " + a.User
	}
	if a.Reason != "" {
		text += ": " + a.Reason
	}
	return text
}

func (a Author) isValid() bool {
	return len(a.User) <= MaxAuthorBytes && len(a.Reason) <= MaxAuthorBytes && len(a.Command) <= MaxAuthorBytes
}

// IsRecordOnly reports whether a command with this action only records a change that has been made.
func (a Action) IsRecordOnly() bool {
	return a == ResetAction || a == DeleteAction || a == AdoptAction || a == HandoverAction
}

// recordChange adds the event of a command whose action IsRecordOnly. The group need not exist.
func (s *State) recordChange(id string, cmd *Command, dryRun bool) error {
	if cmd.isMalformed(0) || len(id) > maxStringBytes || len(encodeJSON(cmd)) > maxPauseBytes {
		return malformedCommand
	}

	events := DecodeEvents(s.Lookup(EventsRecord, id))
	isKnown := len(events) > 0 || s.Info(id).Exists
	if !isKnown && len(s.table(EventsRecord)) >= maxGroupsWithEvents {
		return &Problem{Cause: "too many groups have events", Hint: "those of deleted groups expire after a day"}
	}

	if !dryRun && indexOfEvent(events, cmd.ID) < 0 {
		s.addEvent(id, events, cmd, &Control{})
	}
	return nil
}

// addAutomaticResume records the end of the pauses whose time is up.
func (s *State) addAutomaticResume(id string, ended PauseEntries) {
	event := Event{Action: ResumeAction, At: s.now.Truncate(time.Millisecond), Automatic: true, Ended: ended}
	for _, e := range ended {
		event.ID = fmt.Sprint(ResumeAction, "-", e.Until.UnixMilli())
		event.Targets = append(event.Targets, e.Targets...)
	}
	event.Targets = widest(event.Targets)

	// A failover can keep the event, and lose the end of the pause.
	events := DecodeEvents(s.Lookup(EventsRecord, id))
	if indexOfEvent(events, event.ID) < 0 {
		s.putEvents(id, append(events, event))
	}
}

// forgetMoves keeps only the targets of a deleted group's seeks and overwrites. Their moves would count as commits of a
// later group with the same name.
func (s *State) forgetMoves(id string) {
	events := DecodeEvents(s.Lookup(EventsRecord, id))
	if !slices.ContainsFunc(events, func(e Event) bool { return len(e.Moves) > 0 }) {
		return
	}

	for i := range events {
		event := &events[i]
		for _, move := range event.Moves {
			event.Targets = append(event.Targets, Target{Topic: move.Topic, Partition: move.Partition, Offset: move.To})
		}
		event.Moves = nil
	}
	s.putEvents(id, events)
}

// expireOrphanedEvents deletes the events of groups that do not exist, once the newest is old.
func (s *State) expireOrphanedEvents() {
	for _, id := range slices.Sorted(maps.Keys(s.table(EventsRecord))) {
		if s.Info(id).Exists || len(s.effects.Records) >= maxSweepRecords {
			continue
		}
		events := DecodeEvents(s.Lookup(EventsRecord, id))
		if len(events) == 0 || s.now.Sub(events[len(events)-1].At) >= keepOrphanedEventsFor {
			Editor{s}.Put(EventsRecord, id, nil)
		}
	}
}
