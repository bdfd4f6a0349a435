package tracing

// Series is a metric that has no labels of its own; see the table below for its name.
type Series uint8

// The series, each with its room.
const (
	SplicedBytes          Series = iota // proxy: bytes of replies moved by splice, never in our memory
	CopiedBytes                         // proxy: bytes of requests and replies moved through our memory
	Splices                             // proxy: replies moved by splice
	Connections                         // proxy: client connections accepted
	ConnectionsOpen                     // proxy: client connections now
	ConnectionsRefused                  // proxy: client connections closed because of --max-connections
	RequestsInFlight                    // proxy: requests read and not yet answered
	UpstreamConnections                 // proxy: connections to the upstream now
	UpstreamDials                       // proxy: dials of the upstream
	UpstreamDialsFailed                 // proxy: those that failed
	BrokerListeners                     // proxy: listeners bound for upstream brokers
	ResentRequests                      // proxy: group requests submitted again after the coordinator was inactive
	ForwardedRequests                   // proxy: group requests sent to the active sidecar, each time
	ForwardLinks                        // proxy: connections to the active sidecar now
	PeerRequests                        // proxy: group requests received from peers
	ForwardPeers                        // proxy: connections that carry them now
	ForwardMistakes                     // proxy: those closed for invalid data
	TopicFetches                        // topic: fetches of __consumer_offsets that wait or are being written
	Active                              // coordinator: 1 while it answers
	Activations                         // coordinator: terms in which it became active
	Term                                // coordinator: the term of the newest activation
	ParkedReplies                       // coordinator: replies that wait for something
	Steps                               // coordinator: requests executed
	Fences                              // coordinator: read fences
	Commits                             // coordinator: offsets committed, one for each partition
	Rebalances                          // coordinator: rebalances that have ended
	RaftAppends                         // coordinator: entries replicated
	RaftAppendRecords                   // coordinator: records in them
	CommitTimeouts                      // coordinator: replies that missed --commit-timeout
	MemoryRefusals                      // coordinator: requests refused for lack of memory for more groups and offsets
	UpstreamBrokers                     // the program: brokers in the upstream's newest answer
	PeerConnections                     // replicate: incoming connections of peers now
	PeerDials                           // replicate: connections to peers tried
	PeerDialsFailed                     // replicate: those that failed, or were refused
	MirrorLag                           // coordinator: seconds since the oldest change that the upstream does not have
	MirroredOffsets                     // coordinator: offsets written to the upstream
	MirrorConflicts                     // coordinator: groups whose offsets the upstream refuses, as members there use them
	GroupsDenied                        // coordinator: groups without our rights at the upstream
	GroupsRefused                       // coordinator: groups not served, as they have members at the upstream
	ImportedGroups                      // coordinator: groups whose offsets were taken over from the upstream
	Claims                              // coordinator: groups held at the upstream by a placeholder
	ClaimsLost                          // coordinator: times that one was lost
	GroupsUnprotected                   // coordinator: groups with members that are not held there
	RelayedRequests                     // coordinator: requests for groups at home at the upstream, each sent there
	StoreKeys                           // coordinator: records kept, one for each key
	Sidecars                            // the program: sidecars that gossip finds alive
	Voters                              // the program: those of the cluster's configuration
	VotersAlive                         // the program: those of them that gossip finds alive
	InSyncReplicas                      // the program: copies that commits wait for
	RaftTerm                            // the program: raft's term
	RaftContact                         // the program: nanoseconds since the leader was heard
	StoreBytes                          // the program: bytes of the database's files
	DiskFree                            // the program: bytes that the data directory can still take
	GroupCount                          // coordinator: groups that it coordinates
	GroupsHidden                        // coordinator: those of them without series
	GroupPartitionsHidden               // coordinator: partitions without series, as there are too many
	LogOffsetsAge                       // coordinator: age of the upstream's log end offsets, in seconds
	seriesCount
)

type kind uint8

const (
	counter kind = iota
	gauge
	durationGauge // a gauge that holds nanoseconds and shows seconds
)

// series names each Series exactly as a scraper sees it.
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

// Timing is a histogram of how long something takes.
type Timing uint8

// The timings, each with its room.
const (
	ReplicateTime  Timing = iota // coordinator: an entry, from its offer until a majority of the voters has it
	FenceTime                    // coordinator: a read fence
	RebalanceTime                // coordinator: a rebalance, from its cause to its end
	FsyncTime                    // replicate: a write of our own log, until it is on disk
	CompactionTime               // replicate: a pass of the store's compaction
	timingCount
)

// timings names each Timing exactly as a scraper sees it.
var timings = [timingCount]struct{ name, help string }{
	ReplicateTime:  {"offset_sidecar_replicate_duration_seconds", "Time until a majority of the voters has an entry on disk."},
	FenceTime:      {"offset_sidecar_fence_duration_seconds", "Time until a majority of the voters has confirmed that this sidecar is active; replies wait for this."},
	RebalanceTime:  {"offset_sidecar_rebalance_duration_seconds", "Time of a rebalance, from its cause until the members have their partitions."},
	FsyncTime:      {"offset_sidecar_fsync_duration_seconds", "Time of a write to this sidecar's own log, until it is on disk."},
	CompactionTime: {"offset_sidecar_compaction_duration_seconds", "Time of a compaction of the store."},
}

// Metrics with one label, and the labels.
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

// Mistake is why a client's connection was closed: something only that client did.
type Mistake uint8

// The mistakes.
const (
	MistakeTLS       Mistake = iota // TLS on a plain port
	MistakeHTTP                     // HTTP on a Kafka port
	MistakeFrameSize                // a frame with a negative length or over the limit
	MistakeHeader                   // a frame too short or invalid for a request header
	MistakeRequest                  // a request that does not decode
	MistakeUpstream                 // the upstream's answer could not be read or placed
	protocolErrorCount
)

var protocolErrorLabels = [protocolErrorCount]string{"tls", "http", "frame_size", "header", "request", "upstream_reply"}

// Stranger is why a connection to the peer port was closed before anything was exchanged, or gossip was refused.
type Stranger uint8

// The reasons.
const (
	StrangerAddress     Stranger = iota // not on this machine, and nothing secures the port
	StrangerTLS                         // no TLS, or no certificate of a node of this cluster
	StrangerToken                       // does not know the join token
	StrangerSilent                      // closed or silent before its hello was complete
	StrangerGarbage                     // anything but a hello
	StrangerCluster                     // a sidecar of another cluster
	StrangerClusterID                   // of a separately founded cluster of the same name
	StrangerVersion                     // speaks no version that we do
	StrangerNode                        // looks for another node
	StrangerKind                        // wants what nothing here takes
	StrangerConnections                 // there are too many
	StrangerGossip                      // at the gossip port: without the key, or of another cluster
	peerRejectionCount
)

var peerRejectionLabels = [peerRejectionCount]string{"address", "tls", "token", "silent", "garbage", "cluster", "cluster_id", "version", "node", "kind", "connections", "gossip"}

// refusalLabels are the reasons for refusing clients, as the coordinator names them; others count as the last.
var refusalLabels = [...]string{"assignor", "group_full", "session_timeout", "instance_id", "metadata", "partition", "not_a_member", "lost_place",
	"other_kind", "held_upstream", "memory", "transactions", "other"}
