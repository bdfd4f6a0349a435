package replicate

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// hungWriteTimeout is how long a write to raft's log may take before this sidecar stops leading.
const hungWriteTimeout = time.Second

// watchedLog is the log that raft writes through. A leader whose disk hangs keeps sending heartbeats, which have their own
// goroutines, and would lead forever; so the transport asks here before it sends.
type watchedLog struct {
	raft.LogStore
	insync      *insyncSet
	tracer      *tracing.Tracer
	beforeWrite func(previous raft.Log, entries []*raft.Log) // told of a write that begins; may be nil
	metrics     *tracing.Metrics                             // of its writes
	last        raft.Log                                     // last entry's index and term in the previous write, if that succeeded
	base        time.Time                                    // origin of since, on the monotonic clock
	since       atomic.Int64                                 // when the current write began, in nanoseconds after base; 0: none

	transferredFor atomic.Int64 // the since of the write for which leadership was offered
}

var _ raft.MonotonicLogStore = (*watchedLog)(nil)

// StoreLog stores one entry.
func (l *watchedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs stores entries. Raft calls it from one goroutine at a time.
func (l *watchedLog) StoreLogs(entries []*raft.Log) error {
	if l.beforeWrite != nil && len(entries) > 0 {
		l.beforeWrite(l.last, entries)
	}
	l.last = raft.Log{}
	startTime := time.Since(l.base)
	l.since.Store(max(1, int64(startTime)))
	err := l.LogStore.StoreLogs(entries)
	l.since.Store(0)
	if err != nil || len(entries) == 0 {
		return err
	}
	if l.tracer != nil {
		traceEntries(l.tracer, tracing.SpanStoreWrite, entries, l.base.Add(startTime))
	}
	now, last := time.Now(), entries[len(entries)-1]
	l.metrics.Took(tracing.FsyncTime, now.Sub(l.base)-startTime)
	l.last = raft.Log{Index: last.Index, Term: last.Term}
	l.insync.appended(entries[0].Index, last.Index, now)
	for _, e := range entries {
		if e.Type == raft.LogConfiguration {
			l.insync.configured(raft.DecodeConfiguration(e.Data), now)
		}
	}
	return nil
}

// IsMonotonic is the inner log's.
func (l *watchedLog) IsMonotonic() bool {
	m, ok := l.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

// hung says whether a write has been running for too long.
func (l *watchedLog) hung() bool {
	since := l.since.Load()
	return since != 0 && time.Since(l.base)-time.Duration(since) > hungWriteTimeout
}

// transferOnHungWrite offers leadership to the others once for each hanging write: raft's main goroutine, which would hand it over, is
// what hangs. Without it they would elect one of them after their own time-outs.
func (t *transport) transferOnHungWrite() {
	since := t.log.since.Load()
	if old := t.log.transferredFor.Load(); since == 0 || old == since || !t.log.transferredFor.CompareAndSwap(old, since) {
		return
	}
	t.spawn(t.offerLeadership)
}

// offerLeadership asks the other voters to start an election, until one has accepted.
func (t *transport) offerLeadership() {
	for _, transferee := range t.transferees() {
		if t.sendTimeoutNow(transferee, hungTransferWait) == nil {
			return
		}
	}
}
