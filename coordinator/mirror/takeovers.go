package mirror

import (
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group may be taken over while the upstream has offsets of it in an open transaction. Its members join all the same. Requests
// for such an offset get Kafka's answer (UNSTABLE_OFFSET_COMMIT, or the offset before if the client accepts that) until the
// upstream has the outcome, which then counts (group.State.Settle).

// After privateFor the offsets of a group that we may not read are tried again; until then it is served without them. The
// same holds for a group that is known here while the upstream does not answer.
const (
	privateFor = 10 * time.Minute
	unheardFor = time.Minute
	askedFor   = 5 * time.Second // until the upstream is asked again for a group that nobody uses yet

	unstableAgain = 100 * time.Millisecond // between two checks of pending offsets: clients ask as often
	settledFor    = time.Hour              // later the upstream is not asked any more (group.State.Unsettled)

	forgetLooks = 10_000 // entries that may be over, checked at each beat
)

// takeovers are the loop's notes, for one activation, on groups whose offsets at the upstream were taken over or could not be.
// Only the loop uses them.
type takeovers struct {
	private  map[string]time.Time // groups served without their offsets at the upstream, until then
	asked    map[string]time.Time // groups whose offsets there have just been asked for; ask again after then
	unstable map[string]*unstable // groups that had offsets pending in a transaction there at the last look
	settled  map[string]settled   // topics without such offsets, of groups taken over a while ago
	ahead    map[string]bool      // groups that were still here when transactions committed for them at the upstream
}

func newTakeovers() takeovers {
	return takeovers{private: map[string]time.Time{}, asked: map[string]time.Time{}, unstable: map[string]*unstable{}, settled: map[string]settled{}, ahead: map[string]bool{}}
}

// unstable are a group's offsets that are pending at the upstream, with those that count until then.
type unstable struct {
	since  time.Time
	looked time.Time
	places map[topicPartition]group.ImportedOffset
	ended  bool // they were no longer pending at the last check
}

// settled are the topics of a group without pending offsets.
type settled struct {
	until  time.Time
	topics map[string]struct{}
}

// drop clears the notes at the end of an activation.
func (t *takeovers) drop() {
	clear(t.private)
	clear(t.asked)
	clear(t.unstable)
	clear(t.settled)
	clear(t.ahead)
}

// expire drops notes that are over.
func (t *takeovers) expire(now time.Time) {
	over := func(until time.Time) bool { return !now.Before(until) }
	forget(t.private, over)
	forget(t.asked, over)
	forget(t.settled, func(s settled) bool { return over(s.until) })
}

// forget deletes entries that are over: of many only some at a time, wherever a range over a map begins.
func forget[V any](all map[string]V, over func(V) bool) {
	looks := 0
	for id, v := range all {
		if over(v) {
			delete(all, id)
		}
		if looks++; looks == forgetLooks {
			return
		}
	}
}

// forget drops all notes on a group: it begins anew.
func (t *takeovers) forget(id string) {
	delete(t.private, id)
	delete(t.asked, id)
	delete(t.unstable, id)
	delete(t.settled, id)
	delete(t.ahead, id)
}

func (t *takeovers) isPrivate(now time.Time, id string) bool { return now.Before(t.private[id]) }

// ServesWithout says whether a group is served without its offsets at the upstream, after the error with which they were read.
func (m *Mirror) ServesWithout(now time.Time, s *group.State, id string, own bool, err error) bool {
	switch t := &m.takeovers; {
	case err == nil:
		return false
	case errors.Is(err, errNoRight):
		t.private[id] = now.Add(privateFor)
		delete(t.unstable, id) // nobody will report how that ends
	case own || !s.IsAuthoritative(id) || t.ahead[id] || errors.Is(err, ErrOccupied) || errors.As(err, new(OtherTypeError)):
		return false
	default: // the upstream is silent, and has nothing newer
		t.private[id] = now.Add(unheardFor)
	}
	return true
}

// TakeIn adds the upstream's data on a group to the group here, for a request.
func (m *Mirror) TakeIn(now time.Time, s *group.State, id string, req kmsg.Request, found *Committed) group.Effects {
	topics := m.loop.Topics()
	m.takeovers.settle(now, id, found)
	if !slices.Contains(s.Unimported(req, found.kafka, topics), id) {
		return s.Settle(now, id, found.Offsets)
	}
	exists, givenBack := s.Exists(id)
	m.took(id, exists && !givenBack || s.Resting(id) > 0)
	m.takeovers.asked[id] = now.Add(askedFor) // or each request would ask again, until somebody uses the group
	m.metrics.Add(tracing.ImportedGroups, 1)
	whole := !slices.ContainsFunc(group.TopicsOf(req, topics), func(name string) bool { _, _, known := topics.Topic(name); return !known })
	return s.Import(now, id, found.kafka, whole, found.Offsets)
}

// Transacts notes that a transaction commits for a group at the upstream, perhaps before the group has moved there. The upstream is
// asked anew: if the group stays here, the outcome counts.
func (m *Mirror) Transacts(s *group.State, id string) {
	t := &m.takeovers
	if m.Home(s, id) == group.Returning {
		t.ahead[id] = true
	}
	delete(t.settled, id)
	delete(t.private, id)
	if u := t.unstable[id]; u != nil {
		u.looked, u.ended = time.Time{}, false
	}
}

// IsAhead says whether one has committed before the group moved.
func (m *Mirror) IsAhead(id string) bool { return m.takeovers.ahead[id] }

// Untaken gives the groups of a request that have to be taken over first.
func (m *Mirror) Untaken(s *group.State, req kmsg.Request, own bool) []string {
	if m.none {
		return nil
	}
	topics := m.loop.Topics()
	ids := s.Unimported(req, m.Config.KafkaID(), topics)
	fetch, asks := req.(*kmsg.OffsetFetchRequest)
	if ids == nil && !asks {
		return nil
	}
	t, now := &m.takeovers, time.Now()
	ids = slices.DeleteFunc(ids, func(id string) bool { return now.Before(t.asked[id]) })
	if asks {
		ids = append(ids, t.unsettled(now, s, topics, fetch)...)
	}
	return slices.DeleteFunc(ids, func(id string) bool { return t.isPrivate(now, id) && !own || m.Config.Modes.Of(id) == Off })
}

// unsettled gives the groups of an offset fetch for which to ask the upstream again.
func (t *takeovers) unsettled(now time.Time, s *group.State, topics group.Topics, fetch *kmsg.OffsetFetchRequest) (ids []string) {
	if len(t.unstable) > 0 {
		for _, id := range api.GroupsOf(fetch) {
			if u := t.unstable[id]; u != nil && now.Sub(u.looked) >= unstableAgain {
				ids = append(ids, id)
			}
		}
	}
	return append(ids, s.Unsettled(now, fetch, topics, func(id, topic string) bool {
		_, yes := t.settled[id].topics[topic]
		return yes || t.unstable[id] != nil
	})...)
}

// settle notes the offsets that were pending when the group was read.
func (t *takeovers) settle(now time.Time, id string, found *Committed) {
	since := now
	if u := t.unstable[id]; u != nil {
		if since = u.since; len(found.pending) == 0 && !u.ended {
			u.looked, u.ended = now, true // Kafka shows the end of a transaction a moment before its outcome
			return
		}
	}
	delete(t.unstable, id)
	pending := map[string]bool{}
	for at := range found.pending {
		pending[at.topic] = true
	}
	if len(pending) > 0 {
		t.unstable[id] = &unstable{since: since, looked: now, places: found.pending}
	}
	s, known := t.settled[id]
	if !known {
		s = settled{now.Add(settledFor), map[string]struct{}{}}
		t.settled[id] = s
	}
	for _, name := range found.whole {
		if !pending[name] {
			s.topics[name] = struct{}{}
		}
	}
}

// PendingIn gives the partitions in which a group waits for the end of a transaction at the upstream, by topic. The loop asks.
func (m *Mirror) PendingIn(now time.Time, id string) map[string][]int32 {
	u := m.takeovers.unstable[id]
	if u == nil || now.Sub(u.since) >= settledFor { // an upstream may never show how it ends
		return nil
	}
	pending := map[string][]int32{}
	for at := range u.places {
		pending[at.topic] = append(pending[at.topic], at.partition)
	}
	return pending
}

// Withhold gives the function that answers a request: if that is a fetch that only wants stable offsets, the answer does not have
// those that are pending in a transaction at the upstream.
func (m *Mirror) Withhold(req kmsg.Request, done func(kmsg.Response, error)) func(kmsg.Response, error) {
	fetch, ok := req.(*kmsg.OffsetFetchRequest)
	if !ok || !fetch.RequireStable || len(m.takeovers.unstable) == 0 {
		return done
	}
	pending := map[string]map[topicPartition]group.ImportedOffset{}
	for _, id := range api.GroupsOf(fetch) {
		if u := m.takeovers.unstable[id]; u != nil && time.Since(u.since) < settledFor {
			pending[id] = u.places
		}
	}
	if len(pending) == 0 {
		return done
	}
	return func(response kmsg.Response, err error) {
		if fetched, ok := response.(*kmsg.OffsetFetchResponse); ok {
			withholdFrom(fetched, fetch.Group, pending, m.loop.Topics())
		}
		done(response, err)
	}
}

// withholdFrom removes the pending offsets, unless something was committed here since.
func withholdFrom(resp *kmsg.OffsetFetchResponse, one string, pending map[string]map[topicPartition]group.ImportedOffset, topics group.Topics) {
	isPending := func(id, topic string, partition int32, offset int64) bool {
		counts, ok := pending[id][topicPartition{topic, partition}]
		return ok && counts.Offset == offset
	}
	for i := range resp.Topics {
		t := &resp.Topics[i]
		for j := range t.Partitions {
			if p := &t.Partitions[j]; isPending(one, t.Topic, p.Partition, p.Offset) {
				p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode = -1, -1, new(string), kerr.UnstableOffsetCommit.Code
			}
		}
	}
	for i := range resp.Groups {
		g := &resp.Groups[i]
		for j := range g.Topics {
			t := &g.Topics[j]
			name := t.Topic
			if name == "" {
				name, _ = topics.TopicName(t.TopicID)
			}
			for k := range t.Partitions {
				if p := &t.Partitions[k]; isPending(g.Group, name, p.Partition, p.Offset) {
					p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode = -1, -1, new(string), kerr.UnstableOffsetCommit.Code
				}
			}
		}
	}
}
