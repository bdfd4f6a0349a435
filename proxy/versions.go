package proxy

import (
	"cmp"
	"regexp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// versions is an inclusive range of API versions.
type versions struct{ min, max int16 }

func (v versions) has(version int16) bool { return version >= v.min && version <= v.max }

func (v versions) intersect(other versions) versions {
	return versions{max(v.min, other.min), min(v.max, other.max)}
}

// maxWithoutTopicIDs is the highest OffsetCommit and OffsetFetch version that uses topic names. v10 needs topic ids,
// which require Metadata v10 on the brokers (KIP-848, KIP-516).
const maxWithoutTopicIDs = 9

// maxFetchVersion is the highest Fetch version whose responses contain no broker addresses (KIP-951), and so need no
// parsing.
const maxFetchVersion = 15

// assumedVersions is advertised if no broker has ever been reached. It is the intersection of Kafka 2.8 and 4.3, so a
// client that connects early can keep its connection whichever version the upstream runs.
var assumedVersions = map[int16]versions{
	keyProduce: {3, 9}, keyFetch: {4, 12}, 2: {1, 6}, 3: {0, 11}, 17: {1, 1}, 19: {2, 7}, 20: {1, 6}, 21: {0, 2},
	22: {0, 4}, 23: {2, 4}, 24: {0, 3}, keyAddOffsetsToTxn: {0, 3}, 26: {0, 3},
	keyTxnOffsetCommit: {0, 3}, 29: {1, 2}, 30: {1, 2}, 31: {1, 2},
	32: {1, 4}, 33: {0, 2}, 34: {1, 2}, 35: {1, 2}, 36: {0, 2}, 37: {0, 3}, 38: {1, 2}, 39: {1, 2}, 40: {1, 2},
	41: {1, 2}, 43: {0, 2}, 44: {0, 1}, 45: {0, 0}, 46: {0, 0}, 48: {0, 1}, 49: {0, 1}, 50: {0, 0}, 51: {0, 0},
	57: {0, 0}, 60: {0, 0}, 61: {0, 0},
}

// versionInfo is the input for an ApiVersions response on one listener.
type versionInfo struct {
	// upstream is the broker's latest ApiVersions response, or nil if it has never been reached. It is requested in v4,
	// because older versions omit features whose minimum is 0.
	upstream           *kmsg.ApiVersionsResponse
	topicIDs           bool   // every broker has Metadata >= 10
	noLookupByID       bool   // some brokers cannot look up topics by id (byname.go)
	consumerProtocol   bool   // the consumer protocol is served
	advertiseHeartbeat bool   // advertise ConsumerGroupHeartbeat even if it is rejected
	servesOffsetsTopic bool   // requests that may involve __consumer_offsets must be decoded
	filter             Filter // so must those that it inspects; nil except in a backfill worker
	clusterID          string // "" if unknown
	nodeID             int32  // of the listener; -1 for the bootstrap listener
}

// softwareName matches a valid client software name or version (KIP-511, ApiVersionsRequest.isValid).
var softwareName = regexp.MustCompile(`^[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?$`)

// apiVersions returns the response to an ApiVersions request of any version. An error means that the request is
// malformed, and the caller closes the connection as Kafka does.
func apiVersions(h wire.RequestHeader, frame []byte, info versionInfo) (*kmsg.ApiVersionsResponse, error) {
	if supported := *routeOf(keyApiVersions).versions; !supported.has(h.APIVersion) {
		// KIP-511: every client can parse v0, and the range tells it which version to retry with.
		resp := kmsg.NewPtrApiVersionsResponse()
		resp.ErrorCode = kerr.UnsupportedVersion.Code
		resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{apiKeyEntry(keyApiVersions, supported)}
		return resp, nil
	}

	decoded, err := wire.DecodeRequest(h, frame)
	if err != nil {
		return nil, err
	}

	req := decoded.(*kmsg.ApiVersionsRequest)
	resp := req.ResponseKind().(*kmsg.ApiVersionsResponse)
	resp.ErrorCode = validateAPIVersions(req, info)
	if resp.ErrorCode != 0 {
		return resp, nil
	}

	info.advertiseHeartbeat = info.advertiseHeartbeat || quirks.IsLibrdkafka(req)
	resp.ApiKeys = apiKeys(info)
	if info.upstream != nil && req.Version >= 3 {
		copyFeatures(resp, info)
	}
	return resp, nil
}

// validateAPIVersions checks the client's software name and version and the broker it expects (KIP-1242), and returns
// an error code.
func validateAPIVersions(req *kmsg.ApiVersionsRequest, info versionInfo) int16 {
	if req.Version >= 3 &&
		!(softwareName.MatchString(req.ClientSoftwareName) && softwareName.MatchString(req.ClientSoftwareVersion)) {
		return kerr.InvalidRequest.Code
	}
	if req.Version < 5 {
		return 0
	}

	if (req.ClusterID == nil) != (req.NodeID == -1) {
		return kerr.InvalidRequest.Code
	}
	if req.ClusterID == nil {
		return 0
	}

	// An id that the proxy does not know cannot be a mismatch.
	otherCluster := info.clusterID != "" && *req.ClusterID != info.clusterID
	otherNode := info.nodeID >= 0 && req.NodeID != info.nodeID
	if otherCluster || otherNode {
		return kerr.RebootstrapRequired.Code
	}
	return 0
}

func apiKeyEntry(key int16, v versions) kmsg.ApiVersionsResponseApiKey {
	return kmsg.ApiVersionsResponseApiKey{ApiKey: key, MinVersion: v.min, MaxVersion: v.max}
}

// apiKeys returns the API versions to advertise, sorted by key: the upstream's merged with the proxy's own.
func apiKeys(info versionInfo) []kmsg.ApiVersionsResponseApiKey {
	upstream := assumedVersions
	if info.upstream != nil {
		upstream = make(map[int16]versions, len(info.upstream.ApiKeys))
		for _, a := range info.upstream.ApiKeys {
			upstream[a.ApiKey] = versions{a.MinVersion, a.MaxVersion}
		}
	}

	var keys []kmsg.ApiVersionsResponseApiKey
	for key, supported := range upstream {
		if r := routeOf(key); r.alwaysAdvertised || r.hidden {
			continue
		}
		if v := info.relayedVersions(key, supported); v.min <= v.max {
			keys = append(keys, apiKeyEntry(key, v))
		}
	}

	for key, r := range routes {
		if r.alwaysAdvertised && !info.hides(key) {
			keys = append(keys, apiKeyEntry(key, info.servedVersions(key, upstream)))
		}
	}

	slices.SortFunc(keys, func(a, b kmsg.ApiVersionsResponseApiKey) int { return cmp.Compare(a.ApiKey, b.ApiKey) })
	return keys
}

// relayedVersions returns the range to advertise for an API of which the upstream supports v. It may be empty.
func (info versionInfo) relayedVersions(key int16, v versions) versions {
	// A client must not choose a version that the proxy would have to read or rewrite, and cannot.
	r := routeOf(key)
	if newest, ok := wire.MaxRewriteVersion(key); ok {
		v.max = min(v.max, newest)
	}
	if r.versions != nil {
		v = v.intersect(*r.versions)
	}

	if r.maxVersion != 0 {
		v.max = min(v.max, r.maxVersion)
	}
	if info.mayDecode(key) {
		v.max = min(v.max, kmsg.RequestForKey(key).MaxVersion())
	}

	// Some clients need to see versions that the upstream lacks (byname.go, package quirks).
	if key == keyMetadata && info.consumerProtocol && info.noLookupByID {
		v.max = max(v.max, firstMetadataByID)
	}
	if quirks.AdvertisesVersion0(key) {
		v.min = 0
	}
	return v
}

// mayDecode reports whether the proxy may have to decode a request that it relays.
func (info versionInfo) mayDecode(key int16) bool {
	req := kmsg.RequestForKey(key)
	if req == nil {
		return false
	}

	r := routeOf(key)
	_, hasTimeout := req.(kmsg.TimeoutRequest) // see adminTimeout
	isFiltered := info.filter != nil && info.filter.Inspects(kmsg.Key(key))
	return r.inspect != nil || r.txn || hasTimeout || isFiltered ||
		(info.servesOffsetsTopic && topic.Concerns(key))
}

// servedVersions returns the range to advertise for an API that the sidecars serve themselves.
func (info versionInfo) servedVersions(key int16, upstream map[int16]versions) versions {
	v := *routeOf(key).versions
	switch key {
	case keyOffsetCommit, keyOffsetFetch:
		if !info.topicIDs {
			v.max = min(v.max, maxWithoutTopicIDs)
		}
	case keyFindCoordinator:
		// Transaction lookups are relayed unchanged, so the upstream must support the version.
		if supported, ok := upstream[key]; ok {
			v = v.intersect(supported)
		}
	}
	return v
}

// hides reports whether an API is left out because the consumer protocol is not served.
func (info versionInfo) hides(key int16) bool {
	if key == keyConsumerHeartbeat && info.advertiseHeartbeat {
		return false
	}
	return isConsumerProtocolKey(key) && !info.consumerProtocol
}

// copyFeatures copies the upstream's features, except hidden ones, into a response of v3 or later.
func copyFeatures(resp *kmsg.ApiVersionsResponse, info versionInfo) {
	upstream := info.upstream
	hidden := func(name string) bool { return name == consumerFeature && !info.consumerProtocol }
	for _, f := range upstream.SupportedFeatures {
		if hidden(f.Name) {
			continue
		}
		if quirks.HidesFeature(f, resp.Version) {
			continue
		}

		resp.SupportedFeatures = append(resp.SupportedFeatures, f)
	}
	for _, f := range upstream.FinalizedFeatures {
		if !hidden(f.Name) {
			resp.FinalizedFeatures = append(resp.FinalizedFeatures, f)
		}
	}
	resp.FinalizedFeaturesEpoch = upstream.FinalizedFeaturesEpoch
	resp.ZkMigrationReady = upstream.ZkMigrationReady
}
