package group

import (
	"cmp"
	"slices"
	"time"
)

// Pause is a rule that pauses a group, a topic or a partition, or exempts one from a wider pause.
type Pause struct {
	Topic     string    `json:"topic"`             // the topic's name; empty for the whole group
	Partition int32     `json:"partition"`         // the partition's number; -1 for all
	Since     time.Time `json:"since"`             // when the rule was made
	Until     time.Time `json:"until,omitzero"`    // when it ends by itself
	Resumed   bool      `json:"resumed,omitempty"` // the rule exempts its target from an older, wider pause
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

// hasEnded reports whether the rule has a time limit that has passed.
func (r *Pause) hasEnded(now time.Time) bool { return !r.Until.IsZero() && !r.Until.After(now) }

// Pauses are a group's rules, oldest first. The newest one that covers a partition applies. A value is never modified.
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

// With returns the rules after a pause or resume command.
func (all Pauses) With(cmd *Command, now time.Time) Pauses {
	rules := slices.Clone(all)
	for _, target := range cmd.Targets {
		rule := Pause{
			Topic:     target.Topic,
			Partition: target.Partition,
			Since:     now,
			Until:     cmd.Until,
			Resumed:   cmd.Action == ResumeAction,
		}
		outlasting := rules.outlasting(rule)
		rules = append(rules.add(rule), outlasting...)
	}
	return rules
}

// outlasting returns the rules that have to follow a new one, so that its time limit does not end a narrower pause.
func (all Pauses) outlasting(wide Pause) (kept Pauses) {
	if wide.Resumed || wide.Until.IsZero() {
		return nil
	}

	for _, rule := range all {
		isNarrower := wide.covers(rule.target()) && rule.target() != wide.target()
		endsLater := !rule.Resumed && (rule.Until.IsZero() || rule.Until.After(wide.Until))
		switch {
		case isNarrower && endsLater:
			kept = append(kept, rule)
		case isNarrower && kept.Has(rule.target()):
			// It was an exception to a rule that is kept, and is one again when the new rule ends.
			kept = append(kept, Pause{Topic: rule.Topic, Partition: rule.Partition, Since: wide.Since, Until: wide.Until})
		}
	}
	return kept
}

// add appends a rule in place of those that it covers. It overwrites the receiver, so it is only for building a new
// value.
func (all Pauses) add(rule Pause) Pauses {
	rules := slices.DeleteFunc(all, func(older Pause) bool { return rule.covers(older.target()) })
	if !rule.Resumed {
		return append(rules, rule)
	}

	// An exemption is needed only from a wider pause. It has no end of its own, and disappears with that pause.
	if !rules.Has(rule.target()) {
		return rules
	}
	rule.Until = time.Time{}
	return append(rules, rule)
}

// anyHasEnded reports whether withoutEnded would change the rules.
func (all Pauses) anyHasEnded(now time.Time) bool {
	return slices.ContainsFunc(all, func(rule Pause) bool { return rule.hasEnded(now) })
}

// withoutEnded returns the rules with each pause that has ended turned into a resume. Merely deleting it would leave
// its target under an older, wider pause.
func (all Pauses) withoutEnded(now time.Time) Pauses {
	if !all.anyHasEnded(now) {
		return all
	}

	var rules Pauses
	for _, rule := range all {
		if rule.hasEnded(now) {
			rule.Resumed = true
		}
		rules = rules.add(rule)
	}
	return rules
}

// withoutPassedLimits returns the rules with each pause that should have ended turned into one without a time limit.
func (all Pauses) withoutPassedLimits(now time.Time) Pauses {
	rules := slices.Clone(all)
	for i := range rules {
		if rules[i].hasEnded(now) {
			rules[i].Until = time.Time{}
		}
	}
	return rules
}

// union returns rules that pause whatever either all or other pauses. Where both do, the times are those of other.
func (all Pauses) union(other Pauses) Pauses {
	// This order puts wider rules first, so that adding one never drops a narrower one.
	candidates := slices.Concat(all, other)
	slices.SortStableFunc(candidates, func(a, b Pause) int { return a.target().Compare(b.target()) })

	var rules Pauses
	for _, rule := range candidates {
		// An exemption survives only if neither side pauses its target.
		if pause := cmp.Or(other.Of(rule.target()), all.Of(rule.target())); pause != nil {
			rule = Pause{Topic: rule.Topic, Partition: rule.Partition, Since: pause.Since, Until: pause.Until}
		}
		rules = rules.add(rule)
	}
	return rules
}
