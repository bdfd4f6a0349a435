package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Record is one record of the compacted log, in which the latest record for a key wins. A nil Value is a tombstone.
// Partition is the group's __consumer_offsets partition ([PartitionOf]), or privatePartition for key types above 1000.
type Record struct {
	Partition  int32
	Key, Value []byte
}

// privatePartition holds records that Kafka has no schema for; they are never shown to clients.
const privatePartition int32 = -1

// maxRecordBytes is the largest key plus value that may be replicated.
const maxRecordBytes = 900 << 10

// Session is a UUID that identifies a client connection to any sidecar. See also [Session.WithStart].
type Session [16]byte

// Client identifies the sender of a request.
type Client struct {
	ID      string // the client id of the request header, "" if null
	Host    string // as Kafka shows it: "/127.0.0.1"
	Via     string // the sidecar that the client is connected to; "" for the active one
	Session Session
	Ordinal uint64 // the request's number within its session, starting at 1
}

// Topics is a cache of the upstream cluster's topic metadata.
type Topics interface {
	// Topic returns a topic's id (zero if the upstream cluster has no topic ids) and its partition count.
	Topic(name string) (id [16]byte, partitions int32, known bool)
	// TopicName returns the name of the topic with this id.
	TopicName(id [16]byte) (name string, known bool)
	// IsHidden reports whether a topic is unknown because the sidecars may not describe it. Either name or id is set.
	IsHidden(name string, id [16]byte) bool
	// Fresh reports whether a topic's metadata is within the given age, or is as recent as it can be.
	Fresh(name string, within time.Duration) bool
}

// Input is one request, together with everything that the State needs from the outside world to process it.
type Input struct {
	Call    uint64 // nonzero; matches the request with its Reply, which may come later
	Request kmsg.Request
	Client  Client
	NewID   string // a random UUID in text form, for a new member id
	Topics  Topics
	// AcceptUnknownTopics accepts unverified topics. It is set while the upstream cluster is unavailable.
	AcceptUnknownTopics bool
	// JustAdopted is set for a join if the group has just migrated from the upstream cluster.
	JustAdopted bool
	// Waited is how long a join has waited in the sidecars, for example for its group's import.
	Waited time.Duration
	// ResponseBudget is the remaining response size that the parts of a split request share, or nil if the request is
	// not split.
	ResponseBudget *int

	topicNames map[*group]map[[16]byte]string // cache for storedTopicNames
}

// Reply is a response together with the conditions for sending it. Call identifies the request, whose Step may be long
// past.
type Reply struct {
	Call     uint64
	Response kmsg.Response
	// ReadBarrier is set if the response reports group state without having appended records. It must be held until a
	// read barrier that started after the request arrived has completed. Every Reply also waits until all earlier
	// records are replicated.
	ReadBarrier bool
	// Recent is set if a read barrier that started shortly before the request arrived is sufficient. This applies to
	// successful heartbeats, which are almost certainly still valid a moment later, and harmless if not.
	Recent bool
	// AcksEarlier is set if the response acknowledges records that are not in the same Effects: those of an earlier
	// copy of the request, or of an Edit that was made for it.
	AcksEarlier bool
}

// Effects is what the caller must do after a Step, Tick or Activate. The State owns the bytes of the records: the
// caller may retain them, but must not modify them.
type Effects struct {
	Records []Record // to replicate, in order; already applied to the State
	// Previous holds, for each element of Records, the preceding record for the same key, with a nil Value if there was
	// none. Applying them in reverse order undoes the changes to the durable state.
	Previous []Record
	Replies  []Reply
	// Finished rebalances, replaced members and rejected requests. These are only for monitoring.
	Rebalances   []Rebalance
	Replacements []Replacement
	Rejections   []Rejection
}

// Config holds the limits and timeouts of the group coordinator, named after Kafka's settings.
type Config struct {
	InitialRebalanceDelay time.Duration // group.initial.rebalance.delay.ms, 3 s
	MinSessionTimeout     time.Duration // group.min.session.timeout.ms, 6 s
	MaxSessionTimeout     time.Duration // group.max.session.timeout.ms, 30 min
	MaxSize               int           // group.max.size
	OffsetMetadataMaxSize int           // offset.metadata.max.bytes, 4096, in UTF-16 units
	OffsetsRetention      time.Duration // offsets.retention.minutes, 7 d
	OffsetsRetentionCheck time.Duration // offsets.retention.check.interval.ms, 600 s
	MaxSessions           int           // session records kept, 65,536
	Consumer              ConsumerConfig
	// FromBrokers names the [BrokerLimits] that the operator has not set. See [State.UseBrokerLimits].
	FromBrokers []string
	// Catalog provides the topics for KIP-848 groups. If it is nil, they are assigned no partitions.
	Catalog Catalog
	// LocalOffsetsTopic is set if the sidecars serve their own log as OffsetsTopic. Offsets in that topic are then
	// neither imported from nor mirrored to the upstream cluster.
	LocalOffsetsTopic bool
	// Revision returns the --revision of the sidecar that [Client.Via] names. isKnown is false until gossip has reported
	// that sidecar. It must not block. If it is nil, no releases are recorded.
	Revision func(via string) (revision string, isKnown bool)
}
