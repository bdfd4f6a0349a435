package lab

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Redpanda is a stand-in for Redpanda 24.3: a relay in front of Apache Kafka that reports Redpanda's API versions and
// cluster ids, and therefore no topic ids and no KIP-848. It also responds to a replaced placeholder as Redpanda does.
// Its __consumer_offsets is laid out like Redpanda's (redpanda_log.go). All other behavior is Kafka's.
type Redpanda struct {
	relay     Relay
	log       redpandaLog
	clusterID atomic.Pointer[string]
}

// Cluster ids as Redpanda reports them. The first two share the 12 bytes that sidecars gossip in full.
const (
	RedpandaID           = "redpanda.3f9c1b7e-5a42-4d0b-9c66-0e8a7d21f4b5"
	OtherRedpandaID      = "redpanda.3f90d6a2-81c7-4e39-b1f0-6b54c9e3a708"
	InitializingRedpanda = "redpanda.initializing"
)

// redpandaMaxVersions are from Redpanda's request handlers. Other APIs keep Kafka's versions, except that those after
// lastRedpandaKey are hidden.
var redpandaMaxVersions = map[kmsg.Key]int16{
	kmsg.Produce: 7, kmsg.Fetch: 11, kmsg.ListOffsets: 4, kmsg.Metadata: 8, kmsg.OffsetCommit: 8, kmsg.OffsetFetch: 7,
	kmsg.FindCoordinator: 3, kmsg.JoinGroup: 6, kmsg.Heartbeat: 4, kmsg.LeaveGroup: 4, kmsg.SyncGroup: 4,
	kmsg.DescribeGroups: 5, kmsg.ListGroups: 4, kmsg.ApiVersions: 3, kmsg.InitProducerID: 3, kmsg.TxnOffsetCommit: 3,
	kmsg.DescribeConfigs: 4, kmsg.DeleteGroups: 2, kmsg.OffsetDelete: 0,
}

const lastRedpandaKey = kmsg.AlterClientQuotas

// StartRedpanda starts the stand-in in front of a broker, with the cluster id RedpandaID.
func StartRedpanda(broker string) (*Redpanda, error) {
	r := &Redpanda{}
	r.log.pending = map[string][]redpandaEntry{}
	r.SetClusterID(RedpandaID)
	r.relay.OnRequest, r.relay.OnResponse = checkRedpandaVersion, r.editResponse
	return r, r.relay.Start(broker)
}

// Addr returns the bootstrap address.
func (r *Redpanda) Addr() string { return r.relay.Addr() }

// Close closes all listeners and connections.
func (r *Redpanda) Close() { r.relay.Close() }

// SetClusterID changes the id in later Metadata responses.
func (r *Redpanda) SetClusterID(id string) { r.clusterID.Store(&id) }

// checkRedpandaVersion closes the connection of a request that was not advertised.
func checkRedpandaVersion(e *Exchange) error {
	limit, limited := redpandaMaxVersions[e.Key]
	switch tooNew := limited && e.Version > limit; {
	case tooNew && e.Key == kmsg.ApiVersions: // Kafka must not see version 5, whose cluster id it would refuse
		e.Request = kmsg.NewRequestFormatter().AppendRequest(nil, &kmsg.ApiVersionsRequest{}, e.correlationID)[4:]
	case tooNew || e.Key > lastRedpandaKey:
		return fmt.Errorf("unsupported request %s v%d", e.Key.Name(), e.Version)
	}
	return nil
}

func (r *Redpanda) editResponse(e *Exchange) error {
	if err := r.log.observe(e); err != nil {
		return err
	}
	switch e.Key {
	case kmsg.Metadata:
		return e.EditResponse(func(resp kmsg.Response) { resp.(*kmsg.MetadataResponse).ClusterID = r.clusterID.Load() })
	case kmsg.JoinGroup:
		return e.EditResponse(func(resp kmsg.Response) { listReplacedLeader(resp.(*kmsg.JoinGroupResponse)) })
	case kmsg.ApiVersions:
		errorCode := int16(0)
		if e.Version > redpandaMaxVersions[e.Key] {
			e.Version, errorCode = 0, kerr.UnsupportedVersion.Code // KIP-511
		}
		return e.EditResponse(func(resp kmsg.Response) { showRedpandaVersions(resp.(*kmsg.ApiVersionsResponse), errorCode) })
	}
	return nil
}

// listReplacedLeader names a placeholder that has replaced the leader of a stable group as its leader, and lists it as
// a member (update_static_member_and_rebalance). Kafka names the old leader and lists nobody.
func listReplacedLeader(resp *kmsg.JoinGroupResponse) {
	const placeholder = "offset-sidecar."
	if len(resp.Members) == 0 && strings.HasPrefix(resp.MemberID, placeholder) && strings.HasPrefix(resp.LeaderID, placeholder) {
		resp.LeaderID, resp.Members = resp.MemberID, []kmsg.JoinGroupResponseMember{{MemberID: resp.MemberID}}
	}
}

func showRedpandaVersions(resp *kmsg.ApiVersionsResponse, errorCode int16) {
	resp.ErrorCode = errorCode
	resp.ApiKeys = slices.DeleteFunc(resp.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return kmsg.Key(k.ApiKey) > lastRedpandaKey
	})
	for i, k := range resp.ApiKeys {
		if limit, ok := redpandaMaxVersions[kmsg.Key(k.ApiKey)]; ok {
			resp.ApiKeys[i].MaxVersion = min(k.MaxVersion, limit)
		}
	}
	resp.SupportedFeatures, resp.FinalizedFeatures, resp.FinalizedFeaturesEpoch = nil, nil, -1
}
