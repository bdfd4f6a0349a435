package tracing

import (
	"strings"
	"unicode"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
)

// SpanName is the name and kind of a span.
type SpanName struct {
	name    string
	options []trace.SpanStartOption // the span kind
}

func spanName(name string, kind trace.SpanKind) SpanName {
	return SpanName{name, []trace.SpanStartOption{trace.WithSpanKind(kind)}}
}

// The spans other than request spans (see requestSpan). Each comment starts with the package that creates the span.
var (
	SpanForward     = spanName("forward", trace.SpanKindClient)           // proxy: forwarding a request to the active sidecar
	SpanAppend      = spanName("raft append", trace.SpanKindInternal)     // coordinator: replicating the records of one or more requests
	SpanInSyncWait  = spanName("in-sync wait", trace.SpanKindInternal)    // coordinator: waiting for the in-sync replicas beyond the majority
	SpanReadBarrier = spanName("read fence", trace.SpanKindInternal)      // coordinator: a read barrier, in which the voters confirm leadership
	SpanReplicate   = spanName("replicate", trace.SpanKindClient)         // replicate: sending records to a peer, until they are on its disk
	SpanStoreWrite  = spanName("store write", trace.SpanKindInternal)     // replicate: writing records, and syncing them unless --fsync is never
	SpanGroupChange = spanName("group change", trace.SpanKindInternal)    // coordinator: an operator's command
	SpanRebalance   = spanName("rebalance", trace.SpanKindInternal)       // coordinator: one rebalance, from trigger to assignment
	SpanReplacement = spanName("member replaced", trace.SpanKindInternal) // coordinator: a restarted consumer takes its former place
	SpanBackfill    = spanName("backfill part", trace.SpanKindInternal)   // worker: one attempt at a part
)

// The span attributes. Each comment starts with the spans that have it. The messaging.* keys come from the
// OpenTelemetry semantic conventions.
const (
	AttrSystem         = attribute.Key("messaging.system")                   // requests: always kafka
	AttrOperation      = attribute.Key("messaging.operation.name")           // requests: the span name without the topic
	AttrOperationType  = attribute.Key("messaging.operation.type")           // commits: always settle
	AttrGroup          = attribute.Key("messaging.consumer.group.name")      // requests, rebalances
	AttrClient         = attribute.Key("messaging.client.id")                // requests: the client.id
	AttrTopic          = attribute.Key("messaging.destination.name")         // commits of a single topic
	AttrPartition      = attribute.Key("messaging.destination.partition.id") // commits of a single partition
	AttrOffset         = attribute.Key("messaging.kafka.offset")             // commits of a single partition: the last record that they cover
	AttrError          = attribute.Key("error.type")                         // failed spans: the Kafka error name
	AttrClientAddress  = attribute.Key("client.address")                     // requests: the client's host
	AttrAPIVersion     = attribute.Key("kafka.api.version")                  // requests
	AttrCorrelation    = attribute.Key("kafka.correlation_id")               // requests: matches the client's log
	AttrPartitions     = attribute.Key("offset_sidecar.partitions")          // commits: number of partitions
	AttrCommitted      = attribute.Key("offset_sidecar.committed_offset")    // commits of a single partition
	AttrGeneration     = attribute.Key("offset_sidecar.generation")          // requests of members, rebalances
	AttrMember         = attribute.Key("offset_sidecar.member_id")           // requests of members
	AttrReplacedMember = attribute.Key("offset_sidecar.replaced_member_id")  // member replaced: the old id
	AttrRole           = attribute.Key("offset_sidecar.role")                // requests: this sidecar's role, active or forwarder
	AttrWait           = attribute.Key("offset_sidecar.wait_ms")             // join_group, sync_group: time spent waiting for other members
	AttrPeer           = attribute.Key("offset_sidecar.peer")                // forward, replicate, in-sync wait: the other sidecar's node id
	AttrPeerPod        = attribute.Key("offset_sidecar.peer.pod")            // in-sync wait: its pod
	AttrTerm           = attribute.Key("offset_sidecar.raft.term")           // raft append
	AttrIndex          = attribute.Key("offset_sidecar.raft.index")          // raft append, replicate, store write: the log index
	AttrRecords        = attribute.Key("offset_sidecar.records")             // raft append
	AttrMembers        = attribute.Key("offset_sidecar.members")             // rebalances: size of the new generation
	AttrAssignor       = attribute.Key("offset_sidecar.assignor")            // rebalances: chosen by the members
	AttrOutcome        = attribute.Key("offset_sidecar.outcome")             // rebalances: assigned, emptied or interrupted; in-sync wait: how it ended
	AttrCause          = attribute.Key("offset_sidecar.cause")               // rebalances: the trigger
	AttrAction         = attribute.Key("offset_sidecar.action")              // group changes: seek, pause and so on
	AttrUser           = attribute.Key("user.name")                          // group changes: as the client has declared it
	AttrReason         = attribute.Key("offset_sidecar.reason")              // group changes: the value of --reason
	AttrCauseText      = attribute.Key("offset_sidecar.words")               // rebalance cause events: a description of the cause
	AttrRequests       = attribute.Key("offset_sidecar.requests")            // raft append: number of requests in the batch
	AttrPart           = attribute.Key("offset_sidecar.backfill.part")       // backfill part: its index, from 0
	AttrOffsets        = attribute.Key("offset_sidecar.backfill.offsets")    // backfill part: its size
)

// The span events. A rebalance span also has one event per cause, named after the cause.
const (
	EventUpstream  = "upstream asked" // requests: started waiting for upstream topic metadata or offsets
	EventAllJoined = "all joined"     // rebalances: the group leader can now assign partitions
)

// Values of AttrRole.
const (
	RoleActive    = "active"
	RoleForwarder = "forwarder"
)

// requestSpan returns the span name for a Kafka API: its name in snake case, except for OffsetCommit and OffsetFetch.
func requestSpan(api string) string {
	switch api {
	case "OffsetCommit":
		return "commit"
	case "OffsetFetch":
		return "fetch_offsets"
	}
	var name strings.Builder
	for i, r := range api {
		if i > 0 && unicode.IsUpper(r) && !unicode.IsUpper(rune(api[i-1])) {
			name.WriteByte('_')
		}
		name.WriteRune(unicode.ToLower(r))
	}
	return name.String()
}
