package group

import (
	"maps"
	"slices"
	"time"
)

// A group keeps the topics that it subscribes to in records of its own. So the next active sidecar has the same ones, and assigns them,
// also while the upstream is down.

// Catalog has the upstream's topics for groups whose partitions are assigned here. No call waits: each gives what is known, and has
// it kept up to date for a while.
type Catalog interface {
	// Watch gives a topic's id and its number of partitions, 0 if none is known. Certain: the upstream has said so a moment ago.
	Watch(name string) (id [16]byte, partitions int32, certain bool)
	// Matching gives the topics whose whole name matches a pattern, sorted.
	Matching(pattern string) (names []string, certain bool)
	// Racks gives the racks of each partition's replicas; nil: they are not known. Callers must not change it.
	Racks(name string) [][]string
	// TopicName gives the name of a topic id.
	TopicName(id [16]byte) (name string, known bool)
}

// noCatalog knows nothing.
type noCatalog struct{}

func (noCatalog) Watch(string) (id [16]byte, partitions int32, certain bool) { return }
func (noCatalog) Matching(string) ([]string, bool)                           { return nil, false }
func (noCatalog) Racks(string) [][]string                                    { return nil }
func (noCatalog) TopicName([16]byte) (string, bool)                          { return "", false }

// Consult gives the State its Catalog.
func (s *State) Consult(c Catalog) { s.catalog = c }

const (
	topicPollInterval     = time.Second            // a group with members compares its topics with the Catalog's
	fastTopicPollInterval = 100 * time.Millisecond // at first, and while a new pattern has no answer
	fastTopicPollWindow   = 3 * time.Second
	pollDelayPerTopic     = 200 * time.Microsecond // a group with very many looks more seldom

	maxGroupTopics = 1 << 15 // that a group names, and that it gets by patterns
	maxPatterns    = 256     // different ones in a group
)

// consumerSubscription is what members subscribe to. Equal ones are shared.
type consumerSubscription struct {
	key         string   // its encoding
	names       []string // sorted
	pattern     string
	patternHash uint64 // of the pattern, in the topics that match it
	members     int
}

var noSubscription = newSubscription(nil, "")

func newSubscription(names []string, pattern string) *consumerSubscription {
	sub := &consumerSubscription{names: slices.Compact(slices.Sorted(slices.Values(names))), pattern: pattern, patternHash: hashPattern(pattern)}
	sub.key = string(sub.encode())
	return sub
}

// has says whether the subscription includes a topic; nil is none.
func (sub *consumerSubscription) has(t *groupTopic) bool {
	if t == nil {
		return false
	}
	_, named := slices.BinarySearch(sub.names, t.name)
	return named || sub.pattern != "" && slices.Contains(t.patternHashes, sub.patternHash)
}

// groupTopic is an existing topic that members subscribe to.
type groupTopic struct {
	name          string
	id            [16]byte
	partitions    int32
	patternHashes []uint64 // of the group's patterns that match it, sorted
}

// groupTopics are the topics of a group.
type groupTopics struct {
	byName   map[string]*groupTopic
	byID     map[[16]byte]*groupTopic
	named    map[string]int // by how many different subscriptions, like the next
	patterns map[string]int

	resubscribed  bool      // names or patterns have come or gone since the last look
	unresolved    bool      // some pattern had no answer at the last look
	fastPollUntil time.Time // and may be new
	matches       patternMatches
	pollTimer     timer
}

func newGroupTopics() groupTopics {
	return groupTopics{byName: map[string]*groupTopic{}, byID: map[[16]byte]*groupTopic{}, named: map[string]int{}, patterns: map[string]int{}}
}

// nameOf gives a topic's name. A member may still have to give up partitions of one that the group no longer subscribes to.
func (all *groupTopics) nameOf(catalog Catalog, id [16]byte) (name string, known bool) {
	if t := all.byID[id]; t != nil {
		return t.name, true
	}
	return catalog.TopicName(id)
}

// set stores a topic; nil removes it.
func (all *groupTopics) set(name string, t *groupTopic) {
	if old := all.byName[name]; old != nil && all.byID[old.id] == old {
		delete(all.byID, old.id)
	}
	if delete(all.byName, name); t != nil {
		all.byName[name], all.byID[t.id] = t, t
	}
}

// refSubscription notes a member more (1) or less (-1) with a subscription, and gives the shared copy.
func (n *consumerGroup) refSubscription(sub *consumerSubscription, more int) *consumerSubscription {
	shared, known := n.subscriptions[sub.key]
	if !known {
		shared = &consumerSubscription{key: sub.key, names: sub.names, pattern: sub.pattern, patternHash: sub.patternHash}
		n.subscriptions[sub.key] = shared
	}
	if shared.members += more; shared.members == 0 {
		delete(n.subscriptions, sub.key)
	} else if known {
		return shared
	}
	all := &n.topics
	for _, name := range shared.names {
		all.resubscribed = addCount(all.named, name, more) || all.resubscribed
	}
	if shared.pattern != "" {
		all.resubscribed = addCount(all.patterns, shared.pattern, more) || all.resubscribed
	}
	return shared
}

// checkLimits checks a subscription's pattern, and the limits of the group's topics.
func (all *groupTopics) checkLimits(sub *consumerSubscription) *rejection {
	if sub.pattern != "" && all.patterns[sub.pattern] == 0 {
		if rej := checkPattern(sub.pattern); rej != nil {
			return rej
		}
		if len(all.patterns) >= maxPatterns {
			return rejectf(errMaxSize, "the group would have more than %d different patterns", maxPatterns).
				withHint("divide its members among several groups")
		}
	}
	names := len(all.named)
	for _, name := range sub.names {
		if all.named[name] == 0 {
			names++
		}
	}
	if names > maxGroupTopics {
		return rejectf(errMaxSize, "the group would name more than %d topics", maxGroupTopics).
			withHint("divide them among several groups")
	}
	return nil
}

// topicPoll is a group's next look at its topics.
type topicPoll struct{ *consumerGroup }

func (d topicPoll) expire(s *State) {
	all := &d.topics
	d.refreshTopics(s, true, false)
	next := max(topicPollInterval, time.Duration(len(all.named)+len(all.byName))*pollDelayPerTopic)
	if all.unresolved && s.now.Before(all.fastPollUntil) {
		next = fastTopicPollInterval
	}
	s.timers.arm(&all.pollTimer, s.now, next)
}

// refreshTopics takes over what has changed at the upstream or in the subscriptions, and moves the epoch for it unless that has just moved.
// As in Kafka, a pattern is not resolved by the request that brings it.
func (n *consumerGroup) refreshTopics(s *State, resolve, advanced bool) {
	hadExcess := n.topics.matches.truncated
	changes := n.topics.changes(s.catalog, resolve)
	if n.topics.matches.truncated && !hadExcess {
		n.reportExcessTopics(s)
	}
	if !resolve && n.topics.unresolved {
		n.topics.fastPollUntil = s.now.Add(fastTopicPollWindow)
		s.timers.arm(&n.topics.pollTimer, s.now, fastTopicPollInterval)
	}
	if len(changes) == 0 {
		return
	}
	if !advanced {
		if n.rebalance != nil || len(n.causes) == 0 { // else these are the topics of a member's new pattern
			n.addCause(s, TopicsChanged, nil, 0, nil)
		}
		n.bumpEpoch(s)
	}
	n.putTopics(s, changes)
}

// dropUnusedTopics follows the departure of members, for which the epoch has moved.
func (n *consumerGroup) dropUnusedTopics(s *State) {
	if n.topics.resubscribed {
		n.putTopics(s, n.topics.changes(noCatalog{}, false))
	}
}

func (n *consumerGroup) putTopics(s *State, changes map[string]*groupTopic) {
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		n.topics.set(name, changes[name])
		s.putIfChanged(n.group, keyTopic, name, changes[name].encode())
	}
}

// changes gives the topics that are new or differ, and nil for those that have gone. Without a certain answer a topic stays as it is.
func (all *groupTopics) changes(catalog Catalog, resolve bool) (changes map[string]*groupTopic) {
	all.resubscribed = false
	marks := all.matchPatterns(catalog, resolve)
	change := func(name string, t *groupTopic) {
		if changes == nil {
			changes = map[string]*groupTopic{}
		}
		changes[name] = t
	}
	check := func(name string) {
		old := all.byName[name]
		id, partitions, certain := catalog.Watch(name)
		if old != nil && (!certain || id == old.id && partitions < old.partitions) { // a broker may lag: topics do not shrink
			id, partitions = old.id, old.partitions
		}
		switch exists := partitions > 0 && id != [16]byte{}; {
		case !exists && old != nil:
			change(name, nil)
		case exists && (old == nil || old.id != id || old.partitions != partitions || !slices.Equal(old.patternHashes, marks[name])):
			change(name, &groupTopic{name, id, partitions, marks[name]})
		}
	}
	for name := range all.named {
		if name != "" && len(name) <= maxTopicNameLength {
			check(name)
		}
	}
	for name := range marks {
		if all.named[name] == 0 {
			check(name)
		}
	}
	for name := range all.byName {
		if all.named[name] == 0 && marks[name] == nil {
			change(name, nil)
		}
	}
	return changes
}
