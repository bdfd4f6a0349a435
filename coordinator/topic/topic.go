package topic

import (
	"bytes"
	"context"
	"crypto/sha256"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The topic, as clients see it.
const (
	Name        = group.OffsetsTopic
	Partitions  = group.LogPartitions
	leaderEpoch = 0
)

// activeTimeout is how long the active sidecar may take to respond, beyond the request's own wait time.
const activeTimeout = 2 * time.Second

// Log is this sidecar's replica of the compacted log (replicate.Node).
type Log interface {
	LogID() [16]byte
	Ends(ends []int64) (hasLog bool)
	Read(partition int32, offset int64, yield func(replicate.StoredRecord) bool) error
	Follow(func(replicate.StoredRecord))
}

// Active is the active sidecar, which may be this one.
type Active interface {
	// IsHere reports whether this sidecar is the active one.
	IsHere() bool
	// Barrier returns nil once a quorum has confirmed that this sidecar is active and its log has all earlier records.
	Barrier() error
	// Ask forwards a request to the active sidecar's [Topic.AnswerPeer]. It fails immediately if none is active.
	Ask(ctx context.Context, req kmsg.Request) (kmsg.Response, error)
}

// Leader returns the ID of the broker that clients see as a partition's leader, or -1 if none is known.
type Leader func(partition int32) int32

// Topic serves requests for __consumer_offsets.
type Topic struct {
	log      Log
	active   Active
	metrics  *tracing.Metrics
	warnings tracing.Warnings
	head     head
	storeSem chan struct{} // allows one store reader at a time, leaving the other cores to commits
	id       atomic.Pointer[derivedID]

	activeFetches atomic.Int64 // fetches started and not yet written to their clients
	bufferedBytes atomic.Int64 // size of their records
}

type derivedID struct{ log, topic [16]byte }

// New returns a Topic. It does no work until it receives a request.
func New(log Log, active Active, logger *slog.Logger, metrics *tracing.Metrics) *Topic {
	t := &Topic{
		log:      log,
		active:   active,
		metrics:  metrics,
		warnings: tracing.Warnings{Logger: logger},
		storeSem: make(chan struct{}, 1),
	}
	t.head.log = log
	t.head.readers = &t.activeFetches
	t.head.changed = make(chan struct{})
	t.head.warnings = &t.warnings
	t.id.Store(&derivedID{})
	return t
}

// ID returns the topic ID, or zero until this sidecar knows its cluster. All versions must derive the same ID.
func (t *Topic) ID() [16]byte {
	known := t.id.Load()
	if log := t.log.LogID(); log != known.log {
		known = &derivedID{log: log}
		if sum := sha256.Sum256(append([]byte(Name), log[:]...)); log != [16]byte{} {
			known.topic = [16]byte(sum[:16])
			known.topic[0] &= 0x7f // Kafka avoids IDs whose text form starts with a dash (KAFKA-13741)
		}
		t.id.Store(known)
	}
	return known.topic
}

// matches reports whether a name, or an ID if the name is empty, refers to this topic.
func (t *Topic) matches(name string, id [16]byte) bool {
	if name != "" {
		return name == Name
	}
	return id != [16]byte{} && id == t.ID()
}

// Concerns reports whether requests with this API key may need Split.
func Concerns(key int16) bool { return key >= 0 && int(key) < len(rows) && rows[key] != nil }

// MayConcern reports, without decoding it, whether a request may need Split. Concerns(key) must be true.
func (t *Topic) MayConcern(key int16, body []byte) bool {
	if rows[key].canListAll || bytes.Contains(body, []byte(Name)) {
		return true
	}
	id := t.ID()
	return id != [16]byte{} && bytes.Contains(body, id[:])
}

// Split divides a request into a local and an upstream part. ours is nil if the request does not involve this topic,
// and theirs is nil if it involves no other.
func (t *Topic) Split(req kmsg.Request) (ours, theirs kmsg.Request) {
	if !Concerns(req.Key()) {
		return nil, req
	}
	return rows[req.Key()].split(t, req)
}

// call is the state of one call to Answer or AnswerPeer.
type call struct {
	*Topic
	ctx      context.Context
	leader   Leader
	fromPeer bool   // the request came from another sidecar and must not be forwarded again
	free     func() // frees the response's share of the memory budget
}

// Answer serves the local part of a request. The caller must call done once it no longer uses the response.
func (t *Topic) Answer(ctx context.Context, ours kmsg.Request, leader Leader) (_ kmsg.Response, done func()) {
	return (&call{Topic: t, ctx: ctx, leader: leader}).answer(ours)
}

// ReadsLog reports whether requests with this API key read the log. Only those are forwarded to the active sidecar.
func ReadsLog(key int16) bool { return Concerns(key) && rows[key].fail != nil }

// AnswerPeer is like Answer, for a request that another sidecar has forwarded.
func (t *Topic) AnswerPeer(ctx context.Context, ours kmsg.Request) (_ kmsg.Response, done func()) {
	return (&call{Topic: t, ctx: ctx, fromPeer: true}).answer(ours)
}

func (a *call) answer(req kmsg.Request) (kmsg.Response, func()) {
	a.free = func() {}
	response := rows[req.Key()].answer(a, req)
	return response, a.free
}

// Join merges the local and upstream responses, dropping the upstream's own __consumer_offsets.
func (t *Topic) Join(req kmsg.Request, ours, theirs kmsg.Response) kmsg.Response {
	rows[req.Key()].join(req, ours, theirs)
	return theirs
}

// Leaderless returns the response to a log-reading request whose partition leader is unreachable.
func Leaderless(req kmsg.Request) kmsg.Response {
	return rows[req.Key()].fail(req, kerr.NotLeaderForPartition.Code)
}

// Unauthorized returns the response to a log-reading request from a client without the permission for it.
func Unauthorized(req kmsg.Request) kmsg.Response {
	return rows[req.Key()].fail(req, kerr.TopicAuthorizationFailed.Code)
}

// shouldAskActive reports whether the request can be forwarded to a sidecar with a more current log.
func (a *call) shouldAskActive() bool { return !a.fromPeer && !a.active.IsHere() }

// askActive returns the active sidecar's response, or nil if there is none. A response without topics comes from an
// older version and counts as none.
func (a *call) askActive(req kmsg.Request, wait time.Duration) kmsg.Response {
	ctx, cancel := context.WithTimeout(a.ctx, wait+activeTimeout)
	defer cancel()
	response, err := a.active.Ask(ctx, req)
	if err != nil || rows[req.Key()].empty(response) {
		return nil
	}
	return response
}

// scan reads the store, waiting for other readers first. It returns a Kafka error code.
func (a *call) scan(partition int32, offset int64, yield func(replicate.StoredRecord) bool) int16 {
	select {
	case a.storeSem <- struct{}{}:
		defer func() { <-a.storeSem }()
	case <-a.ctx.Done():
		return kerr.RequestTimedOut.Code
	}
	if err := a.log.Read(partition, offset, yield); err != nil {
		a.warnings.Warn("cannot read "+Name+" from the data directory", "partition", partition, "err", err)
		return kerr.KafkaStorageError.Code
	}
	return 0
}

// checkPartition validates a partition number and the client's leader epoch, and returns a Kafka error code.
func checkPartition(partition, epoch int32) int16 {
	switch {
	case partition < 0 || partition >= Partitions:
		return kerr.UnknownTopicOrPartition.Code
	case epoch > leaderEpoch:
		return kerr.UnknownLeaderEpoch.Code
	case epoch < -1:
		return kerr.FencedLeaderEpoch.Code
	}
	return 0
}
