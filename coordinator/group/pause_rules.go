package group

import (
	"maps"
	"slices"
	"strconv"
	"time"
)

// The rules sum up a group's pauses (pause_entries.go): what is paused, since when, and until when. Version 0.9.0 knows
// only these. When a rule's time is up, it resumes that rule's target, but for what later rules say.

// Pause is a rule that pauses a group, a topic or a partition, or exempts one from a wider pause.
type Pause struct {
	Topic     string    `json:"topic"`             // the topic's name; empty for the whole group
	Partition int32     `json:"partition"`         // the partition's number; -1 for all
	Since     time.Time `json:"since"`             // since when the target has been paused
	Until     time.Time `json:"until,omitzero"`    // when its last pause ends by itself
	Resumed   bool      `json:"resumed,omitempty"` // the rule exempts its target from a wider rule
	// AwaitsOffset is set if the pause has ended, but the target has no offset yet. See pause_offsets.go.
	AwaitsOffset bool `json:"awaits_offset,omitempty"`
}

// target returns the group, topic or partition that the rule names.
func (r *Pause) target() Partition { return Partition{r.Topic, r.Partition} }

// covers reports whether the rule applies to everything that p names. p may itself name a topic or the whole group.
func (r *Pause) covers(p Partition) bool {
	switch {
	case r.Topic == "":
		return true
	case r.Partition == AllPartitions:
		return r.Topic == p.Topic
	default:
		return r.target() == p
	}
}

// Pauses are a group's rules. The last one that covers a partition applies. A value is never modified.
type Pauses []Pause

// Of returns the rule that pauses a partition, or nil.
func (all Pauses) Of(p Partition) *Pause {
	for i := range slices.Backward(all) {
		rule := &all[i]
		if !rule.covers(p) {
			continue
		}
		if rule.Resumed {
			return nil
		}
		return rule
	}
	return nil
}

// Has reports whether a partition is paused.
func (all Pauses) Has(p Partition) bool { return all.Of(p) != nil }

// Since returns when the first of the paused targets was paused.
func (all Pauses) Since() (first time.Time) {
	for _, rule := range all {
		if !rule.Resumed && (first.IsZero() || rule.Since.Before(first)) {
			first = rule.Since
		}
	}
	return first
}

var wholeGroup = Partition{Index: AllPartitions}

// parentOf returns a partition's topic, or for a topic the whole group.
func parentOf(p Partition) Partition {
	if p.Index == AllPartitions {
		return wholeGroup
	}
	return Partition{p.Topic, AllPartitions}
}

// targetSet is for lists of targets that may name every partition.
type targetSet map[Partition]bool

func setOf(targets []Target) targetSet {
	set := targetSet{}
	for _, t := range targets {
		set[t.partition()] = true
	}
	return set
}

func (s targetSet) covers(p Partition) bool { return s[p] || s[parentOf(p)] || s[wholeGroup] }

// Rules returns the rules for the pauses, wider ones first. What the previous rules paused keeps its time from them.
func (all PauseEntries) Rules(previous Pauses) (rules Pauses) {
	named := targetSet{}
	for _, rule := range previous {
		named[rule.target()] = true
	}
	var included, excepted []targetSet
	for i, e := range all {
		included = append(included, setOf(e.Targets))
		excepted = append(excepted, setOf(e.Except))
		maps.Copy(named, included[i])
		maps.Copy(named, excepted[i])
	}

	ruleFor := func(p Partition) Pause {
		rule := Pause{Resumed: true}
		for i, e := range all {
			if !included[i].covers(p) || excepted[i].covers(p) {
				continue
			}
			if rule.Resumed || e.Since.Before(rule.Since) {
				rule.Since = e.Since
			}
			if rule.Resumed || outlasts(e.Until, rule.Until) {
				rule.Until = e.Until
			}
			rule.Resumed = false
		}
		if earlier := previous.Of(p); !rule.Resumed && earlier != nil && earlier.Since.Before(rule.Since) {
			rule.Since = earlier.Since
		}
		return rule
	}

	// A target needs a rule only if it differs from what includes it.
	for _, p := range slices.SortedFunc(maps.Keys(named), Partition.Compare) {
		rule, wider := ruleFor(p), Pause{Resumed: true}
		if p != wholeGroup {
			wider = ruleFor(parentOf(p))
		}
		if rule.Resumed == wider.Resumed && rule.Since.Equal(wider.Since) && rule.Until.Equal(wider.Until) {
			continue
		}

		if rule.Resumed {
			rule.Since = wider.Since
		}
		rule.Topic, rule.Partition = p.Topic, p.Index
		rules = append(rules, rule)
	}
	return rules
}

// PauseEntries returns the group's pauses. If only the rules were stored, it makes entries of those, with the authors
// that the events show.
func (c *Control) PauseEntries(events []Event) (entries PauseEntries) {
	if len(c.Entries) > 0 {
		return c.Entries
	}

	rules := c.Pauses.WithoutAwaiting()
	for i, rule := range rules {
		if rule.Resumed {
			continue
		}

		// Several pauses may have become one rule, so none of their ids may end it.
		target := Target{Topic: rule.Topic, Partition: rule.Partition}
		id := substituteID(rule.Since)
		e := PauseEntry{ID: id, Since: rule.Since, Author: authorOf(rule, events), Until: rule.Until, Targets: []Target{target}}
		for _, later := range rules[i+1:] {
			if rule.covers(later.target()) && (later.Resumed || outlasts(rule.Until, later.Until)) {
				e.Except = append(e.Except, Target{Topic: later.Topic, Partition: later.Partition})
			}
		}

		if last := len(entries) - 1; last >= 0 && entries[last].isContinuedBy(e) {
			entries[last].Targets = append(entries[last].Targets, target)
		} else {
			entries = entries.add(e.limitedTo(e.Targets, e.Except))
		}
	}
	return entries
}

func substituteID(since time.Time) string { return strconv.FormatInt(max(0, since.UnixMilli()), 36) }

// HasLostID reports whether the entry was made from a rule, and so does not have the id of its command.
func (e PauseEntry) HasLostID() bool { return e.ID == substituteID(e.Since) }

// isContinuedBy reports whether the entries for two rules are parts of one pause.
func (e PauseEntry) isContinuedBy(next PauseEntry) bool {
	return e.ID == next.ID && e.Author == next.Author && e.Until.Equal(next.Until) && len(e.Except)+len(next.Except) == 0
}

// authorOf returns the author of a rule, given its group's events, oldest first. It is empty if that is unknown.
func authorOf(rule Pause, events []Event) Author {
	target := Target{Topic: rule.Topic, Partition: rule.Partition}
	for _, event := range slices.Backward(events) {
		if event.Action == PauseAction && event.Until.Equal(rule.Until) && slices.Contains(event.Targets, target) {
			return event.Author
		}
	}
	return Author{}
}
