package topic

import (
	"math"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
)

const (
	headBytes  = 8 << 20     // of the newest records: some 25,000 commits
	recordRoom = 192         // memory of one of them beside its bytes
	chunkBytes = 16 << 10    // of a batch
	followFor  = time.Minute // after the last fetch, at least

	// Waking a reader costs as much as several commits. So under load the dispatcher pauses between two rounds: by pausePerReader
	// at busyRate records a second, by less at lower rates.
	pausePerReader = 4 * time.Millisecond
	busyRate       = 20_000
	pauseAtMost    = 100 * time.Millisecond
	rateOver       = 100 * time.Millisecond
)

// head is the dispatcher. It keeps the newest records, also those that a flush of the store leaves out as superseded.
type head struct {
	log     Log
	readers *atomic.Int64

	following sync.Mutex // held while Follow is called, which must not be under mu
	followed  bool
	used      bool // since the last check

	publishing sync.Mutex // guards the next four, and keeps rounds in order
	encoder    encoder
	counted    int // records since then
	since      time.Time
	rate       float64

	mu         sync.Mutex // the log waits for it
	partitions [Partitions]recent
	order      []int32 // the partitions of all chunks, the oldest first
	bytes      int
	due        bool      // there are fresh records, and a timer for them
	paused     time.Time // until then
	changed    chan struct{}
}

// recent is the end of a partition: all records with offsets from from to next.
type recent struct {
	from, next int64
	chunks     []*chunk
	fresh      []replicate.Placed // not yet published
}

// chunk is records with consecutive offsets, and their batch. It never changes.
type chunk struct {
	records []replicate.Placed
	batch   []byte
}

func (c *chunk) first() int64 { return c.records[0].Offset }
func (c *chunk) next() int64  { return c.first() + int64(len(c.records)) }
func (c *chunk) size() int    { return 2*len(c.batch) + recordRoom*len(c.records) }

// follow makes sure that new records arrive.
func (h *head) follow() {
	h.following.Lock()
	defer h.following.Unlock()
	if h.used = true; !h.followed {
		h.followed = true
		h.log.Follow(h.feed)
		time.AfterFunc(followFor, h.stopIfUnused)
	}
}

func (h *head) stopIfUnused() {
	h.following.Lock()
	defer h.following.Unlock()
	if h.used || h.readers.Load() > 0 {
		h.used = false
		time.AfterFunc(followFor, h.stopIfUnused)
		return
	}
	h.followed = false
	h.log.Follow(nil)
	h.publishing.Lock()
	defer h.publishing.Unlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.partitions, h.order, h.bytes, h.encoder = [Partitions]recent{}, nil, 0, encoder{}
}

// feed takes a new record, on the log's goroutine.
func (h *head) feed(r replicate.Placed) {
	if r.Partition >= Partitions {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	p := &h.partitions[r.Partition]
	if r.Offset != p.next { // the first, or the first after a snapshot
		p.from, p.fresh = r.Offset, nil
	}
	p.next, p.fresh = r.Offset+1, append(p.fresh, r)
	if !h.due {
		h.due = true
		time.AfterFunc(time.Until(h.paused), func() { h.publish(false) })
	}
}

// publish encodes the fresh records and wakes the readers. During a pause it only does so for a reader that cannot wait.
func (h *head) publish(hurry bool) {
	h.publishing.Lock()
	defer h.publishing.Unlock()
	fresh, some := h.takeFresh(hurry)
	if !some {
		return
	}
	var chunks []*chunk
	for _, records := range fresh {
		for len(records) > 0 {
			n := 1
			for h.encoder.add(&records[0], math.MaxInt); n < len(records) && h.encoder.add(&records[n], chunkBytes); n++ {
			}
			chunks, records = append(chunks, &chunk{records[:n], h.encoder.finish()}), records[n:]
		}
	}
	h.keep(chunks)
}

// takeFresh begins a round, and sets the pause after it.
func (h *head) takeFresh(hurry bool) (fresh [Partitions][]replicate.Placed, some bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if !h.due || !hurry && now.Before(h.paused) {
		return fresh, false
	}
	for i := range h.partitions {
		fresh[i], h.partitions[i].fresh = h.partitions[i].fresh, nil
		h.counted += len(fresh[i])
	}
	if over := now.Sub(h.since); over >= rateOver {
		h.rate, h.counted, h.since = float64(h.counted)/over.Seconds(), 0, now
	}
	pause := time.Duration(float64(h.readers.Load()) * float64(pausePerReader) * min(1, h.rate/busyRate))
	h.due, h.paused = false, now.Add(min(pause, pauseAtMost))
	return fresh, true
}

// keep ends a round: new chunks push out the oldest.
func (h *head) keep(chunks []*chunk) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range chunks {
		at := c.records[0].Partition
		h.partitions[at].chunks = append(h.partitions[at].chunks, c)
		h.order, h.bytes = append(h.order, at), h.bytes+c.size()
	}
	for ; h.bytes > headBytes; h.order = h.order[1:] {
		p := &h.partitions[h.order[0]]
		p.from, h.bytes = max(p.from, p.chunks[0].next()), h.bytes-p.chunks[0].size()
		p.chunks[0], p.chunks = nil, p.chunks[1:]
	}
	close(h.changed)
	h.changed = make(chan struct{})
}

// next gives a channel that is closed by the next round.
func (h *head) next() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.changed
}

// at gives the chunk with an offset. Without one, the store has to be read up to stored; if that is the offset itself, its record
// comes with the next round.
func (h *head) at(partition int32, offset int64) (_ *chunk, stored int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := &h.partitions[partition]
	switch {
	case offset >= p.next:
		return nil, math.MaxInt64
	case offset < p.from:
		return nil, p.from
	}
	if i := sort.Search(len(p.chunks), func(i int) bool { return p.chunks[i].next() > offset }); i < len(p.chunks) {
		return p.chunks[i], offset
	}
	return nil, offset
}
