package tracing

// Series identifies a counter or gauge without labels. The series table has its exported name.
type Series uint8

// The series. Each comment starts with the package that updates it.
const (
	SplicedBytes          Series = iota // proxy: response bytes moved by splice(2), without a copy
	CopiedBytes                         // proxy: request and response bytes copied through user space
	Splices                             // proxy: responses moved by splice(2)
	Connections                         // proxy: client connections accepted
	ConnectionsOpen                     // proxy: open client connections
	ConnectionsRefused                  // proxy: client connections closed because of --max-connections
	RequestsInFlight                    // proxy: requests awaiting a response
	UpstreamConnections                 // proxy: open upstream connections
	UpstreamDials                       // proxy: upstream connection attempts
	UpstreamDialsFailed                 // proxy: failed upstream connection attempts
	BrokerListeners                     // proxy: listeners bound for upstream brokers
	ResentRequests                      // proxy: group requests retried because the coordinator was inactive
	ForwardedRequests                   // proxy: group requests sent to the active sidecar, including retries
	ForwardLinks                        // proxy: open connections to the active sidecar
	PeerRequests                        // proxy: group requests received from peers
	ForwardPeers                        // proxy: open forwarding connections from peers
	ForwardProtocolErrors               // proxy: forwarding connections closed for invalid data
	TopicFetches                        // topic: fetches of __consumer_offsets in progress
	Active                              // coordinator: 1 while this sidecar is active
	Activations                         // coordinator: terms in which it became active
	Term                                // coordinator: Raft term of the latest activation
	ParkedResponses                     // coordinator: parked responses
	GroupRequests                       // coordinator: requests executed
	ReadBarriers                        // coordinator: read barriers
	Commits                             // coordinator: offsets committed, one per partition
	Rebalances                          // coordinator: completed rebalances
	RaftAppends                         // coordinator: entries replicated
	RaftAppendRecords                   // coordinator: records in replicated entries
	CommitTimeouts                      // coordinator: requests that exceeded --commit-timeout
	MemoryRefusals                      // coordinator: requests refused at the memory limit for groups and offsets
	UpstreamBrokers                     // daemon: brokers in the latest upstream metadata
	PeerConnections                     // replicate: open inbound peer connections
	PeerDials                           // replicate: peer connection attempts
	PeerDialsFailed                     // replicate: failed or rejected peer connection attempts
	MirrorLag                           // coordinator: age of the oldest change not yet mirrored
	MirroredOffsets                     // coordinator: offsets written to the upstream
	MirrorConflicts                     // coordinator: groups whose offsets the upstream cluster does not accept
	GroupsDenied                        // coordinator: groups for which the sidecar lacks upstream ACLs
	GroupsRefused                       // coordinator: groups not served because they have upstream members
	ImportedGroups                      // coordinator: groups whose offsets were imported
	Claims                              // coordinator: groups claimed upstream
	ClaimsLost                          // coordinator: claims lost
	GroupsUnprotected                   // coordinator: groups with members but no claim
	RelayedRequests                     // coordinator: requests relayed for groups that the upstream owns
	StoreKeys                           // coordinator: stored records, one per key
	Sidecars                            // daemon: sidecars that gossip reports alive
	Voters                              // daemon: voters in the Raft configuration
	VotersAlive                         // daemon: voters that gossip reports alive
	VotersOnOneMachine                  // daemon: the most of those that share a machine
	InSyncReplicas                      // daemon: replicas that commits wait for
	RaftTerm                            // daemon: current Raft term
	RaftContact                         // daemon: nanoseconds since the last contact with the Raft leader
	StoreBytes                          // daemon: size of the database files
	DiskFree                            // daemon: free bytes in the data directory
	GroupCount                          // coordinator: groups coordinated
	GroupsHidden                        // coordinator: groups omitted from per-group metrics
	GroupPartitionsHidden               // coordinator: partitions omitted from per-partition metrics
	LogOffsetsAge                       // coordinator: age of the upstream's log end offsets, in seconds
	BackfillOffsets                     // worker: offsets in its part
	BackfillDelivered                   // worker: those that the application has been sent
	BackfillCommitted                   // worker: those that it has committed
	seriesCount
)

type kind uint8

const (
	counter kind = iota
	gauge
	durationGauge // stored in nanoseconds and exported in seconds
)

// series holds the exported name, kind and help text of each Series.
var series = [seriesCount]struct {
	name string
	kind kind
	help string
}{
	SplicedBytes:          {"offset_sidecar_spliced_bytes_total", counter, "Bytes of upstream responses moved to clients with splice(2)."},
	CopiedBytes:           {"offset_sidecar_copied_bytes_total", counter, "Bytes relayed between clients and the upstream through the sidecar's memory."},
	Splices:               {"offset_sidecar_splices_total", counter, "Upstream responses moved to clients with splice(2)."},
	Connections:           {"offset_sidecar_connections_total", counter, "Client connections accepted."},
	ConnectionsOpen:       {"offset_sidecar_connections", gauge, "Open client connections."},
	ConnectionsRefused:    {"offset_sidecar_connections_refused_total", counter, "Client connections closed because --max-connections was reached."},
	RequestsInFlight:      {"offset_sidecar_requests_in_flight", gauge, "Client requests awaiting a response."},
	UpstreamConnections:   {"offset_sidecar_upstream_connections", gauge, "Open connections to upstream brokers."},
	UpstreamDials:         {"offset_sidecar_upstream_dials_total", counter, "Connection attempts to upstream brokers."},
	UpstreamDialsFailed:   {"offset_sidecar_upstream_dials_failed_total", counter, "Failed connection attempts to upstream brokers."},
	BrokerListeners:       {"offset_sidecar_broker_listeners", gauge, "Listeners bound for upstream brokers."},
	ResentRequests:        {"offset_sidecar_resent_requests_total", counter, "Group requests retried because the coordinator was inactive."},
	ForwardedRequests:     {"offset_sidecar_forwarded_requests_total", counter, "Group requests forwarded to the active sidecar."},
	ForwardLinks:          {"offset_sidecar_forward_links", gauge, "Open connections for forwarding group requests to the active sidecar."},
	TopicFetches:          {"offset_sidecar_offsets_topic_fetches", gauge, "Fetches of __consumer_offsets in progress."},
	PeerRequests:          {"offset_sidecar_peer_requests_total", counter, "Group requests forwarded to this sidecar by other sidecars."},
	ForwardPeers:          {"offset_sidecar_forward_peers", gauge, "Open connections on which other sidecars forward group requests to this one."},
	ForwardProtocolErrors: {"offset_sidecar_forward_mistakes_total", counter, "Forwarding connections from other sidecars closed because of a protocol error."},
	Active:                {"offset_sidecar_active", gauge, "1 if this is the active sidecar, otherwise 0."},
	Activations:           {"offset_sidecar_activations_total", counter, "Times this sidecar became active."},
	Term:                  {"offset_sidecar_term", gauge, "Raft term in which this sidecar last became active."},
	ParkedResponses:       {"offset_sidecar_parked_replies", gauge, "Group responses waiting to be sent."},
	GroupRequests:         {"offset_sidecar_group_requests_total", counter, "Group and offset requests executed."},
	ReadBarriers:          {"offset_sidecar_fences_total", counter, "Read barriers, in which the voters confirm that this sidecar is still active."},
	Commits:               {"offset_sidecar_commits_total", counter, "Offsets committed, counted per partition."},
	Rebalances:            {"offset_sidecar_rebalances_total", counter, "Completed rebalances, excluding those that left the group empty."},
	RaftAppends:           {"offset_sidecar_raft_appends_total", counter, "Raft log entries replicated."},
	RaftAppendRecords:     {"offset_sidecar_raft_append_records_total", counter, "Records in replicated Raft log entries."},
	CommitTimeouts:        {"offset_sidecar_commit_timeouts_total", counter, "Requests not replicated within --commit-timeout."},
	MemoryRefusals:        {"offset_sidecar_memory_refusals_total", counter, "Requests for new groups or partitions refused because the memory limit for groups and offsets was reached."},
	UpstreamBrokers:       {"offset_sidecar_upstream_brokers", gauge, "Brokers in the latest metadata from the upstream cluster."},
	PeerConnections:       {"offset_sidecar_peer_connections", gauge, "Open inbound connections from other sidecars."},
	PeerDials:             {"offset_sidecar_peer_dials_total", counter, "Connection attempts to other sidecars."},
	PeerDialsFailed:       {"offset_sidecar_peer_dials_failed_total", counter, "Connection attempts to other sidecars that failed or were rejected."},
	MirrorLag:             {"offset_sidecar_mirror_lag_seconds", durationGauge, "Age of the oldest commit not yet mirrored to the upstream cluster."},
	MirroredOffsets:       {"offset_sidecar_mirrored_offsets_total", counter, "Offsets mirrored to the upstream cluster."},
	MirrorConflicts:       {"offset_sidecar_mirror_conflicts", gauge, "Groups whose offsets cannot be mirrored because the upstream cluster rejects them or has other consumers in the group."},
	GroupsDenied:          {"offset_sidecar_groups_denied", gauge, "Groups whose upstream offsets are inaccessible because the sidecar lacks ACLs."},
	GroupsRefused:         {"offset_sidecar_groups_refused", gauge, "Groups not served because they have members in the upstream cluster."},
	ImportedGroups:        {"offset_sidecar_imported_groups_total", counter, "Groups whose offsets were imported from the upstream cluster."},
	Claims:                {"offset_sidecar_claims", gauge, "Groups claimed in the upstream cluster by a placeholder member."},
	ClaimsLost:            {"offset_sidecar_claims_lost_total", counter, "Times a claim on an upstream group was lost."},
	GroupsUnprotected:     {"offset_sidecar_groups_unprotected", gauge, "Groups with members but no claim. A consumer that bypasses the sidecars could join the same group upstream."},
	GroupCount:            {"offset_sidecar_groups", gauge, "Groups that this sidecar coordinates."},
	GroupsHidden:          {"offset_sidecar_groups_hidden", gauge, "Groups omitted from per-group metrics: those with a random name, no members and no commits for 10 minutes. All groups are omitted if their total number of topics exceeds both --metrics-max-partitions and 10,000."},
	GroupPartitionsHidden: {"offset_sidecar_group_partitions_hidden", gauge, "Partitions omitted from per-partition metrics because their number exceeds --metrics-max-partitions."},
	LogOffsetsAge:         {"offset_sidecar_log_offsets_age_seconds", gauge, "Age of the upstream log end offsets used to compute lag."},
	RelayedRequests:       {"offset_sidecar_relayed_requests_total", counter, "Requests relayed to the upstream coordinator for groups that the upstream cluster owns."},
	StoreKeys:             {"offset_sidecar_store_keys", gauge, "Stored records: one per committed offset, and a few per non-empty group and per connection."},
	Sidecars:              {"offset_sidecar_sidecars", gauge, "Live sidecars in the sidecar cluster, as seen by this sidecar."},
	Voters:                {"offset_sidecar_voters", gauge, "Configured voters, live or not. Commits need a majority of them."},
	VotersAlive:           {"offset_sidecar_voters_alive", gauge, "Live voters, as seen by this sidecar."},
	VotersOnOneMachine:    {"offset_sidecar_voters_on_one_machine", gauge, "The most live voters that share a machine or Kubernetes node."},
	InSyncReplicas:        {"offset_sidecar_in_sync_replicas", gauge, "In-sync replicas that commits wait for, including the active sidecar. 0 on all other sidecars."},
	RaftTerm:              {"offset_sidecar_raft_term", gauge, "Current Raft term, which increases with each election. 0 on a forwarder."},
	RaftContact:           {"offset_sidecar_raft_last_contact_seconds", durationGauge, "Time since this voter or standby last heard from the active sidecar. 0 on the active sidecar."},
	StoreBytes:            {"offset_sidecar_store_bytes", gauge, "Size of the database in the data directory, in bytes."},
	DiskFree:              {"offset_sidecar_disk_free_bytes", gauge, "Free disk space for the data directory, in bytes. Commits are refused when it runs low."},
	BackfillOffsets:       {"offset_sidecar_backfill_offsets", gauge, "Offsets in this backfill worker's part. 0 on all other sidecars."},
	BackfillDelivered:     {"offset_sidecar_backfill_delivered_offsets", gauge, "Offsets of the part that this backfill worker has delivered to its application."},
	BackfillCommitted:     {"offset_sidecar_backfill_committed_offsets", gauge, "Offsets of the part that this backfill worker's application has committed."},
}

// Timing identifies a histogram of durations.
type Timing uint8

// The timings. Each comment starts with the package that updates it.
const (
	ReplicateTime   Timing = iota // coordinator: from proposing an entry until a quorum has it
	ReadBarrierTime               // coordinator: one read barrier
	RebalanceTime                 // coordinator: one rebalance, from trigger to completion
	FsyncTime                     // replicate: one write to the local log, including the sync
	CompactionTime                // replicate: one compaction pass of the store
	timingCount
)

// timings holds the exported name and help text of each Timing.
var timings = [timingCount]struct{ name, help string }{
	ReplicateTime:   {"offset_sidecar_replicate_duration_seconds", "Time until a majority of the voters has a Raft log entry on disk."},
	ReadBarrierTime: {"offset_sidecar_fence_duration_seconds", "Time until a majority of the voters confirms that this sidecar is active (a read barrier)."},
	RebalanceTime:   {"offset_sidecar_rebalance_duration_seconds", "Duration of a rebalance, from its trigger until the members have their assignments."},
	FsyncTime:       {"offset_sidecar_fsync_duration_seconds", "Time to write to this sidecar's log and sync it to disk."},
	CompactionTime:  {"offset_sidecar_compaction_duration_seconds", "Duration of a store compaction."},
}

// Names, help texts and label names of the labeled metrics.
const (
	nameRequests = "offset_sidecar_requests_total"
	helpRequests = "Requests received from clients, by API."
	labelAPI     = "api"

	nameLatency = "offset_sidecar_request_duration_seconds"
	helpLatency = "Time from receiving a client request to its response, by API. " +
		"Fetch, JoinGroup and SyncGroup block by design."

	nameErrors = "offset_sidecar_errors_total"
	helpErrors = "Kafka errors in group responses, by error name."
	labelError = "error"

	nameProtocolErrors = "offset_sidecar_client_mistakes_total"
	helpProtocolErrors = "Client connections closed because of a protocol error, by kind of error."
	labelProtocolError = "mistake"

	namePeerRejections = "offset_sidecar_peers_refused_total"
	helpPeerRejections = "Rejected peer connections and gossip messages, by reason."
	labelReason        = "reason"

	nameRefusals = "offset_sidecar_refusals_total"
	helpRefusals = "Client requests to join, commit or fetch offsets that were refused, by reason. " +
		"Retrying does not help until the cause is fixed."

	nameReady  = "offset_sidecar_ready"
	helpReady  = "1 if the /readyz check passes, otherwise 0, by check."
	labelCheck = "check"

	nameBuild    = "offset_sidecar_build_info"
	helpBuild    = "Always 1. The labels are the version and the --cluster name."
	labelVersion = "version"
	labelCluster = "cluster"
)

// ProtocolError is the kind of protocol error for which a client connection was closed. It affects only that client.
type ProtocolError uint8

// The kinds of protocol error.
const (
	ProtocolErrorTLS       ProtocolError = iota // TLS on a plaintext port, or a failed handshake on a TLS port
	ProtocolErrorHTTP                           // HTTP on a Kafka port
	ProtocolErrorFrameSize                      // a frame size that is negative or over the limit
	ProtocolErrorHeader                         // a truncated or invalid request header
	ProtocolErrorRequest                        // a request that cannot be decoded
	ProtocolErrorUpstream                       // an upstream response that cannot be read or matched to a request
	protocolErrorCount
)

var protocolErrorLabels = [protocolErrorCount]string{"tls", "http", "frame_size", "header", "request", "upstream_reply"}

// PeerRejection is the reason why a peer connection was rejected during the handshake, or a gossip message was
// rejected.
type PeerRejection uint8

// The reasons for rejecting a peer.
const (
	PeerRejectedAddress     PeerRejection = iota // a remote address, while the peer port has no authentication
	PeerRejectedTLS                              // no TLS, or a certificate that is not from this cluster
	PeerRejectedToken                            // wrong or missing join token
	PeerRejectedSilent                           // closed or timed out before completing its hello
	PeerRejectedGarbage                          // sent something other than a hello
	PeerRejectedCluster                          // different cluster name
	PeerRejectedClusterID                        // same cluster name, but bootstrapped separately
	PeerRejectedVersion                          // no protocol version in common
	PeerRejectedNode                             // meant to reach another node
	PeerRejectedKind                             // unsupported connection kind
	PeerRejectedConnections                      // too many connections
	PeerRejectedGossip                           // gossip without the right key, or from another cluster
	peerRejectionCount
)

var peerRejectionLabels = [peerRejectionCount]string{
	"address", "tls", "token", "silent", "garbage", "cluster",
	"cluster_id", "version", "node", "kind", "connections", "gossip",
}

// refusalLabels are the coordinator's reasons for refusing a client request. Unknown reasons are counted as "other".
var refusalLabels = [...]string{
	"assignor", "group_full", "session_timeout", "instance_id", "metadata", "partition", "not_a_member",
	"lost_place", "other_kind", "held_upstream", "memory", "transactions", "other",
}
