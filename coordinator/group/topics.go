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
	onlyStale = true
	maxAge := commitMaxAge
	if _, ok := req.(*kmsg.OffsetFetchRequest); ok {
		maxAge = fetchMaxAge
		if slices.ContainsFunc(api.GroupsOf(req), s.justRebalanced) { // perhaps because a topic was recreated
			maxAge = 0
		}
	}
	if c.Ordinal > 0 && c.Ordinal <= initialRequests {
		maxAge = 0
	}
	var seenNames map[string]bool
	var seenIDs map[[16]byte]bool
	addName := func(n string, highest int32) {
		if n == "" || len(n) > maxTopicNameLength || len(names)+len(ids) >= maxTopicLookups {
			return
		}
		_, partitions, known := t.Topic(n)
		has := known && highest < partitions
		if (!has || !t.Fresh(n, maxAge)) && !seenNames[n] {
			onlyStale = onlyStale && has
			if seenNames == nil {
				seenNames = map[string]bool{}
			}
			seenNames[n] = true
			names = append(names, n)
		}
	}
	id := func(id [16]byte, highest int32) {
		if id == [16]byte{} || len(names)+len(ids) >= maxTopicLookups {
			return
		}
		if n, known := t.TopicName(id); known {
			addName(n, highest)
		} else if !seenIDs[id] {
			if seenIDs == nil {
				seenIDs = map[[16]byte]bool{}
			}
			seenIDs[id] = true
			ids = append(ids, id)
			onlyStale = false
		}
	}
	addFetched := func(g *group, n string) { // skip unknown topics in which the group has no offsets
		if _, _, known := t.Topic(n); known || g != nil && g.topic(n) != nil {
			addName(n, -1)
		}
	}
	addAllOf := func(g *group, highest int32) {
		if g != nil {
			for t := range g.allTopics() {
				addName(t.name(), highest)
			}
		}
	}
	if _, isNew := api.Joins(req); isNew {
		g := s.groups[api.GroupsOf(req)[0]]
		addAllOf(g, math.MaxInt32)
		for _, n := range topicsToAssign(g, req) {
			addName(n, -1)
		}
	}
	fetch, _ := req.(*kmsg.OffsetFetchRequest)
	api.EachTopic(req, func(t api.Topic) {
		switch {
		case t.Name == "":
			id(t.ID, t.Highest)
		case fetch != nil:
			addFetched(s.groups[t.Group], t.Name)
		default:
			addName(t.Name, t.Highest)
		}
	})
	for _, groupID := range fetchAllGroups(fetch) {
		addAllOf(s.groups[groupID], -1)
	}
	return names, ids, onlyStale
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
