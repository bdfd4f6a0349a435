package group

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// Pause is a rule that pauses a group, a topic or a partition, or exempts one from a wider pause.
type Pause struct {
	Topic     string    `json:"topic"`     // "" for all
	Partition int32     `json:"partition"` // or AllPartitions
	Since     time.Time `json:"since"`
	Until     time.Time `json:"until,omitzero"`
	Resumed   bool      `json:"resumed,omitempty"` // the rule exempts its target from an older, wider pause
}

// covers reports whether the rule applies to everything that p names. p may itself name a topic or the whole group.
func (r *Pause) covers(p Partition) bool {
	return r.Topic == "" || r.Topic == p.Topic && (r.Partition == AllPartitions || r.Partition == p.Index)
}

// Pauses are a group's rules, oldest first. The newest one that covers a partition applies. A value is never modified.
type Pauses []Pause

// Of returns the rule that pauses a partition, or nil.
func (all Pauses) Of(p Partition) *Pause {
	for i := range slices.Backward(all) {
		if r := &all[i]; r.covers(p) && r.Resumed {
			return nil
		} else if r.covers(p) {
			return r
		}
	}
	return nil
}

// Has reports whether a partition is paused.
func (all Pauses) Has(p Partition) bool { return all.Of(p) != nil }

// with returns the rules after a pause or resume command.
func (all Pauses) with(cmd *Command, now time.Time) Pauses {
	all = slices.Clone(all)
	for _, t := range cmd.Targets {
		all = all.add(Pause{t.Topic, t.Partition, now, cmd.Until, cmd.Action == ResumeAction})
	}
	return all
}

// add appends a rule in place of those that it covers. It omits an exemption that has no effect.
func (all Pauses) add(r Pause) Pauses {
	all = slices.DeleteFunc(all, func(old Pause) bool { return r.covers(Partition{old.Topic, old.Partition}) })
	if r.Resumed {
		if r.Until = (time.Time{}); !all.Has(Partition{r.Topic, r.Partition}) {
			return all
		}
	}
	return append(all, r)
}

// expire returns the rules with each pause that has ended turned into a resume, and whether there was one.
func (all Pauses) expire(now time.Time) (left Pauses, ended bool) {
	isOver := func(r Pause) bool { return !r.Until.IsZero() && !r.Until.After(now) }
	if !slices.ContainsFunc(all, isOver) {
		return all, false
	}
	for _, r := range all {
		r.Resumed = r.Resumed || isOver(r)
		left = left.add(r)
	}
	return left, true
}

// ExportPauses returns a group's pauses as JSON, or "" if it has none.
func (s *State) ExportPauses(id string) string {
	c := s.controls[id]
	if c == nil || len(c.Pauses) == 0 {
		return ""
	}
	text, _ := json.Marshal(Control{Pauses: c.Pauses, Streams: c.Streams}) // see encodeJSON
	return string(text)
}

// union returns rules that pause whatever either all or other pauses.
func (all Pauses) union(other Pauses) (both Pauses) {
	rules := slices.Concat(all, other)
	slices.SortStableFunc(rules, func(a, b Pause) int { // wider rules first
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	for _, r := range rules {
		target := Partition{r.Topic, r.Partition}
		if pause := cmp.Or(other.Of(target), all.Of(target)); pause != nil {
			r = Pause{Topic: r.Topic, Partition: r.Partition, Since: pause.Since, Until: pause.Until}
		}
		both = both.add(r)
	}
	return both
}

// ImportPauses adds a result of ExportPauses to the pauses of a group, which it creates if necessary. It reports
// whether there was anything to add.
func (e Editor) ImportPauses(id, exported string) bool {
	var saved Control
	s := e.s
	if exported == s.ExportPauses(id) || json.Unmarshal([]byte(exported), &saved) != nil {
		return false
	}
	pauses, _ := saved.Pauses.expire(s.now)
	if len(pauses) == 0 {
		return false
	}
	c := s.controls[id]
	if c == nil {
		c = &control{group: s.addGroup(id)}
	} else {
		pauses = c.Pauses.union(pauses)
	}
	c.Pauses, c.Streams, c.Reassign = pauses, c.Streams || saved.Streams, true
	if s.findAndLoad(id) == nil {
		s.putGroupRecord(c.group, keyGroup, encodeEmptyGroup(s.now.UnixMilli()))
		s.loadClassic(c.group)
	}
	c.start(s)
	if isStreams(c.group.machine()) {
		e.RemoveMembers(id, "a pause removes the members of a Kafka Streams group")
	}
	c.markChanged(s)
	c.advance(s)
	return true
}

// filterAssignments removes the withheld partitions from the assignments that a classic group's leader has sent. It
// keeps their version and user data. c may be nil.
func (c *control) filterAssignments(s *State, g *classicGroup) {
	if c == nil {
		return
	}
	c.reassigned(s)
	if g.protocolTypeName() != consumerType || isStreams(g) {
		return
	}
	for _, m := range g.members {
		a, ok := quirks.DecodeAssignment(m.assignment)
		if !ok {
			continue
		}
		kept, removed := a.Topics[:0], 0
		for _, t := range a.Topics {
			n, withheld := len(t.Partitions), func(p int32) bool { return c.withholds(Partition{t.Topic, p}) }
			t.Partitions = slices.DeleteFunc(t.Partitions, withheld)
			if removed += n - len(t.Partitions); len(t.Partitions) > 0 {
				kept = append(kept, t)
			}
		}
		if a.Topics = kept; removed > 0 {
			m.assignment = a.AppendTo(nil)
		}
	}
}

// keepsPaused reports whether a cooperative member's last join lists a paused partition as owned. Such a member keeps
// reading until it has seen its new assignment, and then joins again without the partition. Eager members never do.
func (c *control) keepsPaused(member string) bool {
	g, classic := c.group.machine().(*classicGroup)
	return classic && IsCooperative(g.protocolName()) && reportsOwned(g.byID[member].protocols, c.Pauses.Has)
}

// IsCooperative reports whether a classic assignor is cooperative, going by its name. With a custom one whose name lacks
// "cooperative", a pause may be reported as complete just before the members have revoked the partitions.
func IsCooperative(assignor string) bool { return strings.Contains(assignor, "cooperative") }

// filterTarget returns a KIP-848 member's target without the withheld partitions. c may be nil.
func (c *control) filterTarget(g *consumerGroup, target []partitionID) []partitionID {
	if c == nil {
		return target
	}
	return slices.DeleteFunc(slices.Clone(target), func(p partitionID) bool { return c.withholds(g.named(p)) })
}

// named returns a partition by topic name. The name is empty if the topic is gone.
func (g *consumerGroup) named(p partitionID) Partition {
	name, _ := g.topicName(p.topic)
	return Partition{name, p.index}
}

// refusesJoin reports whether a join must be refused. Kafka Streams exits if its assignment is filtered, so its members
// are kept out while the group has any pause. c may be nil.
func (c *control) refusesJoin(j *joinRequest) bool {
	return c != nil && len(c.Pauses) > 0 &&
		slices.ContainsFunc(j.protocols, func(p protocol) bool { return p.name == quirks.StreamsAssignor })
}
