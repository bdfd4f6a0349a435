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

// activeWithin is the active sidecar's time for an answer, beyond the request's own wait.
const activeWithin = 2 * time.Second

// Log is this sidecar's copy of the compacted log (replicate.Node).
type Log interface {
	LogID() [16]byte
	Ends(ends []int64) (kept bool)
	Read(partition int32, offset int64, yield func(replicate.Placed) bool) error
	Follow(func(replicate.Placed))
}

// Active is the active sidecar, which may be this one.
type Active interface {
	// IsHere says that it is.
	IsHere() bool
	// Barrier returns nil once that is certain, and the log here has all earlier records.
	Barrier() error
	// Ask has another sidecar answer, by [Topic.AnswerPeer]. It fails at once while none is active.
	Ask(ctx context.Context, req kmsg.Request) (kmsg.Response, error)
}

// Leader gives the node id of the broker that clients see as a partition's leader; -1: none is known.
type Leader func(partition int32) int32

// Topic answers requests for __consumer_offsets.
type Topic struct {
	log      Log
	active   Active
	metrics  *tracing.Metrics
	warnings tracing.Warnings
	head     head
	store    chan struct{} // capacity 1: readers of the store take turns, and leave the other cores to commits
	id       atomic.Pointer[derivedID]

	fetches atomic.Int64 // begun, and not yet written to their clients
	held    atomic.Int64 // bytes of their records
}

type derivedID struct{ log, topic [16]byte }

// New makes a Topic, which does nothing until it is asked.
func New(log Log, active Active, logger *slog.Logger, metrics *tracing.Metrics) *Topic {
	t := &Topic{log: log, active: active, metrics: metrics, warnings: tracing.Warnings{Logger: logger}, store: make(chan struct{}, 1)}
	t.head.log, t.head.readers, t.head.changed = log, &t.fetches, make(chan struct{})
	t.id.Store(&derivedID{})
	return t
}

// ID is the topic's id; zero while this sidecar knows no cluster. Sidecars of all versions must derive the same.
func (t *Topic) ID() [16]byte {
	known := t.id.Load()
	if log := t.log.LogID(); log != known.log {
		known = &derivedID{log: log}
		if sum := sha256.Sum256(append([]byte(Name), log[:]...)); log != [16]byte{} {
			known.topic = [16]byte(sum[:16])
			known.topic[0] &= 0x7f // Kafka has no id whose text begins with a dash (KAFKA-13741)
		}
		t.id.Store(known)
	}
	return known.topic
}

// is says whether a request means this topic by a name, or else by an id.
func (t *Topic) is(name string, id [16]byte) bool {
	return name == Name || name == "" && id != [16]byte{} && id == t.ID()
}

// Concerns says whether requests of an api key may need Split.
func Concerns(key int16) bool { return key >= 0 && int(key) < len(rows) && rows[key] != nil }

// MayConcern says, without decoding a request of such a key, whether it may need Split.
func (t *Topic) MayConcern(key int16, body []byte) bool {
	if rows[key].lists || bytes.Contains(body, []byte(Name)) {
		return true
	}
	id := t.ID()
	return id != [16]byte{} && bytes.Contains(body, id[:])
}

// Split divides a request. Ours is nil if it has nothing to do with this topic, theirs if the upstream need not be asked.
func (t *Topic) Split(req kmsg.Request) (ours, theirs kmsg.Request) {
	if !Concerns(req.Key()) {
		return nil, req
	}
	return rows[req.Key()].split(t, req)
}

// asking is one call of Answer.
type asking struct {
	*Topic
	ctx    context.Context
	leader Leader
	peer   bool   // another sidecar asks, and the request goes no further
	done   func() // gives back the answer's memory
}

// Answer answers our part of a request. The caller calls done when the answer no longer takes memory.
func (t *Topic) Answer(ctx context.Context, ours kmsg.Request, leader Leader) (_ kmsg.Response, done func()) {
	return (&asking{Topic: t, ctx: ctx, leader: leader}).answer(ours)
}

// ReadsLog says whether requests of an api key read the log. With those, sidecars ask the active one.
func ReadsLog(key int16) bool { return Concerns(key) && rows[key].fail != nil }

// AnswerPeer is Answer for such a request.
func (t *Topic) AnswerPeer(ctx context.Context, ours kmsg.Request) (_ kmsg.Response, done func()) {
	return (&asking{Topic: t, ctx: ctx, peer: true}).answer(ours)
}

func (a *asking) answer(req kmsg.Request) (kmsg.Response, func()) {
	a.done = func() {}
	response := rows[req.Key()].answer(a, req)
	return response, a.done
}

// Join puts our answer and the upstream's together, without the upstream's own topic of this name.
func (t *Topic) Join(req kmsg.Request, ours, theirs kmsg.Response) kmsg.Response {
	rows[req.Key()].join(req, ours, theirs)
	return theirs
}

// Leaderless answers a request that reads logs whose leader cannot be reached.
func Leaderless(req kmsg.Request) kmsg.Response {
	return rows[req.Key()].fail(req, kerr.NotLeaderForPartition.Code)
}

// asksActive says that another sidecar knows more.
func (a *asking) asksActive() bool { return !a.peer && !a.active.IsHere() }

// askActive gives the active sidecar's answer, nil if there is none. One of an older version answers without topics.
func (a *asking) askActive(req kmsg.Request, wait time.Duration) kmsg.Response {
	ctx, cancel := context.WithTimeout(a.ctx, wait+activeWithin)
	defer cancel()
	response, err := a.active.Ask(ctx, req)
	if err != nil || rows[req.Key()].empty(response) {
		return nil
	}
	return response
}

// scan reads the store, in its turn. It gives Kafka's error code.
func (a *asking) scan(partition int32, offset int64, yield func(replicate.Placed) bool) int16 {
	select {
	case a.store <- struct{}{}:
		defer func() { <-a.store }()
	case <-a.ctx.Done():
		return kerr.RequestTimedOut.Code
	}
	if err := a.log.Read(partition, offset, yield); err != nil {
		a.warnings.Warn(Name+" cannot be read from the data directory", "err", err)
		return kerr.KafkaStorageError.Code
	}
	return 0
}

// check gives Kafka's error for a partition, and the leader epoch that the client knows for it.
func check(partition, epoch int32) int16 {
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
