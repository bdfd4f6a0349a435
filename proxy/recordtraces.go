package proxy

import (
	"cmp"
	"slices"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits on the state kept for record links, about 10 MB in total.
const (
	maxTracedRecords   = 200_000 // twice what librdkafka prefetches
	maxTracedPositions = 4096    // partitions, and positions of groups; all are dropped when this is exceeded
	maxCommitLinks     = 32      // links per commit span, newest first
)

// recordTraces remembers the trace contexts of fetched records (--trace-record-links), so that a commit's span can link
// to the records it covers. A lagging consumer fetches them long before it commits.
type recordTraces struct {
	tracer    *tracing.Tracer
	mu        sync.Mutex
	records   map[topicPartition][]tracedRecord // sorted by offset
	count     int                               // of all records
	committed map[groupPartition]int64
}

type topicPartition struct {
	topic string
	id    int32
}

type groupPartition struct {
	group string
	topicPartition
}

type tracedRecord struct {
	offset    int64
	origin    tracing.Origin
	committed bool // by some group, since it was last fetched
}

// indexOfOffset returns the index of the first record at or after offset.
func indexOfOffset(records []tracedRecord, offset int64) int {
	i, _ := slices.BinarySearchFunc(records, offset, func(r tracedRecord, o int64) int { return cmp.Compare(r.offset, o) })
	return i
}

// addFromFetch records the trace contexts found in a Fetch response.
func (l *recordTraces) addFromFetch(response *kmsg.FetchResponse, upstream Upstream) {
	var fetched []tracedRecord
	for i := range response.Topics {
		t := &response.Topics[i]
		if t.Topic == "" {
			t.Topic, _ = upstream.TopicName(t.TopicID)
		}
		for j := range t.Partitions {
			fetched = fetched[:0]
			upstream.VisitHeaders(&t.Partitions[j], tracing.Traceparent, func(offset int64, value []byte) {
				if origin, ok := l.tracer.ParseOrigin(value); ok {
					fetched = append(fetched, tracedRecord{offset: offset, origin: origin})
				}
			})
			if len(fetched) > 0 {
				l.add(topicPartition{t.Topic, t.Partitions[j].Partition}, fetched)
			}
		}
	}
}

// add stores a copy of consecutive records.
func (l *recordTraces) add(p topicPartition, fetched []tracedRecord) {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := l.records[p]
	if l.records == nil || known == nil && len(l.records) >= maxTracedPositions {
		l.records, l.count = map[topicPartition][]tracedRecord{}, 0
	}
	from, to := indexOfOffset(known, fetched[0].offset), indexOfOffset(known, fetched[len(fetched)-1].offset+1)
	l.records[p] = slices.Replace(known, from, to, fetched...)
	if l.count += len(fetched) - (to - from); l.count > maxTracedRecords {
		l.shrink()
	}
}

// shrink drops the committed records. If that is not enough, it drops every other record of the largest partitions.
func (l *recordTraces) shrink() {
	drop := func(p topicPartition, unwanted func(tracedRecord) bool) {
		kept := slices.Clone(slices.DeleteFunc(l.records[p], unwanted)) // frees the capacity
		l.count -= len(l.records[p]) - len(kept)
		if l.records[p] = kept; len(kept) == 0 {
			delete(l.records, p)
		}
	}
	for p := range l.records {
		drop(p, func(r tracedRecord) bool { return r.committed })
	}
	for l.count > maxTracedRecords*3/4 {
		average, i := l.count/len(l.records), 0
		for p, records := range l.records {
			if len(records) >= average {
				drop(p, func(tracedRecord) bool { i++; return i%2 == 0 })
			}
		}
	}
}

// commit records a group's offsets. It returns the origins of the records since its last commit through this sidecar.
func (l *recordTraces) commit(group string, offsets []committedOffset) (links []tracing.Origin) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, o := range offsets {
		at := groupPartition{group, o.topicPartition}
		from, known := l.committed[at]
		if l.committed == nil || !known && len(l.committed) >= maxTracedPositions {
			l.committed = map[groupPartition]int64{}
		}
		l.committed[at] = o.offset
		records := l.records[o.topicPartition]
		for i := indexOfOffset(records, o.offset) - 1; i >= 0 && records[i].offset >= from; i-- {
			if records[i].committed = true; len(links) < maxCommitLinks && !slices.Contains(links, records[i].origin) {
				links = append(links, records[i].origin)
			}
		}
	}
	return links
}

// wantsRecords reports whether the slot's response must be decoded for trace contexts.
func (p *Proxy) wantsRecords(s *slot) bool { return p.recordTraces != nil && s.apiKey == keyFetch }

// learnRecords extracts trace contexts from a Fetch response. A failure does not affect the client.
func (p *Proxy) learnRecords(s *slot, frame []byte) {
	defer func() {
		if recovered := recover(); recovered != nil {
			p.warnings.Warn("cannot read trace context from fetched records", "panic", recovered)
		}
	}()
	if response, err := wire.DecodeResponse(s.apiKey, s.version, frame); err == nil {
		p.recordTraces.addFromFetch(response.(*kmsg.FetchResponse), p.upstream)
	}
}
