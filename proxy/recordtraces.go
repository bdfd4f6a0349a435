package proxy

import (
	"sync"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits on the state kept for record links, about 10 MB in total.
const (
	maxTracedPartitions   = 256  // all records are dropped when this is exceeded
	maxTracedPerPartition = 512  // most recent traced records
	maxTracedPositions    = 4096 // all positions are dropped when this is exceeded
	maxCommitLinks        = 32   // links per commit span, newest first
)

// recordTraces remembers the trace contexts of fetched records (--trace-record-links), so that a commit's span can link
// to the records it covers.
type recordTraces struct {
	tracer    *tracing.Tracer
	mu        sync.Mutex
	records   map[topicPartition]*tracedRecords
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

// tracedRecords is a ring buffer of one partition's traced records.
type tracedRecords struct {
	ring       []tracedRecord
	writeIndex int
}

type tracedRecord struct {
	offset int64
	origin tracing.Origin
}

// addFromFetch records the trace contexts found in a Fetch response.
func (l *recordTraces) addFromFetch(response *kmsg.FetchResponse, topicName func([16]byte) (string, bool)) {
	for i := range response.Topics {
		t := &response.Topics[i]
		if t.Topic == "" {
			t.Topic, _ = topicName(t.TopicID)
		}
		for j := range t.Partitions {
			upstream.VisitHeaders(&t.Partitions[j], tracing.Traceparent, func(offset int64, value []byte) {
				if origin, ok := l.tracer.ParseOrigin(value); ok {
					l.add(topicPartition{t.Topic, t.Partitions[j].Partition}, tracedRecord{offset, origin})
				}
			})
		}
	}
}

func (l *recordTraces) add(p topicPartition, r tracedRecord) {
	l.mu.Lock()
	defer l.mu.Unlock()
	traced := l.records[p]
	if traced == nil {
		if l.records == nil || len(l.records) >= maxTracedPartitions {
			l.records = map[topicPartition]*tracedRecords{}
		}
		traced = new(tracedRecords)
		l.records[p] = traced
	}
	if len(traced.ring) < maxTracedPerPartition {
		traced.ring = append(traced.ring, r)
		return
	}
	traced.ring[traced.writeIndex] = r
	traced.writeIndex = (traced.writeIndex + 1) % maxTracedPerPartition
}

// linkCommit links span to the records between the group's previous commit through this sidecar and r.
func (l *recordTraces) linkCommit(
	span *tracing.Span, r *kmsg.OffsetCommitRequest, topicName func([16]byte) (string, bool),
) {
	l.mu.Lock()
	defer l.mu.Unlock()
	seen := map[tracing.Origin]bool{}
	for i := range r.Topics {
		topic := r.Topics[i].Topic
		if topic == "" {
			topic, _ = topicName(r.Topics[i].TopicID)
		}
		for _, p := range r.Topics[i].Partitions {
			at := groupPartition{r.Group, topicPartition{topic, p.Partition}}
			from := l.committed[at]
			if _, known := l.committed[at]; !known && len(l.committed) >= maxTracedPositions || l.committed == nil {
				l.committed = map[groupPartition]int64{}
			}
			l.committed[at] = p.Offset
			if traced := l.records[at.topicPartition]; traced != nil {
				traced.linkTo(span, from, p.Offset, seen)
			}
		}
	}
}

// linkTo links span to the records with offsets in [from, to), newest first.
func (t *tracedRecords) linkTo(span *tracing.Span, from, to int64, seen map[tracing.Origin]bool) {
	for i := len(t.ring) - 1; i >= 0 && len(seen) < maxCommitLinks; i-- {
		r := t.ring[(t.writeIndex+i)%len(t.ring)]
		if r.offset >= from && r.offset < to && !seen[r.origin] {
			seen[r.origin] = true
			span.LinkTo(r.origin)
		}
	}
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
		p.recordTraces.addFromFetch(response.(*kmsg.FetchResponse), p.upstream.TopicName)
	}
}
