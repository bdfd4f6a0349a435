package proxy

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The topics that clients name in Metadata requests are cached for an outage of the upstream, and stored for a restart
// during one. A consumer that leads its group needs them to assign partitions.

const (
	usedTopicsKey = "proxy/used-topics" // lines in topicLineFormat
	maxUsedTopics = 2048                // topics stored; the upstream client keeps more in memory
)

// rememberTopics caches the topics of a Metadata request that the upstream has responded to.
func (p *Proxy) rememberTopics(frame []byte) {
	h, err := wire.ParseRequestHeader(frame)
	if err != nil {
		return
	}

	// A request for more topics than can be stored surveys the cluster. Following them all would cost as much again.
	req, err := wire.DecodeRequest(h, frame)
	if err != nil || len(req.(*kmsg.MetadataRequest).Topics) > maxUsedTopics {
		return
	}

	var known, names []string
	var ids [][16]byte
	for _, t := range req.(*kmsg.MetadataRequest).Topics {
		switch found, ok := p.describedTopic(t); {
		case ok:
			known = append(known, found.Name)
		case quirks.AsksByID(&t):
			ids = append(ids, t.TopicID)
		default:
			names = append(names, *t.Topic)
		}
	}

	p.table.rememberUsed(known)
	if len(names)+len(ids) == 0 {
		return
	}

	p.upstream.Refresh(names, ids, func(err error) {
		if err != nil {
			return
		}
		refreshed := slices.Clone(names)
		for _, id := range ids {
			if name, ok := p.upstream.TopicName(id); ok {
				refreshed = append(refreshed, name)
			}
		}
		p.table.rememberUsed(refreshed)
	})
}

// describedTopic looks up a topic in the upstream client's metadata.
func (p *Proxy) describedTopic(requested kmsg.MetadataRequestTopic) (t wire.ListedTopic, known bool) {
	if quirks.AsksByID(&requested) {
		t.Name, known = p.upstream.TopicName(requested.TopicID)
		if !known {
			return t, false
		}
	} else {
		t.Name = *requested.Topic
	}
	t.ID, t.Partitions, known = p.upstream.Topic(t.Name)
	return t, known
}

// rememberUsed stores these topics as the upstream client knows them, and removes those that it does not know.
func (t *brokerTable) rememberUsed(names []string) {
	if len(names) == 0 {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	changed := false

	// A full table keeps what the upstream client still knows, which forgets a topic after an hour without use.
	if len(t.usedTopics) >= maxUsedTopics {
		recent := t.proxy.upstream.TopicNames()
		slices.Sort(recent)
		changed = t.filterUsedTopics(func(name string) bool {
			_, found := slices.BinarySearch(recent, name)
			return found
		})
	}

	for _, name := range names {
		old, stored := t.usedTopics[name]
		current, known := t.proxy.describedTopic(kmsg.MetadataRequestTopic{Topic: &name})
		fits := stored || len(t.usedTopics) < maxUsedTopics
		switch {
		case !known && stored:
			delete(t.usedTopics, name)
			changed = true
		case known && current != old && fits:
			t.usedTopics[name] = current
			changed = true
		}
	}

	if changed {
		t.saveUsed()
	}
}

// pruneUsed removes the topics that are missing from a sorted list of all topics. The caller holds mu.
func (t *brokerTable) pruneUsed(all []wire.ListedTopic) {
	listed := func(name string) bool {
		byName := func(t wire.ListedTopic, name string) int { return strings.Compare(t.Name, name) }
		_, found := slices.BinarySearchFunc(all, name, byName)
		return found
	}
	if t.filterUsedTopics(listed) {
		t.saveUsed()
	}
}

// filterUsedTopics removes the topics that keep rejects, and reports whether there were any. The caller holds mu.
func (t *brokerTable) filterUsedTopics(keep func(name string) bool) bool {
	before := len(t.usedTopics)
	maps.DeleteFunc(t.usedTopics, func(name string, _ wire.ListedTopic) bool { return !keep(name) })
	return len(t.usedTopics) < before
}

// saveUsed queues usedTopics for saving. The caller holds mu.
func (t *brokerTable) saveUsed() {
	var raw []byte
	for _, used := range t.usedTopics {
		raw = fmt.Appendf(raw, topicLineFormat, used.Name, used.ID, used.Partitions, used.Internal)
	}
	t.save(usedTopicsKey, raw)
}

// topicCache looks up the topics of one request: in the upstream client, which has the newest data, then in what is
// stored.
type topicCache struct {
	table    *brokerTable
	byName   map[string]wire.ListedTopic // stored topics; nil until load
	byID     map[[16]byte]wire.ListedTopic
	complete bool // they include a list of all topics
}

// load parses the stored topics on first use. The used topics take precedence over the list of all topics.
func (c *topicCache) load() {
	if c.byName != nil {
		return
	}

	c.table.mu.RLock()
	list := c.table.topicList
	used := maps.Clone(c.table.usedTopics)
	c.table.mu.RUnlock()

	c.byName, c.complete = parseTopics(list)
	c.complete = c.complete && list != nil
	for _, t := range used {
		c.update(t)
	}

	c.byID = map[[16]byte]wire.ListedTopic{}
	for _, t := range c.byName {
		c.byID[t.ID] = t
	}
	delete(c.byID, [16]byte{})
}

// update replaces a topic with newer data. Only the list tells whether it is internal.
func (c *topicCache) update(t wire.ListedTopic) {
	t.Internal = c.byName[t.Name].Internal
	c.byName[t.Name] = t
}

func (c *topicCache) find(requested kmsg.MetadataRequestTopic) (t wire.ListedTopic, known bool) {
	if t, known = c.table.proxy.describedTopic(requested); known {
		return t, true
	}
	c.load()
	if quirks.AsksByID(&requested) {
		t, known = c.byID[requested.TopicID]
	} else {
		t, known = c.byName[*requested.Topic]
	}
	return t, known
}

// describe adds the requested topics to resp. Its results are those of brokerTable.cachedResponse.
func (c *topicCache) describe(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) (kmsg.Response, cacheState) {
	if topic.ListsAll(req) {
		return c.describeAll(resp)
	}

	state := cacheHit
	for _, requested := range req.Topics {
		found, known := c.find(requested)
		t := leaderless(found)
		if !known {
			t.Topic = requested.Topic
			t.TopicID = requested.TopicID
			t.ErrorCode = kerr.RequestTimedOut.Code
			t.Partitions = nil
			state = cacheMiss
		}

		resp.Topics = append(resp.Topics, t)
	}
	return resp, state
}

// describeAll adds all topics to resp. It needs a whole list, because pattern subscribers drop any topic that is
// missing.
func (c *topicCache) describeAll(resp *kmsg.MetadataResponse) (kmsg.Response, cacheState) {
	p := c.table.proxy

	// The list is maintained only if the local offsets topic is served.
	c.load()
	if !c.complete || p.config.Topic == nil {
		return nil, cacheMiss
	}

	for _, name := range p.upstream.TopicNames() {
		if t, known := p.describedTopic(kmsg.MetadataRequestTopic{Topic: &name}); known {
			c.update(t)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(c.byName)) {
		resp.Topics = append(resp.Topics, leaderless(c.byName[name]))
	}
	return resp, cacheHit
}

// leaderless describes a topic whose partitions have no leader.
func leaderless(listed wire.ListedTopic) kmsg.MetadataResponseTopic {
	t := kmsg.NewMetadataResponseTopic()
	t.Topic = &listed.Name
	t.TopicID = listed.ID
	t.IsInternal = listed.Internal
	for i := range listed.Partitions {
		p := kmsg.NewMetadataResponseTopicPartition()
		p.Partition = i
		p.ErrorCode = kerr.LeaderNotAvailable.Code
		p.Leader = -1
		t.Partitions = append(t.Partitions, p)
	}
	return t
}

// cacheState is the result of a cache lookup.
type cacheState uint8

const (
	cacheUnusable cacheState = iota // the request is never cached, or no broker is known
	cacheMiss                       // some of its topics are unknown
	cacheHit
)

// cachedResponse builds a Metadata or DescribeCluster response for use while no broker is reachable. Topics have their
// last known partition count but no leaders, so clients retry. On a miss, unknown topics carry REQUEST_TIMED_OUT, and
// the response is nil if the request was for all topics.
func (t *brokerTable) cachedResponse(req kmsg.Request, via *listener) (kmsg.Response, cacheState) {
	for _, id := range t.nodes() {
		if _, _, ok := t.advertise(id); !ok {
			t.ensureListener(id)
		}
	}

	t.mu.RLock()
	var brokers []kmsg.MetadataResponseBroker
	for _, id := range t.currentIDs {
		if b := t.brokers[id]; b != nil && b.listener != nil {
			host, port := via.addressFor(t.proxy.advertiseHost, int32(b.port))
			brokers = append(brokers, kmsg.MetadataResponseBroker{NodeID: id, Host: host, Port: port, Rack: b.rack})
		}
	}

	cluster := t.clusterID
	controller := t.controller
	t.mu.RUnlock()

	if len(brokers) == 0 {
		return nil, cacheUnusable
	}

	switch req := req.(type) {
	case *kmsg.MetadataRequest:
		resp := req.ResponseKind().(*kmsg.MetadataResponse)
		resp.Brokers = brokers
		resp.ControllerID = controller
		if cluster != "" {
			resp.ClusterID = &cluster
		}

		return (&topicCache{table: t}).describe(req, resp)
	case *kmsg.DescribeClusterRequest:
		// Type 1 asks for the brokers. The controllers are not cached (KIP-919).
		if req.EndpointType > 1 {
			break
		}

		resp := req.ResponseKind().(*kmsg.DescribeClusterResponse)
		resp.ClusterID = cluster
		resp.ControllerID = controller
		for _, b := range brokers {
			resp.Brokers = append(resp.Brokers, kmsg.DescribeClusterResponseBroker{
				NodeID: b.NodeID, Host: b.Host, Port: b.Port, Rack: b.Rack,
			})
		}

		return resp, cacheHit
	}
	return nil, cacheUnusable
}
