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
	// round is 0 while nothing is watched, and rises with each new watch.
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
	round    uint64 // in which it came
	sawStart bool   // it came before the partition was assigned
	clients  map[clientKey]clientRead
}

// clientRead is what one client has fetched in a watched partition. Several consumers may share a client id, so each
// connection counts by itself.
type clientRead map[*conn]connectionRead

type connectionRead struct {
	beganAtTarget bool  // by its first request: a consumer that began elsewhere may pass the target later
	position      int64 // the last offset that it has asked for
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
			t.lastRound++
			w = &watch{round: t.lastRound, sawStart: true, clients: map[clientKey]clientRead{}}
		case w.Reader != wanted.Reader:
			// Only requests after the assignment count. An evicted member may have been reading at its old position.
			clear(w.clients)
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
	// consumer that continues where it last fetched. So the group's clients must start new sessions, which name all.
	sender := c.clientOf(h)
	client := clientKey{sender.ID, sender.Host}
	round := c.proxy.reads.round.Load()
	if round != c.watchRound && req.SessionEpoch > 0 {
		if groups := c.proxy.reads.groupsWatchedSince(c.watchRound); c.proxy.clients.isMemberOfAny(client, groups) {
			wire.BreakFetchSession(h.APIVersion, frame[h.Length:])
		}
	}
	c.watchRound = round

	c.proxy.reads.note(c, client, req)
	return nil
}

// groupsWatchedSince returns the groups that have got a watch after a round.
func (t *readTracker) groupsWatchedSince(round uint64) map[string]bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	groups := map[string]bool{}
	for _, w := range t.byID {
		if w.round > round {
			groups[w.Group] = true
		}
	}
	return groups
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

// note records one offset, and reports whether it is the first of its connection.
func (w *watch) note(c *conn, client clientKey, offset int64) (isNews bool) {
	if w.clients[client] == nil {
		w.clients[client] = clientRead{}
	}

	read, isKnown := w.clients[client][c]
	if !isKnown {
		read.beganAtTarget = offset == w.Offset || offset > w.Offset && w.AllowsLater
	}
	read.position = offset
	w.clients[client][c] = read
	return !isKnown
}

// snapshot returns the reads. It includes each closed connection for the last time.
func (t *readTracker) snapshot() (reads []core.Read) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, w := range t.byID {
		for client, connections := range w.clients {
			reads = append(reads, w.summarize(client, connections))

			maps.DeleteFunc(connections, func(c *conn, _ connectionRead) bool { return c.isClosed() })
			if len(connections) == 0 {
				delete(w.clients, client)
			}
		}
	}
	return reads
}

func (w *watch) summarize(client clientKey, connections clientRead) core.Read {
	read := core.Read{Watch: w.ID, Client: client.id, Host: client.host, Position: -1}
	if w.sawStart {
		read.Start = core.Elsewhere
	}

	for _, c := range connections {
		if c.beganAtTarget && (read.Start != core.AtTarget || c.position < read.Position) {
			read.Start = core.AtTarget
			read.Position = c.position
		}
	}
	return read
}

func (c *conn) isClosed() bool { return c.ctx.Err() != nil }
