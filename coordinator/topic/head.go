package topic

import (
	"math"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

const (
	maxHeadBytes      = 8 << 20     // cache size: about 25,000 commits
	recordOverhead    = 192         // bytes of memory per cached record, beyond its contents
	maxChunkBytes     = 16 << 10    // size of one cached batch
	followIdleTimeout = time.Minute // minimum time the cache stays active after the last fetch

	// Waking a reader costs as much as several commits, so publishing pauses under load: pausePerReader for each reader
	// at busyRate records per second, and proportionally less at lower rates.
	pausePerReader = 4 * time.Millisecond
	busyRate       = 20_000
	maxPause       = 100 * time.Millisecond
	rateWindow     = 100 * time.Millisecond
)

// head caches the newest records and wakes the readers that wait for them. It includes superseded records, which the
// store drops when it flushes.
type head struct {
	log      Log
	readers  *atomic.Int64
	warnings *tracing.Warnings

	followMu        sync.Mutex // held while calling Follow, which must not be called under mu
	following       bool
	recentlyFetched bool // a fetch has arrived since the last idle check

	publishMu     sync.Mutex // serializes publish and guards the next four fields
	encoder       encoder
	windowRecords int // records published in the current rate window
	windowStart   time.Time
	rate          float64

	mu               sync.Mutex // feed blocks the log on this lock
	partitions       [Partitions]partitionHead
	evictionOrder    []int32 // the partition of each chunk, oldest first
	bytes            int
	publishScheduled bool      // there are unpublished records and a timer is set
	pausedUntil      time.Time // end of the current pause
	changed          chan struct{}
}

// partitionHead is the cached end of one partition: all records with offsets in [from, next).
type partitionHead struct {
	from, next  int64
	chunks      []*chunk
	unpublished []replicate.StoredRecord // not yet encoded into chunks
}

// chunk is an immutable run of records with consecutive offsets, and their encoded batch.
type chunk struct {
	records []replicate.StoredRecord
	batch   []byte
}

func (c *chunk) first() int64 { return c.records[0].Offset }
func (c *chunk) next() int64  { return c.first() + int64(len(c.records)) }
func (c *chunk) size() int    { return 2*len(c.batch) + recordOverhead*len(c.records) }

// follow subscribes to the log's new records, unless it already has.
func (h *head) follow() {
	h.followMu.Lock()
	defer h.followMu.Unlock()
	h.recentlyFetched = true
	if !h.following {
		h.following = true
		h.log.Follow(h.feed)
		time.AfterFunc(followIdleTimeout, h.stopIfUnused)
	}
}

func (h *head) stopIfUnused() {
	h.followMu.Lock()
	defer h.followMu.Unlock()
	if h.recentlyFetched || h.readers.Load() > 0 {
		h.recentlyFetched = false
		time.AfterFunc(followIdleTimeout, h.stopIfUnused)
		return
	}
	h.following = false
	h.log.Follow(nil)
	h.publishMu.Lock()
	defer h.publishMu.Unlock()
	h.clear()
}

// ReplaceLog calls replace, after which the Topic's Log is that of another cluster. The old log must have stopped.
// t may be nil.
func (t *Topic) ReplaceLog(replace func()) {
	if t == nil {
		replace()
		return
	}
	h := &t.head
	h.followMu.Lock()
	defer h.followMu.Unlock()
	h.publishMu.Lock()
	h.clear()
	h.publishMu.Unlock()
	if replace(); h.following {
		h.log.Follow(h.feed)
	}
}

// clear empties the cache, so that readers use the store. The caller must hold publishMu.
func (h *head) clear() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.partitions = [Partitions]partitionHead{}
	h.evictionOrder = nil
	h.bytes = 0
	h.encoder = encoder{}
}

// feed receives a new record. It runs on the log's goroutine.
func (h *head) feed(r replicate.StoredRecord) {
	if r.Partition >= Partitions {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	p := &h.partitions[r.Partition]
	if r.Offset != p.next { // the first record, or the first after a snapshot
		p.from, p.unpublished = r.Offset, nil
	}
	p.next, p.unpublished = r.Offset+1, append(p.unpublished, r)
	if !h.publishScheduled {
		h.publishScheduled = true
		time.AfterFunc(time.Until(h.pausedUntil), func() { h.publish(false) })
	}
}

// publish encodes the unpublished records and wakes the readers. During a pause it does nothing unless urgent is set.
func (h *head) publish(urgent bool) {
	h.publishMu.Lock()
	defer h.publishMu.Unlock()
	defer panics.Recover(func(cause error) {
		h.clear() // it may have a gap
		h.warnings.Warn("internal error; clearing the cache of "+Name, "err", cause)
	})
	fresh, ok := h.takeUnpublished(urgent)
	if !ok {
		return
	}
	var chunks []*chunk
	for _, records := range fresh {
		for len(records) > 0 {
			n := 1
			h.encoder.add(&records[0], math.MaxInt) // the first record is added whatever its size
			for n < len(records) && h.encoder.add(&records[n], maxChunkBytes) {
				n++
			}
			chunks, records = append(chunks, &chunk{records[:n], h.encoder.finish()}), records[n:]
		}
	}
	h.addChunks(chunks)
}

// takeUnpublished removes and returns the records to publish, and schedules the next pause.
func (h *head) takeUnpublished(urgent bool) (fresh [Partitions][]replicate.StoredRecord, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	paused := !urgent && now.Before(h.pausedUntil)
	if !h.publishScheduled || paused {
		return fresh, false
	}

	for i := range h.partitions {
		fresh[i] = h.partitions[i].unpublished
		h.partitions[i].unpublished = nil
		h.windowRecords += len(fresh[i])
	}
	if elapsed := now.Sub(h.windowStart); elapsed >= rateWindow {
		h.rate = float64(h.windowRecords) / elapsed.Seconds()
		h.windowRecords = 0
		h.windowStart = now
	}

	pause := time.Duration(float64(h.readers.Load()) * float64(pausePerReader) * min(1, h.rate/busyRate))
	h.publishScheduled = false
	h.pausedUntil = now.Add(min(pause, maxPause))
	return fresh, true
}

// addChunks caches new chunks, evicts the oldest ones and wakes the readers.
func (h *head) addChunks(chunks []*chunk) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range chunks {
		at := c.records[0].Partition
		h.partitions[at].chunks = append(h.partitions[at].chunks, c)
		h.evictionOrder, h.bytes = append(h.evictionOrder, at), h.bytes+c.size()
	}
	for ; h.bytes > maxHeadBytes; h.evictionOrder = h.evictionOrder[1:] {
		p := &h.partitions[h.evictionOrder[0]]
		p.from, h.bytes = max(p.from, p.chunks[0].next()), h.bytes-p.chunks[0].size()
		p.chunks[0], p.chunks = nil, p.chunks[1:]
	}
	close(h.changed)
	h.changed = make(chan struct{})
}

// next returns a channel that is closed when more records are published.
func (h *head) next() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.changed
}

// at returns the cached chunk that contains offset. If there is none, the caller must read the store up to stored. If
// stored equals offset, the record is about to be published.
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
