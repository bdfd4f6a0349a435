package proxy

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// learnVersions keeps a broker's versions, also for the next start.
func (t *table) learnVersions(addr string, answer *kmsg.ApiVersionsResponse) {
	node := t.nodeOf(addr)
	raw := encodeVersions(answer)
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.answers[node]; old != nil && bytes.Equal(encodeVersions(old), raw) {
		return
	}
	t.answers[node] = answer
	t.judgeVersions()
	t.save(versionsKey(node), raw)
}

// loadVersions is called with mu held.
func (t *table) loadVersions(node int32) {
	if t.answers[node] != nil {
		return
	}
	raw, err := t.proxy.store.Get(versionsKey(node))
	if err != nil || len(raw) < 2 {
		return
	}
	answer := kmsg.NewPtrApiVersionsResponse()
	answer.Version = int16(binary.BigEndian.Uint16(raw))
	if answer.ReadFrom(raw[2:]) == nil {
		t.answers[node] = answer
	}
}

func versionsKey(node int32) string { return storedAnswers + "/" + strconv.Itoa(int(node)) }

func encodeVersions(answer *kmsg.ApiVersionsResponse) []byte {
	return answer.AppendTo(binary.BigEndian.AppendUint16(nil, uint16(answer.Version)))
}

// judgeVersions finds what all brokers have in common. It is called with mu held. Brokers never reached are assumed to be
// like the others.
func (t *table) judgeVersions() {
	t.topicIDs, t.common = false, nil
	for _, id := range append([]int32{anyNode}, t.current...) {
		switch answer := t.answers[id]; {
		case answer == nil:
		case t.common == nil:
			t.common = answer
		default:
			t.common = inCommon(t.common, answer)
		}
	}
	if t.common == nil {
		return
	}
	for _, k := range t.common.ApiKeys {
		if k.ApiKey == keyMetadata {
			t.topicIDs, t.byName = k.MaxVersion >= 10, k.MaxVersion == lastByName
		}
	}
}

// inCommon returns what two brokers of one cluster share. Finalized features are the cluster's.
func inCommon(a, b *kmsg.ApiVersionsResponse) *kmsg.ApiVersionsResponse {
	both := *a
	both.ApiKeys = nil
	for _, k := range a.ApiKeys {
		i := slices.IndexFunc(b.ApiKeys, func(x kmsg.ApiVersionsResponseApiKey) bool { return x.ApiKey == k.ApiKey })
		if i < 0 {
			continue
		}
		k.MinVersion, k.MaxVersion = max(k.MinVersion, b.ApiKeys[i].MinVersion), min(k.MaxVersion, b.ApiKeys[i].MaxVersion)
		if k.MinVersion <= k.MaxVersion {
			both.ApiKeys = append(both.ApiKeys, k)
		}
	}
	both.SupportedFeatures = nil
	for _, f := range a.SupportedFeatures {
		i := slices.IndexFunc(b.SupportedFeatures, func(x kmsg.ApiVersionsResponseSupportedFeature) bool { return x.Name == f.Name })
		if i < 0 {
			continue
		}
		f.MinVersion, f.MaxVersion = max(f.MinVersion, b.SupportedFeatures[i].MinVersion), min(f.MaxVersion, b.SupportedFeatures[i].MaxVersion)
		if f.MinVersion <= f.MaxVersion {
			both.SupportedFeatures = append(both.SupportedFeatures, f)
		}
	}
	return &both
}

// known returns the basis of ApiVersions answers on a node's listener: that broker's answer; otherwise, and on the bootstrap
// listener, which leads to any broker, what all brokers share.
func (t *table) known(node int32) known {
	t.mu.RLock()
	defer t.mu.RUnlock()
	k := known{upstream: t.common, topicIDs: t.topicIDs, byName: t.byName, clusterID: t.cluster, nodeID: node, ownTopic: t.proxy.config.Topic != nil}
	if answer := t.answers[node]; answer != nil && node != anyNode {
		k.upstream = answer
	}
	return k
}

// cacheState is how well a request can be served from memory.
type cacheState uint8

const (
	cacheUnusable cacheState = iota // the request is never cached, or no broker is known
	cacheMiss                       // some of its topics are unknown
	cacheHit
)

// cached serves Metadata and DescribeCluster from memory while no broker can be asked. Topics have their last number of
// partitions, but no leaders, which makes clients ask again. On a miss unknown topics have REQUEST_TIMED_OUT, and the response
// to a request for all topics is nil.
func (t *table) cached(req kmsg.Request) (kmsg.Response, cacheState) {
	for _, id := range t.nodes() {
		if _, _, ok := t.advertise(id); !ok {
			t.open(id)
		}
	}
	t.mu.RLock()
	var brokers []kmsg.MetadataResponseBroker
	for _, id := range t.current {
		if b := t.brokers[id]; b != nil && b.listener != nil {
			brokers = append(brokers, kmsg.MetadataResponseBroker{NodeID: id, Host: t.proxy.advertiseHost, Port: int32(b.port), Rack: b.rack})
		}
	}
	cluster, controller := t.cluster, t.control
	t.mu.RUnlock()
	if len(brokers) == 0 {
		return nil, cacheUnusable
	}
	switch req := req.(type) {
	case *kmsg.MetadataRequest:
		resp := req.ResponseKind().(*kmsg.MetadataResponse)
		resp.Brokers, resp.ControllerID = brokers, controller
		if cluster != "" {
			resp.ClusterID = &cluster
		}
		return (&topicCache{table: t}).describe(req, resp)
	case *kmsg.DescribeClusterRequest:
		if req.EndpointType > 1 {
			break
		}
		resp := req.ResponseKind().(*kmsg.DescribeClusterResponse)
		resp.ClusterID, resp.ControllerID = cluster, controller
		for _, b := range brokers {
			resp.Brokers = append(resp.Brokers, kmsg.DescribeClusterResponseBroker{NodeID: b.NodeID, Host: b.Host, Port: b.Port, Rack: b.Rack})
		}
		return resp, cacheHit
	}
	return nil, cacheUnusable
}
