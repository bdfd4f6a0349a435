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
	tracer *tracing.Tracer

	mu        sync.Mutex                        // guards the fields below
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
	byOffset := func(r tracedRecord, offset int64) int { return cmp.Compare(r.offset, offset) }
	i, _ := slices.BinarySearchFunc(records, offset, byOffset)
	return i
}

// addFromFetch records the trace contexts found in a Fetch response.
func (t *recordTraces) addFromFetch(response *kmsg.FetchResponse, upstream Upstream) {
	var fetched []tracedRecord
	for i := range response.Topics {
		fetchedTopic := &response.Topics[i]
		if fetchedTopic.Topic == "" {
			fetchedTopic.Topic, _ = upstream.TopicName(fetchedTopic.TopicID)
		}

		for j := range fetchedTopic.Partitions {
			fetched = fetched[:0]
			upstream.VisitHeaders(&fetchedTopic.Partitions[j], tracing.Traceparent, func(offset int64, value []byte) {
				if origin, ok := t.tracer.ParseOrigin(value); ok {
					fetched = append(fetched, tracedRecord{offset: offset, origin: origin})
				}
			})
			if len(fetched) > 0 {
				t.add(topicPartition{fetchedTopic.Topic, fetchedTopic.Partitions[j].Partition}, fetched)
			}
		}
	}
}

// add stores a copy of consecutive records. They replace those in the same range, which have been fetched again.
func (t *recordTraces) add(p topicPartition, fetched []tracedRecord) {
	t.mu.Lock()
	defer t.mu.Unlock()

	known := t.records[p]
	isOneTooMany := known == nil && len(t.records) >= maxTracedPositions
	if t.records == nil || isOneTooMany {
		t.records = map[topicPartition][]tracedRecord{}
		t.count = 0
	}

	from := indexOfOffset(known, fetched[0].offset)
	to := indexOfOffset(known, fetched[len(fetched)-1].offset+1)
	t.records[p] = slices.Replace(known, from, to, fetched...)
	t.count += len(fetched) - (to - from)
	if t.count > maxTracedRecords {
		t.shrink()
	}
}

// shrink drops the committed records. If that is not enough, it drops every other record of the largest partitions. It
// frees a quarter of the limit, so that it does not run on every fetch. The caller holds mu.
func (t *recordTraces) shrink() {
	for p := range t.records {
		t.drop(p, func(r tracedRecord) bool { return r.committed })
	}

	for t.count > maxTracedRecords*3/4 {
		visited := 0
		everyOther := func(tracedRecord) bool {
			visited++
			return visited%2 == 0
		}

		average := t.count / len(t.records)
		for p, records := range t.records {
			if len(records) >= average {
				t.drop(p, everyOther)
			}
		}
	}
}

// drop removes a partition's unwanted records, and copies the others to free the capacity. The caller holds mu.
func (t *recordTraces) drop(p topicPartition, unwanted func(tracedRecord) bool) {
	kept := slices.Clone(slices.DeleteFunc(t.records[p], unwanted))
	t.count -= len(t.records[p]) - len(kept)
	if len(kept) == 0 {
		delete(t.records, p)
	} else {
		t.records[p] = kept
	}
}

// commit records a group's offsets. It returns the records since its last commit through this sidecar, one per origin.
func (t *recordTraces) commit(group string, offsets []committedOffset) (links []tracing.RecordLink) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, o := range offsets {
		at := groupPartition{group, o.topicPartition}
		from, known := t.committed[at]
		isOneTooMany := !known && len(t.committed) >= maxTracedPositions
		if t.committed == nil || isOneTooMany {
			t.committed = map[groupPartition]int64{}
		}

		t.committed[at] = o.offset
		records := t.records[o.topicPartition]
		for i := indexOfOffset(records, o.offset) - 1; i >= 0 && records[i].offset >= from; i-- {
			records[i].committed = true
			link := tracing.RecordLink{Origin: records[i].origin, Topic: o.topic, Partition: o.id, Offset: records[i].offset}
			hasSameOrigin := func(other tracing.RecordLink) bool { return other.Origin == link.Origin }
			if len(links) < maxCommitLinks && !slices.ContainsFunc(links, hasSameOrigin) {
				links = append(links, link)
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
