package upstream

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	maxTopics              = 65536           // names kept; those unused for longest are dropped first
	unusedTopicTTL         = time.Hour       // how long a name is updated after its last use
	refreshTimeout         = 2 * time.Second // of a Refresh
	maxTopicsPerRequest    = 2000            // names and ids in one request
	minVersionTopicIDs     = 10              // Metadata version that gives topic ids (KIP-516)
	minVersionLookupByID   = 12              // Metadata version that can be asked by topic id
	minVersionNoAutoCreate = 4               // Metadata version that can be told not to create topics (KIP-4)
)

var errRefreshTimeout = errors.New("the upstream did not answer in time")

// topic is one topic as the upstream last described it. Only used and renewed change later.
type topic struct {
	name          string
	id            [16]byte
	partitions    int32
	snapshot      *api.TopicSnapshot
	racks         [][]string  // by partition
	requested     time.Time   // when the request was sent
	updatedAt     time.Time   // when the upstream said so
	refreshQueued atomic.Bool // it has been asked again since
	usedAt        time.Time   // when used was last seen, guarded by the table's lock
	used          atomic.Bool // since then
}

// topicCache holds the known topics. Reading it is cheap: every offset commit does.
type topicCache struct {
	mu     sync.RWMutex
	byName map[string]*topic
	byID   map[[16]byte]*topic

	lacksIDs atomic.Bool // the topic described last had none
}

// get gives a topic, nil if it is not known, and notes its use.
func (t *topicCache) get(name string) *topic {
	t.mu.RLock()
	found := t.byName[name]
	t.mu.RUnlock()
	if found != nil {
		found.touch()
	}
	return found
}

// snapshot returns a topic's snapshot without counting as a use, or nil.
func (t *topicCache) snapshot(name string) *api.TopicSnapshot {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if found := t.byName[name]; found != nil {
		return found.snapshot
	}
	return nil
}

// Topic returns a topic's id (zero if the upstream has none) and its partition count; known is false for topics that the
// upstream does not have or that were never requested with Refresh.
func (c *Client) Topic(name string) (id [16]byte, partitions int32, known bool) {
	t := c.topics.get(name)
	if t == nil {
		return id, 0, false
	}
	return t.id, t.partitions, true
}

// Fresh says whether the upstream has described a topic within that time (never within 0), or cannot say anything newer: it
// does not answer. A topic may have been created again since, which makes its old offsets meaningless.
// Frequent callers always get true, as a fifth of that time triggers a new request; after false, call Refresh.
func (c *Client) Fresh(name string, within time.Duration) bool {
	c.topics.mu.RLock()
	t := c.topics.byName[name]
	c.topics.mu.RUnlock()
	if t == nil || c.Err() != nil {
		return true
	}
	age := time.Since(t.updatedAt)
	if age >= within || t.snapshot.Cluster != c.ClusterHash() {
		return false
	}
	if age > within/5 && t.refreshQueued.CompareAndSwap(false, true) {
		c.refreshQueue.enqueue([]string{name})
	}
	return true
}

// TopicName gives the name of a topic id, on the same terms as Topic.
func (c *Client) TopicName(id [16]byte) (string, bool) {
	c.topics.mu.RLock()
	t := c.topics.byID[id]
	c.topics.mu.RUnlock()
	if t == nil {
		return "", false
	}
	t.touch()
	return t.name, true
}

// TopicNames lists the topics that Topic knows.
func (c *Client) TopicNames() []string {
	c.topics.mu.RLock()
	defer c.topics.mu.RUnlock()
	return slices.Collect(maps.Keys(c.topics.byName))
}

func (t *topic) touch() {
	if !t.used.Load() { // many readers, one cache line
		t.used.Store(true)
	}
}

// put adds or replaces a topic; one that was deleted and recreated has a new id.
func (t *topicCache) put(name string, snapshot *api.TopicSnapshot, partitions int32, racks [][]string, requested, now time.Time) {
	id := snapshot.ID
	t.lacksIDs.Store(id == [16]byte{})
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byName == nil {
		t.byName, t.byID = make(map[string]*topic), make(map[[16]byte]*topic)
	}
	fresh := &topic{name: name, id: id, snapshot: snapshot, partitions: partitions, racks: racks, requested: requested, updatedAt: now, usedAt: now}
	if old := t.byName[name]; old != nil {
		if requested.Before(old.requested) { // a list of all topics was overtaken by a request for this one
			return
		}
		fresh.usedAt = old.usedAt
		fresh.used.Store(old.used.Load())
		if old.id != id {
			delete(t.byID, old.id)
		}
	} else if len(t.byName) >= maxTopics {
		t.evictOldest(maxTopics / 16)
	}
	t.byName[name] = fresh
	if id != ([16]byte{}) {
		if other := t.byID[id]; other != nil && other.name != name {
			delete(t.byName, other.name)
		}
		t.byID[id] = fresh
	}
}

// evictOldest makes room; the lock is held.
func (t *topicCache) evictOldest(n int) {
	all := make([]*topic, 0, len(t.byName))
	for _, topic := range t.byName {
		all = append(all, topic)
	}
	slices.SortFunc(all, func(a, b *topic) int {
		if a.used.Load() != b.used.Load() {
			if a.used.Load() {
				return 1
			}
			return -1
		}
		return a.usedAt.Compare(b.usedAt)
	})
	for _, topic := range all[:min(n, len(all))] {
		t.drop(topic)
	}
}

func (t *topicCache) drop(topic *topic) {
	delete(t.byName, topic.name)
	if t.byID[topic.id] == topic {
		delete(t.byID, topic.id)
	}
}

func (t *topicCache) removeName(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if topic := t.byName[name]; topic != nil {
		t.drop(topic)
	}
}

func (t *topicCache) removeID(id [16]byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if topic := t.byID[id]; topic != nil {
		t.drop(topic)
	}
}

// evictUnused lists the names used within the last hour, and forgets the others.
func (t *topicCache) evictUnused(now time.Time) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	names := make([]string, 0, len(t.byName))
	for _, topic := range t.byName {
		if topic.used.Swap(false) {
			topic.usedAt = now
		}
		if now.Sub(topic.usedAt) > unusedTopicTTL {
			t.drop(topic)
			continue
		}
		names = append(names, topic.name)
	}
	return names
}

// refreshWaiter is one call of Refresh.
type refreshWaiter struct {
	done     func(error)
	finished atomic.Bool
	deadline *time.Timer // answers too
}

func (w *refreshWaiter) finish(err error) {
	if w.finished.CompareAndSwap(false, true) {
		w.done(err)
	}
}

// refreshQueue gathers the next request to the upstream: all Refreshes that come while a request is in flight share the next one.
type refreshQueue struct {
	wake chan struct{}

	mu      sync.Mutex
	names   map[string]struct{}
	ids     map[[16]byte]struct{}
	waiters []*refreshWaiter
	closed  bool
}

// Refresh requests these topics and calls done once, from any goroutine: with nil when the table holds the upstream's
// answer, with an error when the upstream could not be asked within 2 s. It never blocks, nor does it call done before it
// has returned.
func (c *Client) Refresh(names []string, ids [][16]byte, done func(error)) {
	c.refreshQueue.mu.Lock()
	defer c.refreshQueue.mu.Unlock()
	switch {
	case c.refreshQueue.closed:
		time.AfterFunc(0, func() { done(ErrClosed) })
		return
	case len(names)+len(ids) == 0:
		time.AfterFunc(0, func() { done(nil) })
		return
	}
	w := &refreshWaiter{done: done}
	w.deadline = time.AfterFunc(refreshTimeout, func() { w.finish(errRefreshTimeout) })
	c.refreshQueue.add(names, ids)
	c.refreshQueue.waiters = append(c.refreshQueue.waiters, w)
}

// enqueue requests known topics again, without a waiting caller.
func (a *refreshQueue) enqueue(names []string) {
	if len(names) == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.closed {
		a.add(names, nil)
	}
}

func (a *refreshQueue) add(names []string, ids [][16]byte) {
	if a.names == nil {
		a.names, a.ids = make(map[string]struct{}), make(map[[16]byte]struct{})
	}
	for _, name := range names {
		a.names[name] = struct{}{}
	}
	for _, id := range ids {
		a.ids[id] = struct{}{}
	}
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

func (a *refreshQueue) take() (names []string, ids [][16]byte, waiters []*refreshWaiter) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name := range a.names {
		names = append(names, name)
	}
	for id := range a.ids {
		ids = append(ids, id)
	}
	waiters = a.waiters
	a.names, a.ids, a.waiters = nil, nil, nil
	return names, ids, waiters
}

// close ends all waiting, now and in future.
func (a *refreshQueue) close() {
	a.mu.Lock()
	a.closed = true
	waiters := a.waiters
	a.waiters = nil
	a.mu.Unlock()
	for _, w := range waiters {
		w.deadline.Stop()
		w.finish(ErrClosed)
	}
}

// refreshTopicsLoop is the goroutine that requests topics, one request at a time.
func (c *Client) refreshTopicsLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.closed:
			return
		case <-c.refreshQueue.wake:
		}
		names, ids, waiters := c.refreshQueue.take()
		err := c.fetchTopics(ctx, names, ids)
		if err != nil && ctx.Err() == nil {
			c.failure.Store(&err) // until the brokers have answered
			c.Nudge()
		}
		for _, w := range waiters {
			w.deadline.Stop()
			w.finish(err)
		}
	}
}

// fetchTopics requests topics by name and by id, in as many requests as needed.
func (c *Client) fetchTopics(ctx context.Context, names []string, ids [][16]byte) error {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if c.metadataVersion.Load() < 0 {
		if err := c.fetchBrokers(ctx); err != nil {
			return err
		}
	}
	version := c.metadataVersion.Load()
	if version < minVersionTopicIDs {
		ids = nil // no client of such a cluster can know one
	}
	if version < minVersionNoAutoCreate && len(names) > 0 || version < minVersionLookupByID && len(ids) > 0 {
		return c.fetchAllTopics(ctx, names, ids)
	}
	for len(names)+len(ids) > 0 {
		someNames, someIDs := names[:min(len(names), maxTopicsPerRequest)], ids[:min(len(ids), maxTopicsPerRequest)]
		names, ids = names[len(someNames):], ids[len(someIDs):]
		if err := c.fetchTopicBatch(ctx, someNames, someIDs); err != nil {
			return err
		}
	}
	return nil
}

func (c *Client) fetchTopicBatch(ctx context.Context, names []string, ids [][16]byte) error {
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range names {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = kmsg.StringPtr(name)
		req.Topics = append(req.Topics, t)
	}
	// Kafka requires that all topics of a request have a name, or all an id (KafkaApis.handleTopicMetadataRequest).
	if len(names) > 0 && len(ids) > 0 {
		if err := c.fetchTopicBatch(ctx, nil, ids); err != nil {
			return err
		}
		ids = nil
	}
	for _, id := range ids {
		t := kmsg.NewMetadataRequestTopic()
		t.TopicID = id
		req.Topics = append(req.Topics, t)
	}
	requested := time.Now()
	resp, err := c.metadata(ctx, req)
	if err != nil {
		return err
	}
	c.storeTopics(ctx, resp, requested, func(*kmsg.MetadataResponseTopic) bool { return true })
	return nil
}

// fetchAllTopics lists all topics and picks the requested ones. Brokers before 0.11 would create a topic requested by name, and
// those before 3.1 do not know requests by id.
func (c *Client) fetchAllTopics(ctx context.Context, names []string, ids [][16]byte) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = nil
	requested := time.Now()
	resp, err := c.metadata(ctx, req)
	if err != nil {
		return err
	}
	byName, byID := make(map[string]bool, len(names)), make(map[[16]byte]bool, len(ids))
	for _, name := range names {
		byName[name] = true
	}
	for _, id := range ids {
		byID[id] = true
	}
	c.storeTopics(ctx, resp, requested, func(t *kmsg.MetadataResponseTopic) bool {
		wanted := t.Topic != nil && (byName[*t.Topic] || byID[t.TopicID])
		if wanted {
			delete(byName, *t.Topic)
			delete(byID, t.TopicID)
		}
		return wanted
	})
	for name := range byName {
		c.topics.removeName(name)
		c.watches.recordExistence(name, false)
	}
	for id := range byID {
		c.topics.removeID(id)
	}
	return nil
}

// storeTopics stores the wanted topics of a response to a request that was sent at the given time.
func (c *Client) storeTopics(ctx context.Context, resp *kmsg.MetadataResponse, requested time.Time, wanted func(*kmsg.MetadataResponseTopic) bool) {
	var existing []*kmsg.MetadataResponseTopic
	for i := range resp.Topics {
		switch t := &resp.Topics[i]; {
		case !wanted(t):
		case t.ErrorCode != 0 && t.ErrorCode != kerr.LeaderNotAvailable.Code:
			c.handleTopicError(t)
		case t.Topic != nil && len(t.Partitions) > 0:
			existing = append(existing, t)
		}
	}
	cluster := uint32(0)
	if resp.ClusterID != nil {
		cluster = api.HashClusterID(*resp.ClusterID)
	}
	for i, snapshot := range c.snapshots(ctx, cluster, existing, requested) {
		t := existing[i]
		c.topics.put(*t.Topic, snapshot, int32(len(t.Partitions)), racksOf(t, c.Brokers().Brokers), requested, time.Now())
		c.watches.recordExistence(*t.Topic, true)
	}
}

// handleTopicError handles a topic for which the upstream returned an error.
func (c *Client) handleTopicError(t *kmsg.MetadataResponseTopic) {
	switch t.ErrorCode {
	case kerr.UnknownTopicOrPartition.Code, kerr.InvalidTopicException.Code, kerr.UnknownTopicID.Code, kerr.TopicAuthorizationFailed.Code:
		if t.Topic != nil {
			c.topics.removeName(*t.Topic)
			c.watches.recordExistence(*t.Topic, false)
		} else {
			c.topics.removeID(t.TopicID)
		}
	default: // it says nothing about the topic: the old answer still holds
		if t.Topic != nil {
			if old := c.topics.get(*t.Topic); old != nil {
				c.topics.put(old.name, old.snapshot, old.partitions, old.racks, old.requested, time.Now())
			}
		}
	}
}
