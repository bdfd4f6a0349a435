package proxy

import (
	"maps"
	"sync"
	"sync/atomic"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// readTracker follows the offsets in the Fetch requests for the partitions of live seeks. It is safe for concurrent use.
type readTracker struct {
	// round is 0 while nothing is watched, and changes whenever a watch starts from scratch.
	round atomic.Uint64
	wake  chan struct{} // capacity 1; a client has begun to read

	mu          sync.Mutex
	lastRound   uint64
	byID        map[uint64]*watch
	byPartition map[fetchedPartition][]*watch // each one by its topic's name, and by its id
}

// fetchedPartition is a partition as a Fetch names it: by topic name up to v12, and later by topic id.
type fetchedPartition struct {
	topic   string
	topicID [16]byte
	index   int32
}

// watch is a core.Watch with the clients that have fetched its partition.
type watch struct {
	core.Watch
	sawStart bool // it came before the partition was assigned
	clients  map[clientKey]*clientRead
}

// clientRead is what one client has fetched in a watched partition. Several consumers may share a client id, so each
// connection has a position of its own.
type clientRead struct {
	hasAskedForTarget bool
	positions         map[*conn]int64 // the last offset that each has asked for
}

func (t *readTracker) isWatching() bool { return t.round.Load() != 0 }

// setWatches replaces the watches. isUpdate means that the same activation sent the previous list, and that no list
// was missed in between. Otherwise a consumer may have begun to read unobserved, here or behind another sidecar.
func (t *readTracker) setWatches(watches []core.Watch, isUpdate bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	known := t.byID
	t.byID = map[uint64]*watch{}
	t.byPartition = map[fetchedPartition][]*watch{}
	for _, wanted := range watches {
		w := known[wanted.ID]
		switch {
		case w == nil:
			w = &watch{sawStart: true, clients: map[clientKey]*clientRead{}}
			t.lastRound++
		case w.Reader != 0 && w.Reader != wanted.Reader:
			// The previous reader may have the same client id, and its position would never advance.
			clear(w.clients)
			t.lastRound++
		}
		w.Watch = wanted
		w.sawStart = w.sawStart && isUpdate
		t.byID[w.ID] = w

		byName := fetchedPartition{topic: w.Topic, index: w.Partition}
		byTopicID := fetchedPartition{topicID: w.TopicID, index: w.Partition}
		t.byPartition[byName] = append(t.byPartition[byName], w)
		t.byPartition[byTopicID] = append(t.byPartition[byTopicID], w)
	}

	if len(watches) == 0 {
		t.round.Store(0)
	} else {
		t.round.Store(t.lastRound)
	}
}

// observeFetch shows the next request, a Fetch, to the readTracker. The request stays in the buffer.
func (c *conn) observeFetch(h wire.RequestHeader, total int) error {
	if total > int(c.proxy.config.MaxGroupFrame) {
		return nil
	}
	if err := c.in.fill(total); err != nil {
		return err
	}
	frame := c.in.buffered()[4:total]
	req, ok := request{RequestHeader: h, frame: frame}.decode().(*kmsg.FetchRequest)
	if !ok {
		return nil
	}

	// In a fetch session, a request names only the partitions whose offsets have changed (KIP-227). That would hide a
	// consumer that continues where it last fetched. So the client must start a new session, which names them all.
	round := c.proxy.reads.round.Load()
	if round != c.watchRound && req.SessionEpoch > 0 {
		wire.BreakFetchSession(h.APIVersion, frame[h.Length:])
	}
	c.watchRound = round

	sender := c.clientOf(h)
	c.proxy.reads.note(c, clientKey{sender.ID, sender.Host}, req)
	return nil
}

// note records the offsets that a request asks for in watched partitions.
func (t *readTracker) note(c *conn, client clientKey, req *kmsg.FetchRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, topic := range req.Topics {
		for _, p := range topic.Partitions {
			for _, w := range t.byPartition[fetchedPartition{topic.Topic, topic.TopicID, p.Partition}] {
				if isNews := w.note(c, client, p.FetchOffset); isNews {
					signal(t.wake)
				}
			}
		}
	}
}

// note records one offset, and reports whether it changes where the client is known to have begun.
func (w *watch) note(c *conn, client clientKey, offset int64) (isNews bool) {
	read := w.clients[client]
	if read == nil {
		read = &clientRead{positions: map[*conn]int64{}}
		w.clients[client] = read
		isNews = true
	}
	if offset == w.Offset && !read.hasAskedForTarget {
		read.hasAskedForTarget = true
		isNews = true
	}

	// A consumer leaves its connection behind when it reconnects, or when the partition moves to another broker.
	if _, known := read.positions[c]; !known {
		maps.DeleteFunc(read.positions, func(other *conn, _ int64) bool {
			return other.isClosed() || other.listener.node != c.listener.node
		})
	}
	read.positions[c] = offset
	return isNews
}

// snapshot returns the reads. It reports a client whose connections have all closed for the last time.
func (t *readTracker) snapshot() (reads []core.Read) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, w := range t.byID {
		for client, read := range w.clients {
			reads = append(reads, core.Read{
				Watch:    w.ID,
				Client:   client.id,
				Host:     client.host,
				Start:    w.startOf(read),
				Position: read.lowestPosition(w.Offset),
			})
			if !read.isConnected() {
				delete(w.clients, client)
			}
		}
	}
	return reads
}

func (w *watch) startOf(read *clientRead) core.Start {
	switch {
	case read.hasAskedForTarget:
		return core.AtTarget
	case w.sawStart:
		return core.Elsewhere
	}
	return core.UnseenStart
}

// lowestPosition returns the lowest position that is at least from, or -1.
func (r *clientRead) lowestPosition(from int64) int64 {
	lowest := int64(-1)
	for _, position := range r.positions {
		if position >= from && (lowest < 0 || position < lowest) {
			lowest = position
		}
	}
	return lowest
}

func (r *clientRead) isConnected() bool {
	for c := range r.positions {
		if !c.isClosed() {
			return true
		}
	}
	return false
}

func (c *conn) isClosed() bool { return c.ctx.Err() != nil }
