package proxy

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// learnVersions records and persists a broker's ApiVersions response.
func (t *brokerTable) learnVersions(addr string, resp *kmsg.ApiVersionsResponse) {
	node := t.nodeOf(addr)
	raw := encodeVersions(resp)

	t.mu.Lock()
	defer t.mu.Unlock()

	if seed := t.versions[anyNode]; node != anyNode && seed != nil && !bytes.Equal(encodeVersions(seed), raw) {
		// The bootstrap server's response may predate an upgrade, and that address may never be dialed again.
		delete(t.versions, anyNode)
		t.updateCommonVersions()
		t.save(versionsKey(anyNode), nil)
	}
	if old := t.versions[node]; old != nil && bytes.Equal(encodeVersions(old), raw) {
		return
	}

	t.versions[node] = resp
	t.updateCommonVersions()
	t.save(versionsKey(node), raw)
}

// loadVersions restores a broker's persisted ApiVersions response. The caller holds mu.
func (t *brokerTable) loadVersions(node int32) {
	if t.versions[node] != nil {
		return
	}

	raw, err := t.proxy.backend().Store.Get(versionsKey(node))
	if err != nil || len(raw) < 2 {
		return
	}

	resp := kmsg.NewPtrApiVersionsResponse()
	resp.Version = int16(binary.BigEndian.Uint16(raw))
	if resp.ReadFrom(raw[2:]) == nil {
		t.versions[node] = resp
	}
}

func versionsKey(node int32) string { return versionsKeyPrefix + "/" + strconv.Itoa(int(node)) }

func encodeVersions(resp *kmsg.ApiVersionsResponse) []byte {
	return resp.AppendTo(binary.BigEndian.AppendUint16(nil, uint16(resp.Version)))
}

// updateCommonVersions recomputes the versions that all brokers support. Brokers that have never responded are assumed
// to match the others. The caller holds mu.
func (t *brokerTable) updateCommonVersions() {
	t.topicIDs = false
	t.commonVersions = nil
	for _, id := range append([]int32{anyNode}, t.currentIDs...) {
		switch resp := t.versions[id]; {
		case resp == nil:
		case t.commonVersions == nil:
			t.commonVersions = resp
		default:
			t.commonVersions = intersectVersions(t.commonVersions, resp)
		}
	}

	if t.commonVersions == nil {
		return
	}

	for _, k := range t.commonVersions.ApiKeys {
		if k.ApiKey == keyMetadata {
			t.topicIDs = k.MaxVersion >= 10
			t.noLookupByID = k.MaxVersion == lastMetadataByName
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

		k.MinVersion = max(k.MinVersion, b.ApiKeys[i].MinVersion)
		k.MaxVersion = min(k.MaxVersion, b.ApiKeys[i].MaxVersion)
		if k.MinVersion <= k.MaxVersion {
			both.ApiKeys = append(both.ApiKeys, k)
		}
	}

	both.SupportedFeatures = nil
	for _, f := range a.SupportedFeatures {
		sameName := func(x kmsg.ApiVersionsResponseSupportedFeature) bool { return x.Name == f.Name }
		i := slices.IndexFunc(b.SupportedFeatures, sameName)
		if i < 0 {
			continue
		}

		f.MinVersion = max(f.MinVersion, b.SupportedFeatures[i].MinVersion)
		f.MaxVersion = min(f.MaxVersion, b.SupportedFeatures[i].MaxVersion)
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

	info := versionInfo{
		upstream:           t.commonVersions,
		topicIDs:           t.topicIDs,
		noLookupByID:       t.noLookupByID,
		clusterID:          t.clusterID,
		nodeID:             node,
		servesOffsetsTopic: t.proxy.config.Topic != nil,
		filter:             t.proxy.config.Filter,
	}

	if resp := t.versions[node]; resp != nil && node != anyNode {
		info.upstream = resp
	}
	return info
}
