package group

import (
	"maps"
	"slices"
	"time"
)

// In a partition without an offset, only the consumer knows the position, and a pause discards that. With
// auto.offset.reset=latest, it would continue at the new end of the log. So a partition that has got no start
// (starts.go) is not resumed: when its pause ends, it awaits an offset under a rule of its own.

// StartSearchInterval is how often the sidecars look for offsets that they can give to paused partitions.
const StartSearchInterval = 2 * time.Second

// awaitingTick is how soon a control notices that a partition has got the offset that it awaits.
const awaitingTick = time.Second

// WithoutAwaiting returns the rules that operators have made.
func (all Pauses) WithoutAwaiting() Pauses {
	return slices.DeleteFunc(slices.Clone(all), func(rule Pause) bool { return rule.AwaitsOffset })
}

// awaiting returns the other rules.
func (all Pauses) awaiting() (rules Pauses) {
	for _, rule := range all {
		if rule.AwaitsOffset {
			rules = append(rules, rule)
		}
	}
	return rules
}

// consumedTopics returns the partition count of each topic that the members read. If the group has none at present, it
// goes by those from which a pause has taken partitions.
func (c *control) consumedTopics(s *State) map[string]int32 {
	topics := slices.Collect(c.group.machine().subscription())
	hasSubscribers := c.group.machine().info().members > 0 && len(topics) > 0
	if !hasSubscribers {
		topics = slices.Collect(maps.Keys(c.Uncommitted))
		if c.KeepsOut {
			for topic := range c.group.allTopics() {
				topics = append(topics, topic.name())
			}
		}
	}

	counts := map[string]int32{}
	for _, topic := range slices.DeleteFunc(topics, c.isChangelog) {
		_, count, isCertain := s.catalog.Watch(topic)
		if !isCertain {
			count = max(count, c.Uncommitted[topic])
		}
		counts[topic] = count
	}

	// A classic group's leader may know of partitions that the sidecars do not.
	if g, isClassic := c.group.machine().(*classicGroup); isClassic && hasSubscribers {
		for _, m := range g.members {
			for _, t := range Assignment(m.assignment) {
				if count, isConsumed := counts[t.Topic]; isConsumed {
					counts[t.Topic] = max(count, min(slices.Max(t.Partitions), maxAssignedIndex)+1)
				}
			}
		}
	}
	return counts
}

// maxAssignedIndex limits the work that a leader can cause by assigning a partition that does not exist.
const maxAssignedIndex = 1 << 14

// withoutOffset returns the consumed partitions that the rules pause, and in which the group has no offset.
func (c *control) withoutOffset(s *State, rules Pauses, counts map[string]int32) (partitions []Partition) {
	for _, topic := range slices.Sorted(maps.Keys(counts)) {
		id, _, _ := s.catalog.Watch(topic)
		current := s.incarnation(topic, id)

		for index := range counts[topic] {
			stored, ok := decodeOffset(s.Record(appendOffsetKey(nil, c.group.id, topic, index)))
			hasOffset := ok && stored.offset >= 0 && !current.replaces(&stored, index)
			if p := (Partition{topic, index}); !hasOffset && rules.Has(p) {
				partitions = append(partitions, p)
			}
		}
	}
	return partitions
}

// withAwaiting returns a planned Control with a rule for each partition that it would resume without an offset. It
// reports false if those do not fit into the record.
func (c *control) withAwaiting(s *State, planned Control) (Control, bool) {
	rules := planned.Pauses.WithoutAwaiting()
	planned.Pauses = slices.Clone(rules)
	counts := c.consumedTopics(s)

	awaiting := map[string]Pauses{}
	for _, p := range c.withoutOffset(s, c.Pauses, counts) {
		if !rules.Has(p) {
			rule := Pause{Topic: p.Topic, Partition: p.Index, Since: c.Pauses.Of(p).Since, AwaitsOffset: true}
			awaiting[p.Topic] = append(awaiting[p.Topic], rule)
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(awaiting)) {
		inTopic := awaiting[topic]
		if isWholeTopic := len(inTopic) == int(counts[topic]); isWholeTopic {
			inTopic = inTopic[:1]
			inTopic[0].Partition = AllPartitions
		}
		planned.Pauses = append(planned.Pauses, inTopic...)
	}

	planned.Uncommitted = map[string]int32{}
	for _, p := range c.withoutOffset(s, planned.Pauses, counts) {
		planned.Uncommitted[p.Topic] = counts[p.Topic]
	}
	if len(encodeJSON(planned.Uncommitted)) > maxPauseBytes {
		planned.Uncommitted = nil
	}

	planned.KeepsOut = c.KeepsOut && len(planned.Pauses) > 0
	return planned, len(awaiting) == 0 || len(encodeJSON(planned.Pauses)) <= maxPauseBytes
}

// Unstarted is a paused partition without an offset.
type Unstarted struct {
	Partition
	PausedAt time.Time
}

// UnstartedPartitions returns, by group, the paused partitions for which [Editor.StartPaused] should get an offset.
func (s *State) UnstartedPartitions() map[string][]Unstarted {
	groups := map[string][]Unstarted{}
	for id, c := range s.controls {
		if len(c.Pauses) == 0 {
			continue
		}

		// In a group without members, a new offset looks like the commit of an assign() consumer, and would keep
		// operators from seeking during the pause.
		hasMembers := c.group.machine().info().members > 0
		for _, p := range c.withoutOffset(s, c.Pauses, c.consumedTopics(s)) {
			// A backfill worker's rules have no time, and never end.
			if rule := c.Pauses.Of(p); !rule.Since.IsZero() && (hasMembers || rule.AwaitsOffset) {
				groups[id] = append(groups[id], Unstarted{p, rule.Since})
			}
		}
	}
	return groups
}

// StartPaused stores offsets in those of the partitions that are still paused and have none, and resumes those that
// only await one.
func (e Editor) StartPaused(id string, starts []Target, topics Topics) {
	c := e.s.controls[id]
	if c == nil {
		return
	}

	for _, start := range starts {
		if c.pauses(start.partition()) {
			e.StartAt(id, start.partition(), start.Offset, topics)
		}
	}
	c.endPauses(e.s)
	c.advance(e.s)
}
