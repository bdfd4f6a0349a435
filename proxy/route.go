package proxy

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
)

// What becomes of a request is decided in this file: by the row of its api key in routes, as soon as its header is read. Where
// requests of one key go different ways, the row names a function that looks into the request. A new api of Kafka needs a row here;
// one that the coordinator answers also needs its schema in wire/strict.go, and a row in coordinator/api.

// action is what the proxy does with a request.
type action uint8

const (
	pass    action = iota // to the upstream and back, same bytes
	rewrite               // to the upstream; the reply's addresses become ours (wire.RewriteResponse)
	// coordinate: to the active coordinator, which is ours or, over a link, another sidecar's (Proxy.target). It answers, or relays
	// the request to the upstream's group coordinator if the group is at home there.
	coordinate
	local  // answered by the proxy from what it knows (answerVersions, findGroup)
	refuse // answered by the proxy with an error (unsupported)
)

// route says what becomes of requests, and why.
type route struct {
	action action
	reason string
	look   look // if set, it finds those that go another way

	// Of requests for the upstream.
	bound      bool // only the broker that they were sent to may answer; else any live one may
	txn        bool // that broker coordinates the transaction: while it is down, the client is told to look for another
	repeatable bool // asking twice is harmless, so another broker is asked soon

	// Of requests for the coordinator.
	rebalance bool // they may wait for those of other members, or delay them, so they never wait for memory
	attended  bool // they are dropped if their client has gone meanwhile

	// Of the api key's versions, which clients learn from ApiVersions.
	hidden   bool      // none is shown, even if the upstream has some
	versions *versions // that we can read; nil: we need not
	own      bool      // these are shown whatever the upstream has; else only those that it has, too
	until    int16     // newer ones are not served; 0: all are
	since    int16     // older ones go another way
	older    *route    // namely this one
}

// look examines a request and gives its route; nil: that of its row. An error is the client's mistake and ends its connection.
type look func(*Proxy, request) (*route, error)

// request is what a decision may depend on.
type request struct {
	wire.RequestHeader
	frame  []byte      // nil if it is too large to look into
	size   int         // of such a frame
	client core.Client // unless it was forwarded
	peer   bool        // another sidecar has forwarded it
}

// decode gives the request, nil if it cannot be read: then its broker may judge it.
func (q request) decode() kmsg.Request {
	if q.frame == nil {
		return nil
	}
	req, err := wire.DecodeRequest(q.RequestHeader, q.frame)
	if err != nil {
		return nil
	}
	return req
}

const (
	ofNewLeaders    = "replies from version 10 on name new leaders' addresses (KIP-951)"
	ofAllBrokers    = "names all brokers"
	ofPlacement     = "groups are placed here; other kinds go upstream, and replies name brokers"
	ofVersions      = "decides what clients send, and must work while the broker is down"
	ofConfiguration = "a broker's own configuration; others any broker has"
	ofPartition     = "a matter of the partitions' leader"
	ofTransaction   = "a matter of the transaction's coordinator"
	ofCluster       = "any broker answers it, or hands it to the controller"
	ofConnection    = "a matter of this connection"
	ofTokens        = "the client's tokens would follow without frames, and nobody could tell where requests begin again"
	ofGroup         = "group and offset requests are for the coordinator, which relays those of groups that live upstream"
	ofRelayed       = "transactions and these kinds of groups live upstream: the coordinator relays their requests"
	ofDirectories   = "a matter of that broker's directories"
	ofBrokers       = "only brokers and controllers send it"
	ofTelemetry     = "KIP-714: a broker takes pushes for its own subscriptions; brokers have both or neither"
	ofNextGroups    = "KIP-848 is not shown to clients (protocols.go)"
	ofShare         = "a matter of the partitions' leader and of this connection; replies name new leaders' addresses"
)

func toAnyBroker(reason string) route  { return route{action: pass, reason: reason} }
func toThisBroker(reason string) route { return route{action: pass, bound: true, reason: reason} }
func toTransaction() route             { return route{action: pass, bound: true, txn: true, reason: ofTransaction} }
func brokersOnly() route               { return route{action: pass, bound: true, hidden: true, reason: ofBrokers} }
func refused(reason string) route      { return route{action: refuse, reason: reason} }

// toCoordinator is for requests that our coordinator answers, in every version that a supported upstream serves (translate.go).
func toCoordinator(from, to int16) route {
	return route{action: coordinate, reason: ofGroup, versions: &versions{from, to}, own: true}
}

// relayed is for requests that only the upstream's coordinator executes. Kafka 4.4's versions.
func relayed(from, to int16) route {
	return route{action: coordinate, reason: ofRelayed, versions: &versions{from, to}}
}

// here is for requests that the proxy answers itself.
func here(from, to int16, reason string) route {
	return route{action: local, reason: reason, versions: &versions{from, to}, own: true}
}

func (r route) readIn(from, to int16) route { r.versions = &versions{from, to}; return r }
func (r route) upTo(version int16) route    { r.until = version; return r }
func (r route) repeated() route             { r.repeatable = true; return r }
func (r route) ofRebalance() route          { r.rebalance = true; return r }
func (r route) unlessGone() route           { r.attended = true; return r }
func (r route) rewritten() route            { r.action = rewrite; return r }
func (r route) except(f look) route         { r.look = f; return r }

// before gives another route to older versions.
func (r route) before(version int16, older route) route {
	r.since, r.older = version, &older
	return r
}

// routes has every api key of Kafka up to 4.4. A test compares it with the message definitions of the kafka-clients jar: it
// fails on a key that is missing here, and on a field that looks like a broker's address and is neither rewritten nor listed
// there with a reason.
var routes = map[int16]route{
	0:  toThisBroker(ofNewLeaders).rewritten().before(10, toThisBroker(ofPartition)), // Produce
	1:  toThisBroker(ofPartition).upTo(maxFetch),                                     // Fetch; replies name addresses from 16 on
	2:  toThisBroker(ofPartition),                                                    // ListOffsets
	3:  toAnyBroker(ofAllBrokers).rewritten().repeated(),                             // Metadata; its topics are remembered for when no broker answers (rememberTopics)
	4:  brokersOnly(),                                                                // LeaderAndIsr
	5:  brokersOnly(),                                                                // StopReplica
	6:  brokersOnly(),                                                                // UpdateMetadata
	7:  brokersOnly(),                                                                // ControlledShutdown
	8:  toCoordinator(1, 10),                                                         // OffsetCommit; v0 of this and the next is for offsets in ZooKeeper
	9:  toCoordinator(1, 10),                                                         // OffsetFetch
	10: here(0, 6, ofPlacement).except(forTransactions),                              // FindCoordinator
	11: toCoordinator(0, 9).ofRebalance(),                                            // JoinGroup
	12: toCoordinator(0, 4).ofRebalance(),                                            // Heartbeat
	13: toCoordinator(0, 5).ofRebalance(),                                            // LeaveGroup
	14: toCoordinator(0, 5).ofRebalance(),                                            // SyncGroup
	15: toCoordinator(0, 6),                                                          // DescribeGroups
	16: toCoordinator(0, 5),                                                          // ListGroups; a broker's listener shows those that we place there (filter)
	17: toThisBroker(ofConnection).before(1, refused(ofTokens)),                      // SaslHandshake
	18: here(0, 5, ofVersions),                                                       // ApiVersions; 5: KIP-1242
	19: toAnyBroker(ofCluster),                                                       // CreateTopics
	20: toAnyBroker(ofCluster),                                                       // DeleteTopics
	21: toThisBroker(ofPartition),                                                    // DeleteRecords
	22: toTransaction().except(withoutTransactions),                                  // InitProducerId
	23: toThisBroker(ofPartition),                                                    // OffsetForLeaderEpoch
	24: toTransaction(),                                                              // AddPartitionsToTxn
	25: toTransaction().readIn(0, 4).except(offsetsRefused),                          // AddOffsetsToTxn; the coordinator learns of the upstream's refusal (learnDenied)
	26: toTransaction().unlessGone(),                                                 // EndTxn
	27: toThisBroker(ofPartition),                                                    // WriteTxnMarkers; the admin client aborts transactions with it
	28: relayed(0, 6).unlessGone(),                                                   // TxnOffsetCommit
	29: toAnyBroker(ofCluster),                                                       // DescribeAcls
	30: toAnyBroker(ofCluster),                                                       // CreateAcls
	31: toAnyBroker(ofCluster),                                                       // DeleteAcls
	32: toThisBroker(ofConfiguration).except(otherResources),                         // DescribeConfigs
	33: toThisBroker(ofConfiguration).except(otherResources),                         // AlterConfigs
	34: toThisBroker(ofDirectories),                                                  // AlterReplicaLogDirs
	35: toThisBroker(ofDirectories),                                                  // DescribeLogDirs
	36: toThisBroker(ofConnection),                                                   // SaslAuthenticate
	37: toAnyBroker(ofCluster),                                                       // CreatePartitions
	38: toAnyBroker(ofCluster),                                                       // CreateDelegationToken
	39: toAnyBroker(ofCluster),                                                       // RenewDelegationToken
	40: toAnyBroker(ofCluster),                                                       // ExpireDelegationToken
	41: toAnyBroker(ofCluster),                                                       // DescribeDelegationToken
	42: toCoordinator(0, 3),                                                          // DeleteGroups
	43: toAnyBroker(ofCluster),                                                       // ElectLeaders
	44: toThisBroker(ofConfiguration).except(otherResources),                         // IncrementalAlterConfigs
	45: toAnyBroker(ofCluster),                                                       // AlterPartitionReassignments
	46: toAnyBroker(ofCluster),                                                       // ListPartitionReassignments
	47: toCoordinator(0, 0),                                                          // OffsetDelete
	48: toAnyBroker(ofCluster),                                                       // DescribeClientQuotas
	49: toAnyBroker(ofCluster),                                                       // AlterClientQuotas
	50: toAnyBroker(ofCluster),                                                       // DescribeUserScramCredentials
	51: toAnyBroker(ofCluster),                                                       // AlterUserScramCredentials
	52: brokersOnly(),                                                                // Vote
	53: brokersOnly(),                                                                // BeginQuorumEpoch
	54: brokersOnly(),                                                                // EndQuorumEpoch
	55: toAnyBroker(ofCluster),                                                       // DescribeQuorum
	56: brokersOnly(),                                                                // AlterPartition
	57: toAnyBroker(ofCluster),                                                       // UpdateFeatures
	58: brokersOnly(),                                                                // Envelope
	59: brokersOnly(),                                                                // FetchSnapshot
	60: toAnyBroker(ofAllBrokers).rewritten().repeated(),                             // DescribeCluster
	61: toThisBroker(ofPartition),                                                    // DescribeProducers
	62: brokersOnly(),                                                                // BrokerRegistration
	63: brokersOnly(),                                                                // BrokerHeartbeat
	64: toAnyBroker(ofCluster),                                                       // UnregisterBroker
	65: toTransaction(),                                                              // DescribeTransactions
	66: toTransaction(),                                                              // ListTransactions; each broker has those it coordinates
	67: brokersOnly(),                                                                // AllocateProducerIds
	68: toCoordinator(0, 1).ofRebalance(),                                            // ConsumerGroupHeartbeat
	69: toCoordinator(0, 1),                                                          // ConsumerGroupDescribe
	70: brokersOnly(),                                                                // ControllerRegistration
	71: toThisBroker(ofTelemetry),                                                    // GetTelemetrySubscriptions
	72: toThisBroker(ofTelemetry),                                                    // PushTelemetry
	73: brokersOnly(),                                                                // AssignReplicasToDirs
	74: toAnyBroker(ofCluster),                                                       // ListConfigResources
	75: toAnyBroker(ofCluster).repeated(),                                            // DescribeTopicPartitions
	76: relayed(1, 1).ofRebalance(),                                                  // ShareGroupHeartbeat
	77: relayed(1, 1),                                                                // ShareGroupDescribe
	78: toThisBroker(ofShare).rewritten(),                                            // ShareFetch
	79: toThisBroker(ofShare).rewritten(),                                            // ShareAcknowledge
	80: toAnyBroker(ofCluster),                                                       // AddRaftVoter
	81: toAnyBroker(ofCluster),                                                       // RemoveRaftVoter
	82: brokersOnly(),                                                                // UpdateRaftVoter
	83: brokersOnly(),                                                                // InitializeShareGroupState
	84: brokersOnly(),                                                                // ReadShareGroupState
	85: brokersOnly(),                                                                // WriteShareGroupState
	86: brokersOnly(),                                                                // DeleteShareGroupState
	87: brokersOnly(),                                                                // ReadShareGroupStateSummary
	88: relayed(0, 1).ofRebalance(),                                                  // StreamsGroupHeartbeat
	89: relayed(0, 1),                                                                // StreamsGroupDescribe
	90: relayed(0, 1),                                                                // DescribeShareGroupOffsets
	91: relayed(0, 0),                                                                // AlterShareGroupOffsets
	92: relayed(0, 0),                                                                // DeleteShareGroupOffsets
	93: relayed(0, 0),                                                                // StreamsGroupTopologyDescriptionUpdate
	94: toAnyBroker(ofCluster),                                                       // UnregisterController
}

// Api keys that the code names.
const (
	keyProduce           = 0
	keyFetch             = 1
	keyMetadata          = 3
	keyOffsetCommit      = 8
	keyOffsetFetch       = 9
	keyFindCoordinator   = 10
	keyListGroups        = 16
	keySaslHandshake     = 17
	keyApiVersions       = 18
	keyAddOffsetsToTxn   = 25
	keyTxnOffsetCommit   = 28
	keySaslAuthenticate  = 36
	keyDeleteGroups      = 42
	keyConsumerHeartbeat = 68
	keyConsumerDescribe  = 69
	keyShareFetch        = 78
	keyShareAcknowledge  = 79
)

// rows are the routes by api key in a slice: every request looks for its own.
var rows = func() []*route {
	all := make([]*route, slices.Max(slices.Collect(maps.Keys(routes)))+1)
	for key, r := range routes {
		all[key] = &r
	}
	return all
}()

var (
	unknownKey = toThisBroker("unknown api key")
	notShown   = refused(ofNextGroups)
)

// routeOf returns the row of an api key. Unknown ones pass untouched, and only their own broker answers them.
func routeOf(key int16) *route {
	if key >= 0 && int(key) < len(rows) && rows[key] != nil {
		return rows[key]
	}
	return &unknownKey
}

// served says whether a request may go on. For requests that we answer, rewrite or examine, we treat an unknown version like
// Kafka: it closes the connection (except for ApiVersions, which has KIP-511). So does Fetch above the advertised version, as
// its reply could name a real address. Other keys are for the upstream to judge.
func served(key, version int16) bool {
	r := routeOf(key)
	if r.versions != nil {
		return key == keyApiVersions || r.versions.has(version)
	}
	if newest, ok := wire.MaxRewritten(key); ok {
		return version <= newest
	}
	return r.until == 0 || version <= r.until
}

// decide says what becomes of a request, as far as its header tells.
func decide(h wire.RequestHeader) *route {
	r := routeOf(h.APIKey)
	if r.older != nil && h.APIVersion < r.since {
		return r.older
	}
	return r
}

// toUpstream says whether a broker gets the request.
func (r *route) toUpstream() bool { return r.action == pass || r.action == rewrite }

// mayNameTopic says whether a request for the upstream is searched for our own __consumer_offsets first (topic.go).
func (p *Proxy) mayNameTopic(h wire.RequestHeader, size int) bool {
	return p.config.Topic != nil && topic.Concerns(h.APIKey) && size <= wire.MaxDecoded
}

// fromPeer is the route of a request that another sidecar has sent.
func (p *Proxy) fromPeer(h wire.RequestHeader, frame []byte) *route {
	r := decide(h)
	if p.config.Topic != nil && topic.ReadsLog(h.APIKey) {
		return &forOwnTopic
	}
	if r.look != nil {
		r, _ = r.another(p, request{RequestHeader: h, frame: frame, peer: true})
	}
	return r
}

// forOwnTopic: like requests of a rebalance they wait for long, and must not keep commits out.
var forOwnTopic = route{action: coordinate, reason: "the active sidecar has the newest records of our own topic"}.ofRebalance()

// another is the route of a request whose row has a look function: the row itself, or the one that the function gives.
func (r *route) another(p *Proxy, q request) (*route, error) {
	other, err := r.look(p, q)
	if other == nil {
		return r, err
	}
	return other, err
}

// forTransactions: transactions are the upstream's, so any broker says who coordinates them.
func forTransactions(_ *Proxy, q request) (*route, error) {
	if req, _ := q.decode().(*kmsg.FindCoordinatorRequest); req != nil && findsTransaction(req) {
		return new(toAnyBroker(ofPlacement).rewritten().repeated()), nil
	}
	return nil, nil
}

// withoutTransactions: a producer without transactions gets its id from any broker.
func withoutTransactions(_ *Proxy, q request) (*route, error) {
	if req, _ := q.decode().(*kmsg.InitProducerIDRequest); req != nil && req.TransactionalID == nil {
		return new(toAnyBroker(ofCluster)), nil
	}
	return nil, nil
}

// offsetsRefused: a producer announces that it will commit a group's offsets, which some groups may not.
func offsetsRefused(p *Proxy, q request) (*route, error) {
	if q.frame == nil {
		return nil, blame(tracing.MistakeFrameSize, "an AddOffsetsToTxn request of %d bytes, more than %d", q.size, maxLookedInto)
	}
	req, err := wire.DecodeRequest(q.RequestHeader, q.frame)
	switch {
	case err != nil:
		return nil, blame(tracing.MistakeRequest, "a request that Kafka would not read either: %v", err)
	case !p.coordinator.Transacts(req.(*kmsg.AddOffsetsToTxnRequest).Group, q.client):
		return new(refused(ofTransaction)), nil
	}
	return nil, nil
}

// otherResources: a broker's own configuration only that broker has, others any. The coordinator gets what moves a group, what
// names a group's configuration while the consumer protocol is served and, from another sidecar, what asks for its report.
func otherResources(p *Proxy, q request) (*route, error) {
	ours, groups, bound := false, false, false
	named := func(t kmsg.ConfigResourceType, name string) {
		groups, bound = groups || router.IsGroup(t), bound || ofOneBroker(t, name)
	}
	switch req := q.decode().(type) {
	case nil:
		bound = true
	case *kmsg.DescribeConfigsRequest:
		for _, r := range req.Resources {
			named(r.ResourceType, r.ResourceName)
		}
		if coordinator.IsReport(req) {
			ours, groups = q.peer, false
		}
	case *kmsg.AlterConfigsRequest:
		for _, r := range req.Resources {
			named(r.ResourceType, r.ResourceName)
		}
	case *kmsg.IncrementalAlterConfigsRequest:
		ours = router.NamesHome(req)
		for _, r := range req.Resources {
			named(r.ResourceType, r.ResourceName)
		}
	}
	switch {
	case ours || groups && (q.peer || p.servesConsumers(p.table.known(anyNode).topicIDs)):
		return new(route{action: coordinate, reason: ofGroup}), nil
	case bound:
		return nil, nil
	}
	return new(toAnyBroker(ofCluster)), nil
}

// ofOneBroker: the name of a broker resource is its node id; "" stands for the defaults of all brokers.
func ofOneBroker(t kmsg.ConfigResourceType, name string) bool {
	return t == kmsg.ConfigResourceTypeBrokerLogger || t == kmsg.ConfigResourceTypeBroker && name != ""
}
