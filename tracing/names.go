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
	ForwardMistakes                     // proxy: forwarding connections closed for invalid data
	TopicFetches                        // topic: fetches of __consumer_offsets in progress
	Active                              // coordinator: 1 while this sidecar is active
	Activations                         // coordinator: terms in which it became active
	Term                                // coordinator: Raft term of the latest activation
	ParkedReplies                       // coordinator: parked responses
	Steps                               // coordinator: requests executed
	Fences                              // coordinator: read barriers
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
	MirrorConflicts                     // coordinator: groups that cannot be mirrored because they have upstream members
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
	InSyncReplicas                      // daemon: replicas that commits wait for
	RaftTerm                            // daemon: current Raft term
	RaftContact                         // daemon: nanoseconds since the last contact with the Raft leader
	StoreBytes                          // daemon: size of the database files
	DiskFree                            // daemon: free bytes in the data directory
	GroupCount                          // coordinator: groups coordinated
	GroupsHidden                        // coordinator: groups omitted from per-group metrics
	GroupPartitionsHidden               // coordinator: partitions omitted from per-partition metrics
	LogOffsetsAge                       // coordinator: age of the upstream's log end offsets, in seconds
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
	SplicedBytes:          {"offset_sidecar_spliced_bytes_total", counter, "Bytes of upstream replies moved to clients by splice."},
	CopiedBytes:           {"offset_sidecar_copied_bytes_total", counter, "Bytes relayed between clients and the upstream through the sidecar's memory."},
	Splices:               {"offset_sidecar_splices_total", counter, "Upstream replies moved by splice."},
	Connections:           {"offset_sidecar_connections_total", counter, "Client connections accepted."},
	ConnectionsOpen:       {"offset_sidecar_connections", gauge, "Client connections open now."},
	ConnectionsRefused:    {"offset_sidecar_connections_refused_total", counter, "Client connections closed because --max-connections was reached."},
	RequestsInFlight:      {"offset_sidecar_requests_in_flight", gauge, "Requests read and not yet answered."},
	UpstreamConnections:   {"offset_sidecar_upstream_connections", gauge, "Connections to upstream brokers open now."},
	UpstreamDials:         {"offset_sidecar_upstream_dials_total", counter, "Connections to upstream brokers tried."},
	UpstreamDialsFailed:   {"offset_sidecar_upstream_dials_failed_total", counter, "Connections to upstream brokers that could not be made."},
	BrokerListeners:       {"offset_sidecar_broker_listeners", gauge, "Listeners bound for upstream brokers."},
	ResentRequests:        {"offset_sidecar_resent_requests_total", counter, "Group requests submitted again because the coordinator was inactive."},
	ForwardedRequests:     {"offset_sidecar_forwarded_requests_total", counter, "Group requests sent to the active sidecar."},
	ForwardLinks:          {"offset_sidecar_forward_links", gauge, "Open connections to the active sidecar for group requests."},
	TopicFetches:          {"offset_sidecar_offsets_topic_fetches", gauge, "Fetches of __consumer_offsets that wait for records, or for their client to read the reply."},
	PeerRequests:          {"offset_sidecar_peer_requests_total", counter, "Group requests that other sidecars have sent to this one."},
	ForwardPeers:          {"offset_sidecar_forward_peers", gauge, "Open connections by which other sidecars send group requests."},
	ForwardMistakes:       {"offset_sidecar_forward_mistakes_total", counter, "Connections of other sidecars closed for invalid data."},
	Active:                {"offset_sidecar_active", gauge, "1 while this sidecar's coordinator answers."},
	Activations:           {"offset_sidecar_activations_total", counter, "Times the coordinator became active."},
	Term:                  {"offset_sidecar_term", gauge, "Raft term of the newest activation."},
	ParkedReplies:         {"offset_sidecar_parked_replies", gauge, "Group replies that wait for something."},
	Steps:                 {"offset_sidecar_group_requests_total", counter, "Group and offset requests executed."},
	Fences:                {"offset_sidecar_fences_total", counter, "Read fences made."},
	Commits:               {"offset_sidecar_commits_total", counter, "Offsets committed, one for each partition."},
	Rebalances:            {"offset_sidecar_rebalances_total", counter, "Rebalances that have ended, except those that left a group without members."},
	RaftAppends:           {"offset_sidecar_raft_appends_total", counter, "Entries replicated."},
	RaftAppendRecords:     {"offset_sidecar_raft_append_records_total", counter, "Records in replicated entries."},
	CommitTimeouts:        {"offset_sidecar_commit_timeouts_total", counter, "Requests not replicated within --commit-timeout."},
	MemoryRefusals:        {"offset_sidecar_memory_refusals_total", counter, "Requests for new groups or partitions refused because the existing ones take all the memory for them."},
	UpstreamBrokers:       {"offset_sidecar_upstream_brokers", gauge, "Upstream brokers in the newest answer."},
	PeerConnections:       {"offset_sidecar_peer_connections", gauge, "Incoming connections of other sidecars open now."},
	PeerDials:             {"offset_sidecar_peer_dials_total", counter, "Connections to other sidecars tried."},
	PeerDialsFailed:       {"offset_sidecar_peer_dials_failed_total", counter, "Connections to other sidecars that could not be made or were refused."},
	MirrorLag:             {"offset_sidecar_mirror_lag_seconds", durationGauge, "Age of the oldest commit that the upstream does not have yet."},
	MirroredOffsets:       {"offset_sidecar_mirrored_offsets_total", counter, "Offsets written to the upstream."},
	MirrorConflicts:       {"offset_sidecar_mirror_conflicts", gauge, "Groups whose offsets the upstream does not take, because members there use them."},
	GroupsDenied:          {"offset_sidecar_groups_denied", gauge, "Groups without their upstream offsets, for lack of rights."},
	GroupsRefused:         {"offset_sidecar_groups_refused", gauge, "Groups that are not served because they have members at the upstream."},
	ImportedGroups:        {"offset_sidecar_imported_groups_total", counter, "Groups whose offsets were taken over from the upstream."},
	Claims:                {"offset_sidecar_claims", gauge, "Groups held at the upstream by a placeholder member."},
	ClaimsLost:            {"offset_sidecar_claims_lost_total", counter, "Times that a group held at the upstream was lost."},
	GroupsUnprotected:     {"offset_sidecar_groups_unprotected", gauge, "Groups that have members and are not held at the upstream: a consumer that bypasses the sidecars could join there as well."},
	GroupCount:            {"offset_sidecar_groups", gauge, "Groups that this sidecar coordinates."},
	GroupsHidden:          {"offset_sidecar_groups_hidden", gauge, "Groups without series of their own: a random name, no members and no commits for 10 minutes; or all, if they have more topics than --metrics-max-partitions, and more than 10,000."},
	GroupPartitionsHidden: {"offset_sidecar_group_partitions_hidden", gauge, "Partitions without series of their own, because there are more than --metrics-max-partitions."},
	LogOffsetsAge:         {"offset_sidecar_log_offsets_age_seconds", gauge, "Age of the upstream's log end offsets, from which lag is computed."},
	RelayedRequests:       {"offset_sidecar_relayed_requests_total", counter, "Requests for groups that are at home at the upstream, passed on to its coordinator."},
	StoreKeys:             {"offset_sidecar_store_keys", gauge, "Records kept: one for each committed offset, a few for each group with members and each connection."},
	Sidecars:              {"offset_sidecar_sidecars", gauge, "Sidecars of the cluster that are alive, as this one sees it."},
	Voters:                {"offset_sidecar_voters", gauge, "Sidecars that vote, alive or not. Commits need more than half of them."},
	VotersAlive:           {"offset_sidecar_voters_alive", gauge, "Sidecars that vote and are alive, as this one sees it."},
	InSyncReplicas:        {"offset_sidecar_in_sync_replicas", gauge, "On the active sidecar: copies that commits wait for, its own included. Else 0."},
	RaftTerm:              {"offset_sidecar_raft_term", gauge, "Raft's term, which rises with each election; 0 on a sidecar without a copy."},
	RaftContact:           {"offset_sidecar_raft_last_contact_seconds", durationGauge, "Time since a sidecar with a copy heard from the active one, where it is 0."},
	StoreBytes:            {"offset_sidecar_store_bytes", gauge, "Bytes of the database in the data directory."},
	DiskFree:              {"offset_sidecar_disk_free_bytes", gauge, "Bytes free for the data directory. Below 72 MiB commits are refused."},
}

// Timing identifies a histogram of durations.
type Timing uint8

// The timings. Each comment starts with the package that updates it.
const (
	ReplicateTime  Timing = iota // coordinator: from proposing an entry until a quorum has it
	FenceTime                    // coordinator: one read barrier
	RebalanceTime                // coordinator: one rebalance, from trigger to completion
	FsyncTime                    // replicate: one write to the local log, including the sync
	CompactionTime               // replicate: one compaction pass of the store
	timingCount
)

// timings holds the exported name and help text of each Timing.
var timings = [timingCount]struct{ name, help string }{
	ReplicateTime:  {"offset_sidecar_replicate_duration_seconds", "Time until a majority of the voters has an entry on disk."},
	FenceTime:      {"offset_sidecar_fence_duration_seconds", "Time until a majority of the voters has confirmed that this sidecar is active; replies wait for this."},
	RebalanceTime:  {"offset_sidecar_rebalance_duration_seconds", "Time of a rebalance, from its cause until the members have their partitions."},
	FsyncTime:      {"offset_sidecar_fsync_duration_seconds", "Time of a write to this sidecar's own log, until it is on disk."},
	CompactionTime: {"offset_sidecar_compaction_duration_seconds", "Time of a compaction of the store."},
}

// Names, help texts and label names of the labeled metrics.
const (
	nameRequests = "offset_sidecar_requests_total"
	helpRequests = "Requests read from clients, by api."
	labelAPI     = "api"

	nameLatency = "offset_sidecar_request_duration_seconds"
	helpLatency = "Time from reading a client's request to its reply, by api. Fetch, JoinGroup and SyncGroup wait on purpose."

	nameErrors = "offset_sidecar_errors_total"
	helpErrors = "Kafka errors in group replies, by error."
	labelError = "error"

	nameProtocolErrors = "offset_sidecar_client_mistakes_total"
	helpProtocolErrors = "Client connections closed for invalid data, by kind of mistake."
	labelProtocolError = "mistake"

	namePeerRejections = "offset_sidecar_peers_refused_total"
	helpPeerRejections = "Connections to the peer port closed before anything was exchanged, and gossip refused, by reason."
	labelReason        = "reason"

	nameRefusals = "offset_sidecar_refusals_total"
	helpRefusals = "Requests to join, commit or fetch offsets refused to clients, by reason; they stay refused until something is changed."

	nameReady  = "offset_sidecar_ready"
	helpReady  = "1 while a check of /readyz passes, by check."
	labelCheck = "check"

	nameBuild    = "offset_sidecar_build_info"
	helpBuild    = "1, with the version and --cluster as labels."
	labelVersion = "version"
	labelCluster = "cluster"
)

// Mistake is the kind of protocol error for which a client connection was closed. It affects only that client.
type Mistake uint8

// The kinds of protocol error.
const (
	MistakeTLS       Mistake = iota // TLS on a plaintext port
	MistakeHTTP                     // HTTP on a Kafka port
	MistakeFrameSize                // a frame size that is negative or over the limit
	MistakeHeader                   // a truncated or invalid request header
	MistakeRequest                  // a request that cannot be decoded
	MistakeUpstream                 // an upstream response that cannot be read or matched to a request
	protocolErrorCount
)

var protocolErrorLabels = [protocolErrorCount]string{"tls", "http", "frame_size", "header", "request", "upstream_reply"}

// Stranger is the reason why a peer connection was rejected during the handshake, or a gossip message was rejected.
type Stranger uint8

// The reasons for rejecting a peer.
const (
	StrangerAddress     Stranger = iota // a remote address, while the peer port has no authentication
	StrangerTLS                         // no TLS, or a certificate that is not from this cluster
	StrangerToken                       // wrong or missing join token
	StrangerSilent                      // closed or timed out before completing its hello
	StrangerGarbage                     // sent something other than a hello
	StrangerCluster                     // different cluster name
	StrangerClusterID                   // same cluster name, but bootstrapped separately
	StrangerVersion                     // no protocol version in common
	StrangerNode                        // meant to reach another node
	StrangerKind                        // unsupported connection kind
	StrangerConnections                 // too many connections
	StrangerGossip                      // gossip without the right key, or from another cluster
	peerRejectionCount
)

var peerRejectionLabels = [peerRejectionCount]string{"address", "tls", "token", "silent", "garbage", "cluster", "cluster_id", "version", "node", "kind", "connections", "gossip"}

// refusalLabels are the coordinator's reasons for refusing a client request. Unknown reasons are counted as "other".
var refusalLabels = [...]string{"assignor", "group_full", "session_timeout", "instance_id", "metadata", "partition", "not_a_member", "lost_place",
	"other_kind", "held_upstream", "memory", "transactions", "other"}
