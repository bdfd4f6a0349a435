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
	refs        int    // see refSubscription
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
	if _, isNamed := slices.BinarySearch(sub.names, t.name); isNamed {
		return true
	}
	return sub.pattern != "" && slices.Contains(t.patternHashes, sub.patternHash)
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

	if t == nil {
		delete(gt.byName, name)
		return
	}
	gt.byName[name] = t
	gt.byID[t.id] = t
}

// partitionCount returns the number of partitions in all of the group's topics.
func (gt *groupTopics) partitionCount() int {
	count := 0
	for _, topic := range gt.byID {
		count += int(topic.partitions)
	}
	return count
}

// countSubscription adds (+1) or removes (-1) a distinct subscription. If the group thereby gains or loses a name or a
// pattern, its topics need a refresh.
func (gt *groupTopics) countSubscription(sub *consumerSubscription, delta int) {
	for _, name := range sub.names {
		changed := addCount(gt.nameRefs, name, delta)
		gt.resubscribed = gt.resubscribed || changed
	}
	if sub.pattern != "" {
		changed := addCount(gt.patternRefs, sub.pattern, delta)
		gt.resubscribed = gt.resubscribed || changed
	}
}

// isNewPattern reports whether there is a pattern, and no member uses it yet.
func (gt *groupTopics) isNewPattern(pattern string) bool {
	return pattern != "" && gt.patternRefs[pattern] == 0
}

// checkLimits validates a subscription's pattern and checks the group's limits on topics and patterns.
func (gt *groupTopics) checkLimits(sub *consumerSubscription) *rejection {
	if gt.isNewPattern(sub.pattern) {
		if rejected := checkPattern(sub.pattern); rejected != nil {
			return rejected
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

// expire polls the Catalog, and schedules the next poll.
func (p topicPoll) expire(s *State) {
	p.pollTopics(s)
	s.timers.arm(&p.topics.pollTimer, s.now, p.topics.pollInterval(s.now))
}

// pollInterval returns the time until the next poll. It is short while members are waiting for the topics of a new
// pattern, but only for a while, because the upstream cluster may be down.
func (gt *groupTopics) pollInterval(now time.Time) time.Duration {
	if gt.unresolved && now.Before(gt.fastPollUntil) {
		return fastTopicPollInterval
	}

	topicCount := len(gt.nameRefs) + len(gt.byName)
	return max(topicPollInterval, time.Duration(topicCount)*pollDelayPerTopic)
}

// pollTopics applies changes in the upstream topics, and bumps the group epoch if there are any.
func (g *consumerGroup) pollTopics(s *State) {
	changes := g.refreshTopics(s, resolvePatterns)
	if len(changes) > 0 {
		g.bumpEpochForTopics(s)
		g.putTopics(s, changes)
	}
}

// followSubscriptions updates the group's topics if the current request has changed what it subscribes to. It bumps the
// group epoch for them, unless the request has already moved it on from epochBefore.
func (g *consumerGroup) followSubscriptions(s *State, epochBefore int32) {
	if !g.topics.resubscribed {
		return
	}

	// As in Kafka, a pattern is not resolved during the request that introduces it, but soon afterwards.
	changes := g.refreshTopics(s, keepMatches)
	if g.topics.unresolved {
		g.topics.fastPollUntil = s.now.Add(fastTopicPollWindow)
		s.timers.arm(&g.topics.pollTimer, s.now, fastTopicPollInterval)
	}
	if len(changes) == 0 {
		return
	}

	if g.epoch == epochBefore {
		g.bumpEpochForTopics(s)
	}
	g.putTopics(s, changes)
}

// refreshTopics is groupTopics.refresh, with one report when the patterns start to match too many topics.
func (g *consumerGroup) refreshTopics(s *State, mode patternMode) topicChanges {
	wasTruncated := g.topics.matches.truncated
	changes := g.topics.refresh(s.catalog, mode)
	if g.topics.matches.truncated && !wasTruncated {
		g.reportExcessTopics(s)
	}
	return changes
}

// bumpEpochForTopics bumps the group epoch because its topics have changed.
func (g *consumerGroup) bumpEpochForTopics(s *State) {
	// A cause without a rebalance is a member's new pattern, which has now been resolved and explains the change.
	isExplained := g.rebalance == nil && len(g.causes) > 0
	if !isExplained {
		g.addGroupCause(s, TopicsChanged)
	}
	g.bumpEpoch(s)
}

// dropUnusedTopics drops the topics that only departed members subscribed to. The caller has already bumped the epoch.
func (g *consumerGroup) dropUnusedTopics(s *State) {
	if g.topics.resubscribed {
		g.putTopics(s, g.topics.refresh(noCatalog{}, keepMatches))
	}
}

// putTopics applies changes to the group's topics, and writes their records.
func (g *consumerGroup) putTopics(s *State, changes topicChanges) {
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		g.topics.set(name, changes[name])
		s.putIfChanged(g.group, keyTopic, name, changes[name].encode())
	}
}

// topicChanges holds new and changed topics by name, with nil for those that are removed.
type topicChanges map[string]*groupTopic

// refresh matches the subscriptions against the Catalog, and returns how the group's topics must change. The caller
// must apply the changes.
func (gt *groupTopics) refresh(catalog Catalog, mode patternMode) topicChanges {
	gt.resubscribed = false
	hashes := gt.matchPatterns(catalog, mode)

	// Most polls find no change, and then allocate no map.
	var changes topicChanges
	compare := func(name string, latest *groupTopic) {
		if latest == gt.byName[name] {
			return
		}
		if changes == nil {
			changes = topicChanges{}
		}
		changes[name] = latest
	}

	for name := range gt.nameRefs {
		isValidName := name != "" && len(name) <= maxTopicNameLength
		if isValidName {
			compare(name, gt.latest(catalog, name, hashes[name]))
		}
	}

	for name := range hashes {
		isNamed := gt.nameRefs[name] > 0
		if !isNamed {
			compare(name, gt.latest(catalog, name, hashes[name]))
		}
	}

	for name := range gt.byName {
		isSubscribed := gt.nameRefs[name] > 0 || hashes[name] != nil
		if !isSubscribed {
			compare(name, nil)
		}
	}
	return changes
}

// latest returns the current state of a subscribed topic, or nil if it does not exist. If nothing has changed, it
// returns the stored pointer.
func (gt *groupTopics) latest(catalog Catalog, name string, patternHashes []uint64) *groupTopic {
	stored := gt.byName[name]
	id, partitions, certain := catalog.Watch(name)

	// Neither an outage nor a lagging broker may take partitions from the members. Topics never shrink, so fewer
	// partitions mean that the broker is lagging.
	if stored != nil {
		isLagging := id == stored.id && partitions < stored.partitions
		if !certain || isLagging {
			id = stored.id
			partitions = stored.partitions
		}
	}

	exists := partitions > 0 && id != [16]byte{}
	if !exists {
		return nil
	}

	hasSameMetadata := stored != nil && stored.id == id && stored.partitions == partitions
	if hasSameMetadata && slices.Equal(stored.patternHashes, patternHashes) {
		return stored
	}
	return &groupTopic{name: name, id: id, partitions: partitions, patternHashes: patternHashes}
}
