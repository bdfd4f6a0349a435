package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Record is one record of the compacted log: the newest one of a key counts. A nil Value is a tombstone. Partition
// is that of __consumer_offsets ([PartitionOf] the group), or privatePartition for key types above 1000.
type Record struct {
	Partition  int32
	Key, Value []byte
}

// privatePartition holds records that Kafka has no schema for; they are never shown to clients.
const privatePartition int32 = -1

// maxRecord is the largest key plus value that may be replicated.
const maxRecord = 900 << 10

// Session is a client connection, whichever sidecar it ends at (a UUID).
type Session [16]byte

// Client identifies the sender of a request.
type Client struct {
	ID      string // the client id of the request header, "" if null
	Host    string // as Kafka shows it: "/127.0.0.1"
	Via     string // the sidecar that it is connected to; "": the active one
	Session Session
	Ordinal uint64 // of the request in its session, from 1
}

// Topics is the known data on the upstream's topics.
type Topics interface {
	// Topic gives a topic's id (zero if the upstream has none) and its number of partitions.
	Topic(name string) (id [16]byte, partitions int32, known bool)
	// TopicName gives the name of a topic id.
	TopicName(id [16]byte) (name string, known bool)
	// Fresh says whether the data on a topic is no older than that, or as new as possible.
	Fresh(name string, within time.Duration) bool
}

// Input is one request, with all data that the core must not find out by itself.
type Input struct {
	Call    uint64 // names the request in the replies, which may come later; not 0
	Request kmsg.Request
	Client  Client
	NewID   string // a random UUID in text form, for a new member id
	Topics  Topics
	// AcceptUnknownTopics is set while the upstream cannot be asked: unverified topics are accepted.
	AcceptUnknownTopics bool
	// Room is what is left for the answers to all parts of a divided request; nil: this is no part.
	Room *int

	topicNames map[*group]map[[16]byte]string // names by topic id, of the groups' own offsets
}

// Reply answers the request named Call, now or long after its Step.
type Reply struct {
	Call     uint64
	Response kmsg.Response
	// Fence: the response asserts group state without having appended any; it is held until a read fence that began
	// after the request came. Every reply also waits until all records stepped before it are replicated.
	Fence bool
	// Recent: a fence that began a little before the request came is enough. The response is a successful
	// heartbeat's: a moment later it is almost certainly still true, and harmless if not.
	Recent bool
	// Again: the response acknowledges the records of an earlier copy of the request; those may not be replicated yet.
	Again bool
}

// Effects are the actions that a Step, a Tick or an Activate requires. The bytes of its records belong to the State:
// callers may keep them, but not change them.
type Effects struct {
	Records []Record // to replicate, in order; already applied to the State
	// Previous has for each of Records the record of that key before (a nil Value: there was none). Applying them in
	// reverse order undoes the Step's hard state.
	Previous []Record
	Replies  []Reply
	// Rebalances that have ended, and refused clients. They are for monitoring; nothing depends on them.
	Rebalances []Rebalance
	Refusals   []Refusal
}

// Config holds the limits and times of the group coordinator, named as Kafka's (group.*, offset*.*).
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
	// OwnTopic says that clients read this log as OffsetsTopic. Offsets in it then never come from the upstream, nor go there.
	OwnTopic bool
}
