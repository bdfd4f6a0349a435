package proxy

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// learnVersions records and persists a broker's ApiVersions response.
func (t *brokerTable) learnVersions(addr string, answer *kmsg.ApiVersionsResponse) {
	node := t.nodeOf(addr)
	raw := encodeVersions(answer)
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.versions[node]; old != nil && bytes.Equal(encodeVersions(old), raw) {
		return
	}
	t.versions[node] = answer
	t.updateCommonVersions()
	t.save(versionsKey(node), raw)
}

// loadVersions restores a broker's persisted ApiVersions response. The caller holds mu.
func (t *brokerTable) loadVersions(node int32) {
	if t.versions[node] != nil {
		return
	}
	raw, err := t.proxy.store.Get(versionsKey(node))
	if err != nil || len(raw) < 2 {
		return
	}
	answer := kmsg.NewPtrApiVersionsResponse()
	answer.Version = int16(binary.BigEndian.Uint16(raw))
	if answer.ReadFrom(raw[2:]) == nil {
		t.versions[node] = answer
	}
}

func versionsKey(node int32) string { return versionsKeyPrefix + "/" + strconv.Itoa(int(node)) }

func encodeVersions(answer *kmsg.ApiVersionsResponse) []byte {
	return answer.AppendTo(binary.BigEndian.AppendUint16(nil, uint16(answer.Version)))
}

// updateCommonVersions recomputes the versions that all brokers support. Brokers that have never responded are assumed
// to match the others. The caller holds mu.
func (t *brokerTable) updateCommonVersions() {
	t.topicIDs, t.commonVersions = false, nil
	for _, id := range append([]int32{anyNode}, t.current...) {
		switch answer := t.versions[id]; {
		case answer == nil:
		case t.commonVersions == nil:
			t.commonVersions = answer
		default:
			t.commonVersions = intersectVersions(t.commonVersions, answer)
		}
	}
	if t.commonVersions == nil {
		return
	}
	for _, k := range t.commonVersions.ApiKeys {
		if k.ApiKey == keyMetadata {
			t.topicIDs, t.needsNames = k.MaxVersion >= 10, k.MaxVersion == lastMetadataByName
		}
	}
}

// intersectVersions returns the API versions and supported features that a and b share. Finalized features are
// cluster-wide, so they are taken from a.
func intersectVersions(a, b *kmsg.ApiVersionsResponse) *kmsg.ApiVersionsResponse {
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

// versionInfo returns the input for ApiVersions responses on a node's listener. It uses that broker's versions if they
// are known. Otherwise, and for the bootstrap listener, which may connect to any broker, it uses the common versions.
func (t *brokerTable) versionInfo(node int32) versionInfo {
	t.mu.RLock()
	defer t.mu.RUnlock()
	k := versionInfo{upstream: t.commonVersions, topicIDs: t.topicIDs, needsNames: t.needsNames, clusterID: t.clusterID, nodeID: node, ownTopic: t.proxy.config.Topic != nil}
	if answer := t.versions[node]; answer != nil && node != anyNode {
		k.upstream = answer
	}
	return k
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
func (t *brokerTable) cachedResponse(req kmsg.Request) (kmsg.Response, cacheState) {
	for _, id := range t.nodes() {
		if _, _, ok := t.advertise(id); !ok {
			t.ensureListener(id)
		}
	}
	t.mu.RLock()
	var brokers []kmsg.MetadataResponseBroker
	for _, id := range t.current {
		if b := t.brokers[id]; b != nil && b.listener != nil {
			brokers = append(brokers, kmsg.MetadataResponseBroker{NodeID: id, Host: t.proxy.advertiseHost, Port: int32(b.port), Rack: b.rack})
		}
	}
	cluster, controller := t.clusterID, t.controller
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
