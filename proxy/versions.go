package proxy

import (
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/wire"
)

// versions is a range of versions of an api key, both ends included.
type versions struct{ min, max int16 }

func (v versions) has(version int16) bool { return version >= v.min && version <= v.max }

// maxWithoutTopicIDs is the newest version of OffsetCommit and OffsetFetch that names topics: from 10 on both need
// topic ids, which only brokers with Metadata 10 have (KIP-848, KIP-516).
const maxWithoutTopicIDs = 9

// maxFetch is the newest Fetch whose replies name no addresses (KIP-951); they are never parsed.
const maxFetch = 15

// assumed stands in for an upstream that has never been reached: the versions that Kafka 2.8 and 4.3 have in common, so that
// a client that asked early can keep its connection whatever the upstream is.
var assumed = map[int16]versions{
	keyProduce: {3, 9}, keyFetch: {4, 12}, 2: {1, 6}, 3: {0, 11}, 17: {1, 1}, 19: {2, 7}, 20: {1, 6}, 21: {0, 2},
	22: {0, 4}, 23: {2, 4}, 24: {0, 3}, keyAddOffsetsToTxn: {0, 3}, 26: {0, 3}, keyTxnOffsetCommit: {0, 3}, 29: {1, 2}, 30: {1, 2}, 31: {1, 2},
	32: {1, 4}, 33: {0, 2}, 34: {1, 2}, 35: {1, 2}, 36: {0, 2}, 37: {0, 3}, 38: {1, 2}, 39: {1, 2}, 40: {1, 2},
	41: {1, 2}, 43: {0, 2}, 44: {0, 1}, 45: {0, 0}, 46: {0, 0}, 48: {0, 1}, 49: {0, 1}, 50: {0, 0}, 51: {0, 0},
	57: {0, 0}, 60: {0, 0}, 61: {0, 0},
}

// known is what the proxy knows when a client requests ApiVersions from a listener.
type known struct {
	// upstream is that broker's newest answer, to version 4 at least (features with minimum 0 are left out below); nil:
	// never reached.
	upstream     *kmsg.ApiVersionsResponse
	topicIDs     bool   // every broker has Metadata >= 10
	byName       bool   // and some find no topic by its id (byname.go)
	consumers    bool   // the consumer protocol is served
	showRejected bool   // if not, its heartbeat is advertised all the same
	ownTopic     bool   // requests that may name __consumer_offsets have to be read
	clusterID    string // "" if unknown
	nodeID       int32  // of the listener; -1 for the bootstrap listener
}

// softwareName is the form of a client's name and version (KIP-511, ApiVersionsRequest.isValid).
var softwareName = regexp.MustCompile(`^[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?$`)

// apiVersions answers an ApiVersions request of any version. An error means that it is unreadable, which Kafka answers by
// closing the connection.
func apiVersions(h wire.RequestHeader, frame []byte, k known) (*kmsg.ApiVersionsResponse, error) {
	if ours := *routeOf(keyApiVersions).versions; !ours.has(h.APIVersion) {
		// KIP-511: any client can read version 0, and the range lets it ask again.
		resp := kmsg.NewPtrApiVersionsResponse()
		resp.ErrorCode = kerr.UnsupportedVersion.Code
		resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{shown(keyApiVersions, ours)}
		return resp, nil
	}
	decoded, err := wire.DecodeRequest(h, frame)
	if err != nil {
		return nil, err
	}
	req := decoded.(*kmsg.ApiVersionsRequest)
	resp := req.ResponseKind().(*kmsg.ApiVersionsResponse)
	if resp.ErrorCode = judge(req, k); resp.ErrorCode != 0 {
		return resp, nil
	}
	// librdkafka reports a rejected ConsumerGroupHeartbeat at once, but would wait forever, in silence, for a hidden one.
	k.showRejected = k.showRejected || isLibrdkafka(req)
	resp.ApiKeys = apiKeys(k)
	if k.upstream != nil && req.Version >= 3 {
		showFeatures(resp, k)
	}
	return resp, nil
}

// judge checks what the client says about itself, and about its expected broker (KIP-1242).
func judge(req *kmsg.ApiVersionsRequest, k known) int16 {
	if req.Version >= 3 && !(softwareName.MatchString(req.ClientSoftwareName) && softwareName.MatchString(req.ClientSoftwareVersion)) {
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
	// What we do not know we cannot hold against the client.
	otherCluster := k.clusterID != "" && *req.ClusterID != k.clusterID
	otherNode := k.nodeID >= 0 && req.NodeID != k.nodeID
	if otherCluster || otherNode {
		return kerr.RebootstrapRequired.Code
	}
	return 0
}

func shown(key int16, v versions) kmsg.ApiVersionsResponseApiKey {
	a := kmsg.NewApiVersionsResponseApiKey()
	a.ApiKey, a.MinVersion, a.MaxVersion = key, v.min, v.max
	return a
}

// apiKeys merges the upstream's table with ours, in ascending order.
func apiKeys(k known) []kmsg.ApiVersionsResponseApiKey {
	upstream := assumed
	if k.upstream != nil {
		upstream = make(map[int16]versions, len(k.upstream.ApiKeys))
		for _, a := range k.upstream.ApiKeys {
			upstream[a.ApiKey] = versions{a.MinVersion, a.MaxVersion}
		}
	}
	var keys []kmsg.ApiVersionsResponseApiKey
	for key, v := range upstream {
		r := routeOf(key)
		if r.own || r.hidden {
			continue
		}
		if newest, ok := wire.MaxRewritten(key); ok {
			v.max = min(v.max, newest)
		}
		if r.versions != nil {
			v = versions{max(v.min, r.versions.min), min(v.max, r.versions.max)}
		}
		if r.until != 0 {
			v.max = min(v.max, r.until)
		}
		if k.ownTopic && topic.Concerns(key) {
			v.max = min(v.max, kmsg.RequestForKey(key).MaxVersion())
		}
		if key == keyMetadata && k.consumers && k.byName {
			v.max = max(v.max, firstByID)
		}
		if key == keyProduce {
			v.min = 0 // else old librdkafka turns compression off (KAFKA-18659)
		}
		if key == keySaslHandshake {
			v.min = 0 // v0 is rejected, but librdkafka up to 2.11 sends v1 only if v0 is advertised
		}
		if v.min <= v.max {
			keys = append(keys, shown(key, v))
		}
	}
	for key, r := range routes {
		if !r.own || isOfConsumerProtocol(key) && !k.consumers && !(k.showRejected && key == keyConsumerHeartbeat) {
			continue
		}
		v := *r.versions
		switch key {
		case keyOffsetCommit, keyOffsetFetch:
			if !k.topicIDs {
				v.max = min(v.max, maxWithoutTopicIDs)
			}
		case keyFindCoordinator:
			// Lookups of transactions are forwarded unchanged, so the upstream must know the version.
			if u, ok := upstream[key]; ok {
				v = versions{max(v.min, u.min), min(v.max, u.max)}
			}
		}
		keys = append(keys, shown(key, v))
	}
	slices.SortFunc(keys, func(a, b kmsg.ApiVersionsResponseApiKey) int { return int(a.ApiKey) - int(b.ApiKey) })
	return keys
}

// showFeatures copies the upstream's features into a response of version 3 or newer, as far as we serve them.
func showFeatures(resp *kmsg.ApiVersionsResponse, k known) {
	upstream, hidden := k.upstream, func(name string) bool { return name == consumerFeature && !k.consumers }
	for _, f := range upstream.SupportedFeatures {
		if hidden(f.Name) {
			continue
		}
		if f.MinVersion == 0 && resp.Version < 4 {
			continue // older Java clients fail on a minimum of 0 (KAFKA-17011)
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
