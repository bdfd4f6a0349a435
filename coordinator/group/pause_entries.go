package group

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Each pause is an entry of its own. A partition is paused while any entry covers it, and an entry ends only by its own
// time limit, or by a resume that names it.

// PauseRef identifies a pause. Two may share an id, as when the undo of a resume has restored a part of one.
type PauseRef struct {
	ID    string    `json:"id"`    // the pause's id, for `groups resume --id`
	Since time.Time `json:"since"` // when it was made
}

// PauseEntry is what is left of one operator's pause.
type PauseEntry struct {
	PauseRef
	Author
	Until   time.Time `json:"until,omitzero"`   // when it ends by itself
	Targets []Target  `json:"targets"`          // what it pauses
	Except  []Target  `json:"except,omitempty"` // the parts of those that it does not pause
}

// covers reports whether t includes all that other names.
func (t *Target) covers(other Target) bool {
	rule := Pause{Topic: t.Topic, Partition: t.Partition}
	return rule.covers(other.partition())
}

func anyCovers(targets []Target, other Target) bool {
	return slices.ContainsFunc(targets, func(t Target) bool { return t.covers(other) })
}

// filter returns the targets for which keep is true, or nil.
func filter(targets []Target, keep func(Target) bool) (kept []Target) {
	for _, t := range targets {
		if keep(t) {
			kept = append(kept, t)
		}
	}
	return kept
}

// widest returns the targets that no other includes, each once.
func widest(targets []Target) (kept []Target) {
	named := setOf(targets)
	isKept := map[Partition]bool{}
	for _, t := range targets {
		p := t.partition()
		isInWider := p != wholeGroup && named.covers(parentOf(p))
		if !isInWider && !isKept[p] {
			isKept[p] = true
			kept = append(kept, Target{Topic: t.Topic, Partition: t.Partition})
		}
	}
	return kept
}

// limitedTo returns an entry like e with other targets and exceptions, without those that have no effect.
func (e PauseEntry) limitedTo(targets, except []Target) PauseEntry {
	e.Targets = filter(widest(targets), func(t Target) bool { return !anyCovers(except, t) })
	e.Except = filter(widest(except), func(t Target) bool { return anyCovers(e.Targets, t) })
	return e
}

// within returns the part of e that the targets include.
func (e PauseEntry) within(targets []Target) PauseEntry {
	own := filter(e.Targets, func(t Target) bool { return anyCovers(targets, t) })
	theirs := filter(targets, func(t Target) bool { return anyCovers(e.Targets, t) })
	return e.limitedTo(slices.Concat(own, theirs), e.Except)
}

// without returns the part of e that the targets do not include.
func (e PauseEntry) without(targets []Target) PauseEntry {
	return e.limitedTo(e.Targets, slices.Concat(e.Except, targets))
}

func (e PauseEntry) hasEnded(now time.Time) bool { return !e.Until.IsZero() && !e.Until.After(now) }

// outlasts reports whether the time limit a is later than b. The zero time means never.
func outlasts(a, b time.Time) bool { return !b.IsZero() && (a.IsZero() || a.After(b)) }

// PauseEntries are a group's pauses, oldest first. A value is never modified.
type PauseEntries []PauseEntry

// With returns the pauses after a pause or resume command.
func (all PauseEntries) With(cmd *Command, now time.Time) PauseEntries {
	if cmd.Action == PauseAction {
		return all.add(cmd.pauseEntry(now))
	}

	var left PauseEntries
	for _, e := range all {
		if cmd.names(e.PauseRef) {
			e = e.without(cmd.Targets)
		}
		if len(e.Targets) > 0 {
			left = append(left, e)
		}
	}
	return left
}

// EndedBy returns the parts of the pauses that a resume ends.
func (all PauseEntries) EndedBy(resume *Command) PauseEntries {
	isSpared := func(e PauseEntry) bool { return !resume.names(e.PauseRef) }
	return slices.DeleteFunc(all.Within(resume.Targets), isSpared)
}

// Within returns the parts of the pauses that the targets include.
func (all PauseEntries) Within(targets []Target) (parts PauseEntries) {
	for _, e := range all {
		// An entry has no targets if ACLs hide its topics.
		part := e.within(targets)
		if len(part.Targets) > 0 || anyCovers(targets, Target{Partition: AllPartitions}) {
			parts = append(parts, part)
		}
	}
	return parts
}

// add returns the pauses with one more, unless they have it. A command is repeated after a failover, and a recovery
// imports pauses that it may have kept.
func (all PauseEntries) add(added PauseEntry) PauseEntries {
	isSame := func(e PauseEntry) bool {
		// Kafka's copy may have only the start of a reason.
		hasSameAuthor := e.User == added.User && strings.HasPrefix(e.Reason, added.Reason)
		return e.ID == added.ID && hasSameAuthor && e.Until.Equal(added.Until) &&
			slices.Equal(e.Targets, added.Targets) && slices.Equal(e.Except, added.Except)
	}
	if len(added.Targets) == 0 || slices.ContainsFunc(all, isSame) {
		return all
	}
	return append(slices.Clip(all), added)
}

// splitEnded returns the pauses that are in force, and those whose time limit has passed.
func (all PauseEntries) splitEnded(now time.Time) (left, ended PauseEntries) {
	for _, e := range all {
		if e.hasEnded(now) {
			ended = append(ended, e)
		} else {
			left = append(left, e)
		}
	}
	return left, ended
}

// withoutPassedLimits returns the pauses with each that should have ended turned into one without a time limit.
func (all PauseEntries) withoutPassedLimits(now time.Time) PauseEntries {
	entries := slices.Clone(all)
	for i := range entries {
		if entries[i].hasEnded(now) {
			entries[i].Until = time.Time{}
		}
	}
	return entries
}

// pauseIDLength is how much of a command's random id a pause takes for its own.
const pauseIDLength = 8

// NewPauseID returns the id of the pause that a command makes.
func (cmd *Command) NewPauseID() string {
	return cmp.Or(cmd.PauseID, strings.ToLower(cmd.ID[:min(len(cmd.ID), pauseIDLength)]))
}

func (cmd *Command) pauseEntry(now time.Time) PauseEntry {
	e := PauseEntry{ID: cmd.NewPauseID(), Since: now.Truncate(time.Millisecond), Author: cmd.Author, Until: cmd.Until}
	return e.limitedTo(cmd.Targets, cmd.Except)
}

// names reports whether a resume applies to a pause.
func (cmd *Command) names(pause PauseRef) bool {
	isPlanned := func(ref PauseRef) bool { return ref.ID == pause.ID && ref.Since.Equal(pause.Since) }
	hasID := cmd.PauseID == "" || cmd.PauseID == pause.ID
	return hasID && (cmd.Ends == nil || slices.ContainsFunc(cmd.Ends, isPlanned))
}
