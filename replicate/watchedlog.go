package replicate

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// hungWriteTimeout is how long a raft log write may take before this sidecar gives up leadership.
const hungWriteTimeout = time.Second

// watchedLog wraps the raft log store to observe writes. Raft sends heartbeats from separate goroutines, so a leader
// with a hung disk would otherwise lead forever. The transport checks hung before it sends anything.
type watchedLog struct {
	raft.LogStore
	insync      *insyncSet
	tracer      *tracing.Tracer
	beforeWrite func(entries []*raft.Log) // may be nil
	metrics     *tracing.Metrics          // records write latency
	clockBase   time.Time                 // reference point for writeStart, on the monotonic clock
	// start of the current write, in nanoseconds after clockBase; 0 if idle
	writeStart atomic.Int64

	transferredWriteStart atomic.Int64 // value of writeStart for the last write that triggered a leadership transfer
}

var _ raft.MonotonicLogStore = (*watchedLog)(nil)

// StoreLog stores one entry.
func (l *watchedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs stores entries. Raft calls it from one goroutine at a time.
func (l *watchedLog) StoreLogs(entries []*raft.Log) error {
	if l.beforeWrite != nil && len(entries) > 0 {
		l.beforeWrite(entries)
	}
	startTime := time.Since(l.clockBase)
	l.writeStart.Store(max(1, int64(startTime)))
	err := l.LogStore.StoreLogs(entries)
	l.writeStart.Store(0)
	if err != nil || len(entries) == 0 {
		return err
	}
	if l.tracer != nil {
		traceEntries(l.tracer, tracing.SpanStoreWrite, entries, l.clockBase.Add(startTime))
	}
	now, last := time.Now(), entries[len(entries)-1]
	l.metrics.Observe(tracing.FsyncTime, now.Sub(l.clockBase)-startTime)
	l.insync.recordAppend(entries[0].Index, last.Index, now)
	for _, e := range entries {
		if e.Type == raft.LogConfiguration {
			l.insync.setConfiguration(raft.DecodeConfiguration(e.Data), now)
		}
	}
	return nil
}

// IsMonotonic implements raft.MonotonicLogStore by delegating to the wrapped store.
func (l *watchedLog) IsMonotonic() bool {
	m, ok := l.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// hung reports whether the current write has exceeded hungWriteTimeout.
func (l *watchedLog) hung() bool {
	since := l.writeStart.Load()
	return since != 0 && time.Since(l.clockBase)-time.Duration(since) > hungWriteTimeout
}

// transferOnHungWrite asks another voter to campaign, once per hung write. Raft cannot transfer leadership itself,
// because its main goroutine is the one that is hung. Without this, the others would wait for their election timeouts.
func (t *transport) transferOnHungWrite() {
	since := t.log.writeStart.Load()
	old := t.log.transferredWriteStart.Load()
	if since == 0 || old == since || !t.log.transferredWriteStart.CompareAndSwap(old, since) {
		return
	}
	t.spawn(t.offerLeadership)
}

// offerLeadership sends TimeoutNow to the other voters in turn until one accepts.
func (t *transport) offerLeadership() {
	for _, transferee := range t.transferees() {
		if t.sendTimeoutNow(transferee, hungTransferWait) == nil {
			return
		}
	}
}
