package group

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxTopicLookups limits the upstream topic lookups for one request. Further topics use cached metadata.
const maxTopicLookups = 1000

// Limits on the age of cached topic metadata. A topic may have been recreated since it was cached: only the new id
// reveals that the old offsets must be hidden, and an offset stored with the old id is lost. A new client therefore
// gets current metadata. Later commits are frequent enough that they need not wait for the upstream cluster, even if it
// hangs (upstream.Client.Fresh).
const (
	initialRequests = 4 // this many requests at the start of a session need current metadata
	fetchMaxAge     = 500 * time.Millisecond
	commitMaxAge    = 10 * time.Second // twice the auto.commit.interval.ms of Kafka's consumers
)

// UnknownTopics returns the topics of a request whose cached metadata is missing, stale or has too few partitions. The
// caller looks them up upstream once, before they would be rejected or omitted for lack of an id. For a new member,
// this includes every topic in which the group has offsets. onlyStale is true if the cache can serve all of them should
// the lookup fail.
func (s *State) UnknownTopics(req kmsg.Request, c Client, t Topics) (names []string, ids [][16]byte, onlyStale bool) {
	lookups := topicLookups{cache: t, maxAge: s.maxMetadataAge(req, &c)}

	if _, isNew := api.Joins(req); isNew {
		// No topic has that many partitions, so these are looked up however fresh they are.
		g := s.groups[api.GroupsOf(req)[0]]
		lookups.addCommitted(g, math.MaxInt32)
		for _, name := range topicsToAssign(g, req) {
			lookups.addName(name, noPartition)
		}
	}

	fetch, _ := req.(*kmsg.OffsetFetchRequest)
	api.EachTopic(req, func(topic api.Topic) {
		switch {
		case topic.Name == "":
			lookups.addID(topic.ID, topic.Highest)
		case fetch != nil:
			lookups.addFetched(s.groups[topic.Group], topic.Name)
		default:
			lookups.addName(topic.Name, topic.Highest)
		}
	})
	for _, id := range fetchAllGroups(fetch) {
		lookups.addCommitted(s.groups[id], noPartition)
	}

	return lookups.names, lookups.ids, !lookups.anyMissing
}

// maxMetadataAge returns how old the cached topic metadata for a request may be.
func (s *State) maxMetadataAge(req kmsg.Request, c *Client) time.Duration {
	_, isFetch := req.(*kmsg.OffsetFetchRequest)
	switch {
	case c.Ordinal > 0 && c.Ordinal <= initialRequests:
		return 0
	case !isFetch:
		return commitMaxAge
	case slices.ContainsFunc(api.GroupsOf(req), s.justRebalanced):
		// The group may have rebalanced because a topic was recreated.
		return 0
	default:
		return fetchMaxAge
	}
}

// noPartition is the highest partition of a request that needs none in particular.
const noPartition = -1

// topicLookups collects the distinct topics to look up for a request. It allocates nothing if there are none.
type topicLookups struct {
	cache  Topics
	maxAge time.Duration

	names      []string
	ids        [][16]byte
	seenNames  map[string]bool
	seenIDs    map[[16]byte]bool
	anyMissing bool // the cache lacks one of the topics or partitions, and is not merely stale
}

func (l *topicLookups) isFull() bool { return len(l.names)+len(l.ids) >= maxTopicLookups }

// addName adds a topic, unless the cache has fresh metadata that includes the given partition.
func (l *topicLookups) addName(name string, highestPartition int32) {
	if name == "" || len(name) > maxTopicNameLength || l.isFull() {
		return
	}

	_, partitions, known := l.cache.Topic(name)
	isCached := known && highestPartition < partitions
	isFresh := isCached && l.cache.Fresh(name, l.maxAge)
	if isFresh || l.seenNames[name] {
		return
	}

	if l.seenNames == nil {
		l.seenNames = map[string]bool{}
	}
	l.seenNames[name] = true
	l.names = append(l.names, name)
	if !isCached {
		l.anyMissing = true
	}
}

// addID is addName for a topic id.
func (l *topicLookups) addID(id [16]byte, highestPartition int32) {
	if id == [16]byte{} || l.isFull() {
		return
	}

	if name, known := l.cache.TopicName(id); known {
		l.addName(name, highestPartition)
		return
	}
	if l.seenIDs[id] {
		return
	}

	if l.seenIDs == nil {
		l.seenIDs = map[[16]byte]bool{}
	}

	l.seenIDs[id] = true
	l.ids = append(l.ids, id)
	l.anyMissing = true
}

// addFetched is addName for an OffsetFetch. It skips an unknown topic in which the group has no offsets. g may be nil.
func (l *topicLookups) addFetched(g *group, name string) {
	if _, _, known := l.cache.Topic(name); !known {
		hasOffsets := g != nil && g.topic(name) != nil
		if !hasOffsets {
			return
		}
	}
	l.addName(name, noPartition)
}

// addCommitted calls addName for every topic in which a group has offsets. g may be nil.
func (l *topicLookups) addCommitted(g *group, highestPartition int32) {
	if g == nil {
		return
	}
	for topic := range g.allTopics() {
		l.addName(topic.name(), highestPartition)
	}
}

// justRebalanced reports whether the group has members, and changed its state within fetchMaxAge of the last step.
func (s *State) justRebalanced(id string) bool {
	f := s.groups[id].machine().info()
	return f.members > 0 && s.now.UnixMilli()-f.stateTimestamp < fetchMaxAge.Milliseconds()
}

// topicsToAssign returns the additional topics whose ids a join needs for server-side assignment: those of a classic
// member that joins a consumer group, or those of a classic group that is being upgraded.
func topicsToAssign(g *group, req kmsg.Request) []string {
	join, isClassic := req.(*kmsg.JoinGroupRequest)
	switch c, inClassic := g.machine().(*classicGroup); {
	case isClassic && !inClassic:
		return joinTopics(join)
	case !isClassic && inClassic:
		return slices.Collect(maps.Keys(c.subscribed))
	}
	return nil
}

// fetchAllGroups returns the distinct groups for which an OffsetFetch requests all offsets. req may be nil.
func fetchAllGroups(req *kmsg.OffsetFetchRequest) (ids []string) {
	switch {
	case req == nil:
	case req.Version < 8 && req.Topics == nil:
		return []string{req.Group}
	default:
		seen := map[string]bool{}
		for _, g := range req.Groups {
			if g.Topics == nil && !seen[g.Group] {
				seen[g.Group] = true
				ids = append(ids, g.Group)
			}
		}
	}
	return ids
}
