package upstream

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	maxTopics              = 65536           // cache size; the least recently used are evicted
	unusedTopicTTL         = time.Hour       // how long a topic is refreshed after its last use
	refreshTimeout         = 2 * time.Second // for one call of Refresh
	maxTopicsPerRequest    = 2000            // names or ids
	minVersionTopicIDs     = 10              // first Metadata version that returns topic ids (KIP-516)
	minVersionLookupByID   = 12              // first Metadata version that looks up topics by id
	minVersionNoAutoCreate = 4               // first Metadata version that can disable auto-creation (KIP-4)
)

var errRefreshTimeout = errors.New("timed out waiting for upstream topic metadata")

// topic is the cached metadata of one topic. Only refreshQueued, usedAt and used change after it is stored.
type topic struct {
	name          string
	id            [16]byte
	partitions    int32
	snapshot      *api.TopicSnapshot
	racks         [][]string  // by partition
	requestedAt   time.Time   // when the request was sent
	updatedAt     time.Time   // when the response arrived
	refreshQueued atomic.Bool // Fresh has queued a refresh of this entry
	usedAt        time.Time   // when used was last found set; guarded by topicCache.mu
	used          atomic.Bool // looked up since usedAt
}

// topicCache holds the known topics. Lookups must be cheap, because every offset commit does one.
type topicCache struct {
	mu     sync.RWMutex
	byName map[string]*topic
	byID   map[[16]byte]*topic
	// The topics that the sidecar may not describe. When hidden is full it becomes hiddenEarlier, so at least the last
	// maxTopics/2 results are kept.
	hidden, hiddenEarlier map[topicKey]bool

	lacksIDs atomic.Bool // the most recently stored topic had no id
}

// topicKey is the name or the id of a topic. The other field is zero.
type topicKey struct {
	name string
	id   [16]byte
}

// get returns a topic and marks it as used. It returns nil if the topic is unknown.
func (t *topicCache) get(name string) *topic {
	t.mu.RLock()
	found := t.byName[name]
	t.mu.RUnlock()
	if found != nil {
		found.touch()
	}
	return found
}

// snapshot returns a topic's snapshot, or nil. It does not mark the topic as used.
func (t *topicCache) snapshot(name string) *api.TopicSnapshot {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if found := t.byName[name]; found != nil {
		return found.snapshot
	}
	return nil
}

// Topic returns a topic's id (zero if the upstream has no ids) and partition count. known is false if the topic does
// not exist upstream or has not been requested with Refresh.
func (c *Client) Topic(name string) (id [16]byte, partitions int32, known bool) {
	t := c.topics.get(name)
	if t == nil {
		return id, 0, false
	}
	return t.id, t.partitions, true
}

// Fresh reports whether the cached metadata of a topic is younger than within. Stale metadata matters because the topic
// may have been recreated, which invalidates its offsets. If Fresh returns false, call Refresh. It returns true if the
// topic is not cached, or if the upstream is down and nothing newer can be had. Otherwise it is always false if within
// is 0.
//
// Once the metadata is older than three fifths of within, Fresh queues a background refresh, so frequent callers always
// get true. An earlier one would duplicate the lookup that follows each commit of a consumer with default settings.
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
	if age > within*3/5 && t.refreshQueued.CompareAndSwap(false, true) {
		c.refreshQueue.enqueue([]string{name})
	}
	return true
}

// TopicName returns the name for a topic id. Like Topic, it only consults the cache.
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

// IsHidden reports whether the last lookup of a topic, by its name or its id, failed for lack of an ACL. The topic may
// not exist. Pass a zero value for the other argument.
func (c *Client) IsHidden(name string, id [16]byte) bool {
	c.topics.mu.RLock()
	defer c.topics.mu.RUnlock()
	key := topicKey{name, id}
	return c.topics.hidden[key] || c.topics.hiddenEarlier[key]
}

// TopicNames returns the names of all cached topics.
func (c *Client) TopicNames() []string {
	c.topics.mu.RLock()
	defer c.topics.mu.RUnlock()
	return slices.Collect(maps.Keys(c.topics.byName))
}

func (t *topic) touch() {
	if !t.used.Load() { // avoid writing to a cache line that many readers share
		t.used.Store(true)
	}
}

// put adds or replaces a topic. A topic that was deleted and recreated has a new id.
func (t *topicCache) put(
	name string, snapshot *api.TopicSnapshot, partitions int32, racks [][]string, requested, now time.Time,
) {
	id := snapshot.ID
	t.lacksIDs.Store(id == [16]byte{})
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byName == nil {
		t.byName, t.byID = make(map[string]*topic), make(map[[16]byte]*topic)
	}
	fresh := &topic{
		name:        name,
		id:          id,
		snapshot:    snapshot,
		partitions:  partitions,
		racks:       racks,
		requestedAt: requested,
		updatedAt:   now,
		usedAt:      now,
	}
	if old := t.byName[name]; old != nil {
		if requested.Before(old.requestedAt) { // a newer single-topic request overtook this listing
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
	t.setHidden(topicKey{name: name}, false)
	t.setHidden(topicKey{id: id}, false)
	if id != ([16]byte{}) {
		if other := t.byID[id]; other != nil && other.name != name {
			delete(t.byName, other.name)
		}
		t.byID[id] = fresh
	}
}

// evictOldest removes the n least recently used topics. t.mu must be held.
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

// remove drops a topic that the upstream did not return, and records whether ACLs hide it.
func (t *topicCache) remove(key topicKey, hidden bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if topic := cmp.Or(t.byName[key.name], t.byID[key.id]); topic != nil {
		t.drop(topic)
	}
	t.setHidden(key, hidden)
}

// setHidden records whether ACLs hide a topic. t.mu must be held.
func (t *topicCache) setHidden(key topicKey, hidden bool) {
	if !hidden {
		delete(t.hidden, key)
		delete(t.hiddenEarlier, key)
		return
	}
	if t.hidden == nil || len(t.hidden) >= maxTopics/2 {
		t.hidden, t.hiddenEarlier = map[topicKey]bool{}, t.hidden
	}
	t.hidden[key] = true
}

// evictUnused removes the topics that have not been used for unusedTopicTTL and returns the names of the rest.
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

// refreshWaiter is a pending call of Refresh.
type refreshWaiter struct {
	done     func(error)
	finished atomic.Bool
	deadline *time.Timer // finishes the call with errRefreshTimeout
}

func (w *refreshWaiter) finish(err error) {
	if w.finished.CompareAndSwap(false, true) {
		w.done(err)
	}
}

// refreshQueue batches topic refreshes. All calls of Refresh made while a request is in flight share the next request.
type refreshQueue struct {
	wake chan struct{}

	mu      sync.Mutex
	names   map[string]struct{}
	ids     map[[16]byte]struct{}
	waiters []*refreshWaiter
	closed  bool
}

// Refresh fetches metadata for the given topics and calls done exactly once, from another goroutine: with nil when the
// cache is updated, or with an error if that fails or takes more than 2 s, or 20 s if the cluster is slow. Refresh never
// blocks and never calls done synchronously.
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
	w.deadline = time.AfterFunc(c.pace.timeout(refreshTimeout), func() { w.finish(errRefreshTimeout) })
	c.refreshQueue.add(names, ids)
	c.refreshQueue.waiters = append(c.refreshQueue.waiters, w)
}

// enqueue queues a refresh that no caller waits for.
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

	a.names = nil
	a.ids = nil
	a.waiters = nil
	return names, ids, waiters
}

// close fails all pending and future calls of Refresh with ErrClosed.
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

// refreshTopicsLoop serves the refresh queue, one batch at a time.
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
			c.refreshErr.Store(&err) // cleared by the next successful broker refresh
			c.RequestRefresh()
		}
		for _, w := range waiters {
			w.deadline.Stop()
			w.finish(err)
		}
	}
}

// fetchTopics fetches topics by name and by id, in as many requests as needed.
func (c *Client) fetchTopics(ctx context.Context, names []string, ids [][16]byte) error {
	if c.metadataVersion.Load() < 0 {
		ctx, cancel := context.WithTimeout(ctx, c.metadataTimeout(ctx, refreshTimeout))
		defer cancel()
		if err := c.fetchBrokers(ctx); err != nil {
			return err
		}
	}
	version := c.metadataVersion.Load()
	if version < minVersionTopicIDs {
		ids = nil // clients of such a cluster cannot know any ids
	}
	if version < minVersionNoAutoCreate && len(names) > 0 {
		return c.fetchAllTopics(ctx, names, ids)
	}
	if version < minVersionLookupByID && len(ids) > 0 { // not the names, because a listing omits hidden topics
		if err := c.fetchAllTopics(ctx, nil, ids); err != nil {
			return err
		}
		ids = nil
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
	ctx, cancel := context.WithTimeout(ctx, c.metadataTimeout(ctx, refreshTimeout))
	defer cancel()

	req := kmsg.NewPtrMetadataRequest()
	for _, name := range names {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = new(name)
		req.Topics = append(req.Topics, t)
	}
	// Kafka does not allow names and ids in the same request (KafkaApis.handleTopicMetadataRequest).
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

// fetchAllTopics lists all topics and stores the requested ones. It is the fallback for brokers before 0.11, which
// would create a topic requested by name, and brokers before 3.1, which cannot look up a topic by id.
func (c *Client) fetchAllTopics(ctx context.Context, names []string, ids [][16]byte) error {
	byName, byID := make(map[string]bool, len(names)), make(map[[16]byte]bool, len(ids))
	for _, name := range names {
		byName[name] = true
	}
	for _, id := range ids {
		byID[id] = true
	}
	requested := time.Now()
	resp, err := c.listAllTopics(ctx, func(t wire.ListedTopic) bool { return byName[t.Name] || byID[t.ID] })
	if err != nil {
		return err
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
		c.topics.remove(topicKey{name: name}, false)
		c.watches.recordExistence(name, false)
	}
	for id := range byID {
		c.topics.remove(topicKey{id: id}, false)
	}
	return nil
}

// storeTopics caches the topics in resp for which wanted returns true. requested is when the request was sent.
func (c *Client) storeTopics(
	ctx context.Context,
	resp *kmsg.MetadataResponse,
	requested time.Time,
	wanted func(*kmsg.MetadataResponseTopic) bool,
) {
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
		racks := racksOf(t, c.Brokers().Brokers)
		c.topics.put(*t.Topic, snapshot, int32(len(t.Partitions)), racks, requested, time.Now())
		c.watches.recordExistence(*t.Topic, true)
	}
}

// handleTopicError handles a topic for which the upstream returned an error.
func (c *Client) handleTopicError(t *kmsg.MetadataResponseTopic) {
	switch t.ErrorCode {
	case kerr.UnknownTopicOrPartition.Code, kerr.InvalidTopicException.Code,
		kerr.UnknownTopicID.Code, kerr.TopicAuthorizationFailed.Code:
		hidden := t.ErrorCode == kerr.TopicAuthorizationFailed.Code
		if t.Topic != nil {
			c.topics.remove(topicKey{name: *t.Topic}, hidden)
			c.watches.recordExistence(*t.Topic, false)
		} else {
			c.topics.remove(topicKey{id: t.TopicID}, hidden)
		}
	default: // the error says nothing about whether the topic exists, so keep the cached entry
		if t.Topic != nil {
			if old := c.topics.get(*t.Topic); old != nil {
				c.topics.put(old.name, old.snapshot, old.partitions, old.racks, old.requestedAt, time.Now())
			}
		}
	}
}
