package group

import (
	"maps"
	"slices"
	"time"
)

// A consumer group stores the metadata of its subscribed topics in its own records. After a failover, the next active
// sidecar can therefore assign the same topics even if the upstream cluster is down.

// Catalog provides upstream topic metadata for server-side assignment. No method blocks: each returns cached data, and
// causes that data to be kept up to date for a while.
type Catalog interface {
	// Watch returns a topic's id and partition count, which is 0 if the topic is unknown. certain is true if the
	// upstream cluster confirmed the result recently.
	Watch(name string) (id [16]byte, partitions int32, certain bool)
	// Matching returns the sorted names of the topics that match a pattern in full.
	Matching(pattern string) (names []string, certain bool)
	// Racks returns the racks of each partition's replicas, or nil if they are unknown. The caller must not modify the
	// result.
	Racks(name string) [][]string
	// TopicName returns the name of the topic with this id.
	TopicName(id [16]byte) (name string, known bool)
}

// noCatalog is an empty Catalog.
type noCatalog struct{}

func (noCatalog) Watch(string) (id [16]byte, partitions int32, certain bool) { return }
func (noCatalog) Matching(string) ([]string, bool)                           { return nil, false }
func (noCatalog) Racks(string) [][]string                                    { return nil }
func (noCatalog) TopicName([16]byte) (string, bool)                          { return "", false }

const (
	topicPollInterval     = time.Second            // how often a non-empty group polls the Catalog
	fastTopicPollInterval = 100 * time.Millisecond // after loading, and while a new pattern is unresolved
	fastTopicPollWindow   = 3 * time.Second
	pollDelayPerTopic     = 200 * time.Microsecond // groups with very many topics poll less often

	maxGroupTopics = 1 << 15 // per group; applies separately to named and to matched topics
	maxPatterns    = 256     // distinct patterns per group
)

// consumerSubscription is a set of topic names and an optional pattern. Members with equal subscriptions share one
// value.
type consumerSubscription struct {
	key         string   // the encoded subscription
	names       []string // sorted
	pattern     string
	patternHash uint64 // see groupTopic.patternHashes
	members     int
}

var noSubscription = newSubscription(nil, "")

func newSubscription(names []string, pattern string) *consumerSubscription {
	sub := &consumerSubscription{
		names:       slices.Compact(slices.Sorted(slices.Values(names))),
		pattern:     pattern,
		patternHash: hashPattern(pattern),
	}
	sub.key = string(sub.encode())
	return sub
}

// has reports whether the subscription includes the topic. It returns false if t is nil.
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
	patternHashes []uint64 // hashes of the group's patterns that match it, sorted
}

// groupTopics tracks the topics and patterns that a group subscribes to.
type groupTopics struct {
	byName      map[string]*groupTopic
	byID        map[[16]byte]*groupTopic
	nameRefs    map[string]int // nameRefs and patternRefs count distinct subscriptions
	patternRefs map[string]int

	resubscribed  bool      // the set of names or patterns changed since the last poll
	unresolved    bool      // a pattern was unresolved at the last poll
	fastPollUntil time.Time // until then, poll quickly for unresolved patterns
	matches       patternMatches
	pollTimer     timer
}

func newGroupTopics() groupTopics {
	return groupTopics{
		byName:      map[string]*groupTopic{},
		byID:        map[[16]byte]*groupTopic{},
		nameRefs:    map[string]int{},
		patternRefs: map[string]int{},
	}
}

// nameOf returns a topic's name. It falls back on the Catalog, because a member may still be revoking partitions of a
// topic that the group no longer subscribes to.
func (gt *groupTopics) nameOf(catalog Catalog, id [16]byte) (name string, known bool) {
	if t := gt.byID[id]; t != nil {
		return t.name, true
	}
	return catalog.TopicName(id)
}

// set stores a topic, or removes it if t is nil.
func (gt *groupTopics) set(name string, t *groupTopic) {
	if old := gt.byName[name]; old != nil && gt.byID[old.id] == old {
		delete(gt.byID, old.id)
	}
	if delete(gt.byName, name); t != nil {
		gt.byName[name], gt.byID[t.id] = t, t
	}
}

// refSubscription adds (1) or drops (-1) a member's reference to a subscription, and returns the shared copy.
func (g *consumerGroup) refSubscription(sub *consumerSubscription, delta int) *consumerSubscription {
	shared, known := g.subscriptions[sub.key]
	if !known {
		shared = &consumerSubscription{
			key:         sub.key,
			names:       sub.names,
			pattern:     sub.pattern,
			patternHash: sub.patternHash,
		}
		g.subscriptions[sub.key] = shared
	}
	if shared.members += delta; shared.members == 0 {
		delete(g.subscriptions, sub.key)
	} else if known {
		return shared
	}
	gt := &g.topics
	for _, name := range shared.names {
		gt.resubscribed = addCount(gt.nameRefs, name, delta) || gt.resubscribed
	}
	if shared.pattern != "" {
		gt.resubscribed = addCount(gt.patternRefs, shared.pattern, delta) || gt.resubscribed
	}
	return shared
}

// checkLimits validates a subscription's pattern and checks the group's limits on topics and patterns.
func (gt *groupTopics) checkLimits(sub *consumerSubscription) *rejection {
	if sub.pattern != "" && gt.patternRefs[sub.pattern] == 0 {
		if rej := checkPattern(sub.pattern); rej != nil {
			return rej
		}
		if len(gt.patternRefs) >= maxPatterns {
			return rejectf(errMaxSize, "the group would have more than %d distinct patterns", maxPatterns).
				withHint("split the members into several groups")
		}
	}
	names := len(gt.nameRefs)
	for _, name := range sub.names {
		if gt.nameRefs[name] == 0 {
			names++
		}
	}
	if names > maxGroupTopics {
		return rejectf(errMaxSize, "the group would subscribe to more than %d topics", maxGroupTopics).
			withHint("split the topics into several groups")
	}
	return nil
}

// topicPoll handles the timer for a group's next poll of the Catalog.
type topicPoll struct{ *consumerGroup }

func (d topicPoll) expire(s *State) {
	gt := &d.topics
	d.refreshTopics(s, true, false)
	next := max(topicPollInterval, time.Duration(len(gt.nameRefs)+len(gt.byName))*pollDelayPerTopic)
	if gt.unresolved && s.now.Before(gt.fastPollUntil) {
		next = fastTopicPollInterval
	}
	s.timers.arm(&gt.pollTimer, s.now, next)
}

// refreshTopics applies changes in the upstream topics or in the subscriptions. It bumps the group epoch for them,
// unless the caller has just done so. As in Kafka, a pattern is not resolved during the request that introduces it.
func (g *consumerGroup) refreshTopics(s *State, resolve, epochBumped bool) {
	hadExcess := g.topics.matches.truncated
	changes := g.topics.changes(s.catalog, resolve)
	if g.topics.matches.truncated && !hadExcess {
		g.reportExcessTopics(s)
	}
	if !resolve && g.topics.unresolved {
		g.topics.fastPollUntil = s.now.Add(fastTopicPollWindow)
		s.timers.arm(&g.topics.pollTimer, s.now, fastTopicPollInterval)
	}
	if len(changes) == 0 {
		return
	}
	if !epochBumped {
		if g.rebalance != nil || len(g.causes) == 0 { // otherwise a member's new pattern is the cause
			g.addGroupCause(s, TopicsChanged)
		}
		g.bumpEpoch(s)
	}
	g.putTopics(s, changes)
}

// dropUnusedTopics drops the topics that only departed members subscribed to. The caller has already bumped the epoch.
func (g *consumerGroup) dropUnusedTopics(s *State) {
	if g.topics.resubscribed {
		g.putTopics(s, g.topics.changes(noCatalog{}, false))
	}
}

func (g *consumerGroup) putTopics(s *State, changes map[string]*groupTopic) {
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		g.topics.set(name, changes[name])
		s.putIfChanged(g.group, keyTopic, name, changes[name].encode())
	}
}

// changes returns the new and changed topics, with nil for removed ones. A known topic is left unchanged unless the
// Catalog is certain about it.
func (gt *groupTopics) changes(catalog Catalog, resolve bool) (changes map[string]*groupTopic) {
	gt.resubscribed = false
	hashes := gt.matchPatterns(catalog, resolve)
	change := func(name string, t *groupTopic) {
		if changes == nil {
			changes = map[string]*groupTopic{}
		}
		changes[name] = t
	}
	check := func(name string) {
		old := gt.byName[name]
		id, partitions, certain := catalog.Watch(name)
		// Topics never shrink, so fewer partitions mean that the broker is lagging.
		if old != nil && (!certain || id == old.id && partitions < old.partitions) {
			id, partitions = old.id, old.partitions
		}
		switch exists := partitions > 0 && id != [16]byte{}; {
		case !exists && old != nil:
			change(name, nil)
		case exists && (old == nil || old.id != id || old.partitions != partitions ||
			!slices.Equal(old.patternHashes, hashes[name])):
			change(name, &groupTopic{name, id, partitions, hashes[name]})
		}
	}
	for name := range gt.nameRefs {
		if name != "" && len(name) <= maxTopicNameLength {
			check(name)
		}
	}
	for name := range hashes {
		if gt.nameRefs[name] == 0 {
			check(name)
		}
	}
	for name := range gt.byName {
		if gt.nameRefs[name] == 0 && hashes[name] == nil {
			change(name, nil)
		}
	}
	return changes
}
