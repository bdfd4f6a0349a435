package proxy

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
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

// kept answers Metadata and DescribeCluster from memory while no broker can be asked; nil for anything else. Topics are
// named with their last number of partitions, but no leaders, which makes clients ask again.
func (t *table) kept(req kmsg.Request) kmsg.Response {
	for _, id := range t.nodes() {
		if _, _, ok := t.advertise(id); !ok {
			t.open(id)
		}
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	if len(t.current) == 0 {
		return nil
	}
	switch req := req.(type) {
	case *kmsg.MetadataRequest:
		return t.keptMetadata(req)
	case *kmsg.DescribeClusterRequest:
		resp := req.ResponseKind().(*kmsg.DescribeClusterResponse)
		if req.EndpointType > 1 {
			return nil
		}
		resp.ClusterID, resp.ControllerID = t.cluster, t.control
		for _, id := range t.current {
			b := t.brokers[id]
			if b == nil || b.listener == nil {
				continue
			}
			x := kmsg.NewDescribeClusterResponseBroker()
			x.NodeID, x.Host, x.Port, x.Rack = id, t.proxy.advertiseHost, int32(b.port), b.rack
			resp.Brokers = append(resp.Brokers, x)
		}
		return resp
	}
	return nil
}

// rememberTopics makes the upstream's client know the topics of a Metadata request, for when no broker can be asked:
// otherwise a consumer that leads its group would assign none of their partitions.
func (p *Proxy) rememberTopics(frame []byte) {
	h, err := wire.ParseRequestHeader(frame)
	if err != nil {
		return
	}
	req, err := wire.DecodeRequest(h, frame)
	if err != nil {
		return
	}
	var names []string
	var ids [][16]byte
	for _, t := range req.(*kmsg.MetadataRequest).Topics {
		if t.Topic == nil {
			if _, known := p.upstream.TopicName(t.TopicID); !known {
				ids = append(ids, t.TopicID)
			}
		} else if _, _, known := p.upstream.Topic(*t.Topic); !known {
			names = append(names, *t.Topic)
		}
	}
	if len(names)+len(ids) > 0 {
		p.upstream.Refresh(names, ids, func(error) {})
	}
}

func (t *table) keptMetadata(req *kmsg.MetadataRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.MetadataResponse)
	if topic.ListsAll(req) {
		kept := false
		if resp.Topics, kept = t.keptList(); !kept || t.proxy.config.Topic == nil {
			return nil // pattern subscribers would give up any that a list lacks
		}
	}
	if t.cluster != "" {
		resp.ClusterID = kmsg.StringPtr(t.cluster)
	}
	resp.ControllerID = t.control
	for _, id := range t.current {
		b := t.brokers[id]
		if b == nil || b.listener == nil {
			continue
		}
		x := kmsg.NewMetadataResponseBroker()
		x.NodeID, x.Host, x.Port, x.Rack = id, t.proxy.advertiseHost, int32(b.port), b.rack
		resp.Brokers = append(resp.Brokers, x)
	}
	for _, asked := range req.Topics {
		x := kmsg.NewMetadataResponseTopic()
		x.Topic, x.TopicID, x.ErrorCode = asked.Topic, asked.TopicID, kerr.LeaderNotAvailable.Code
		name := ""
		if asked.Topic != nil {
			name = *asked.Topic
		} else if known, ok := t.proxy.upstream.TopicName(asked.TopicID); ok {
			name = known
			x.Topic = &known
		}
		if id, partitions, ok := t.proxy.upstream.Topic(name); ok {
			x.TopicID, x.ErrorCode, x.Partitions = id, 0, leaderless(partitions)
		}
		resp.Topics = append(resp.Topics, x)
	}
	return resp
}
