package peek

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// DefaultCount is the usual number of records in a Page.
const DefaultCount = 10

const (
	fetchBytes = 256 << 10 // a broker exceeds it to return at least one batch

	readUncommitted, readCommitted = 0, 1
)

// The values of Record.Transaction.
const (
	Aborted = "aborted"
	Open    = "open" // in or behind an open transaction
)

// ErrPastEnd is wrapped by the error for an offset that the log has not reached.
var ErrPastEnd = errors.New("it is past the end of the log")

// Query selects records.
type Query struct {
	Topic       string
	Partition   int32
	Offset      int64 // raised to the log start offset
	Count       int
	KeepRaw     bool // set Record.Raw, which keeps the record's whole batch in memory
	LongValues  bool // set Record.LongValue
	SkipAborted bool
	// Leaders, if set, is shared by the queries of one client. Without it, each query fetches its topic's metadata.
	Leaders *Leaders
	// OnThrottle, if set, is called before Read waits for a broker's quota.
	OnThrottle func(wait time.Duration)
}

// Page is the result of a Query.
type Page struct {
	Topic     string   `json:"topic"`
	Partition int32    `json:"partition"`
	Offset    int64    `json:"offset"` // where reading started
	Next      int64    `json:"next"`   // where to continue
	End       int64    `json:"end"`    // the high watermark
	Records   []Record `json:"records"`
}

// Read returns the selected records without waiting for new ones. With an error, it returns those read so far.
// It fails at a batch that exceeds the client's option kgo.MaxDecompressBatchBytes.
func Read(ctx context.Context, client Client, q Query) (*Page, error) {
	leaders := cmp.Or(q.Leaders, new(Leaders))
	startedAt := time.Now()
	for {
		page := &Page{Topic: q.Topic, Partition: q.Partition, Offset: q.Offset, Next: q.Offset, Records: []Record{}}
		topic, err := leaders.of(ctx, client, q.Topic)
		if err != nil {
			return page, err
		}

		r := reader{client: client, decoder: batch.NewDecoder(client), query: q, page: page, topic: topic}
		err = r.read(ctx)
		if err == nil || startedAt.Sub(topic.fetchedAt) < staleAfter {
			return page, err
		}

		// The leader may have moved. The next leaders are newer than startedAt, so this is the last repeat.
		leaders.forget(q.Topic, topic)
		if ctx.Err() != nil {
			return page, err
		}
	}
}

// Client is the part of a [kgo.Client] that Read uses.
type Client interface {
	kmsg.Requestor
	Broker(id int) *kgo.Broker
	OptValue(opt any) any
}

type reader struct {
	client  Client
	decoder *batch.Decoder
	query   Query
	page    *Page
	topic   *topicLeaders
	leader  *kgo.Broker
}

func (r *reader) read(ctx context.Context) error {
	if err := r.locate(ctx); err != nil {
		return err
	}
	for {
		if err := r.readMore(ctx); err != nil {
			return fmt.Errorf("reading offset %d: %w", r.page.Next, err)
		}
		if r.isFull() || r.page.Next >= r.page.End {
			return nil
		}
	}
}

// locate finds the partition's leader, and the first offset to read.
func (r *reader) locate(ctx context.Context) error {
	leader, exists := r.topic.brokers[r.query.Partition]
	switch {
	case !exists:
		return kerr.UnknownTopicOrPartition
	case leader < 0:
		return kerr.LeaderNotAvailable
	}
	r.leader = r.client.Broker(int(leader))

	start, err := listoffsets.One(ctx, r.leader, r.query.Topic, r.query.Partition, listoffsets.Earliest)
	r.page.Offset = max(r.page.Offset, start)
	r.page.Next = r.page.Offset
	return err
}

// readMore adds the records of one fetch. Only read_committed lists the aborted transactions, and only
// read_uncommitted gets past an open one.
func (r *reader) readMore(ctx context.Context) error {
	from := r.page.Next
	for _, isolation := range []int8{readCommitted, readUncommitted} {
		fetched, err := r.fetch(ctx, isolation)
		if err != nil {
			return err
		}
		r.page.End = fetched.HighWatermark
		if err := r.decode(fetched); err != nil || r.page.Next > from || from >= r.page.End {
			return err
		}
	}
	return errors.New("the broker returned no records; try again")
}

func (r *reader) fetch(ctx context.Context, isolation int8) (*kmsg.FetchResponseTopicPartition, error) {
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition = r.query.Partition
	p.FetchOffset = r.page.Next
	p.PartitionMaxBytes = fetchBytes

	req := kmsg.NewPtrFetchRequest()
	req.ReplicaID = -1
	req.SessionEpoch = -1
	req.IsolationLevel = isolation
	req.Topics = []kmsg.FetchRequestTopic{
		{Topic: r.query.Topic, TopicID: r.topic.id, Partitions: []kmsg.FetchRequestTopicPartition{p}},
	}

	resp, err := r.sendFetch(ctx, req)
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, cmp.Or(kerr.ErrorForCode(resp.ErrorCode), errors.New("the broker's response lacks the partition"))
	}

	fetched := &resp.Topics[0].Partitions[0]
	if fetched.ErrorCode == kerr.OffsetOutOfRange.Code {
		return nil, ErrPastEnd
	}
	return fetched, kerr.ErrorForCode(fetched.ErrorCode)
}

// sendFetch repeats a fetch for as long as the broker throttles it, which it does by responding without records.
func (r *reader) sendFetch(ctx context.Context, req *kmsg.FetchRequest) (*kmsg.FetchResponse, error) {
	for {
		resp, err := req.RequestWith(ctx, r.leader)
		if err != nil || resp.ThrottleMillis <= 0 || hasRecords(resp) {
			return resp, err
		}

		wait := time.Duration(resp.ThrottleMillis) * time.Millisecond
		if r.query.OnThrottle != nil {
			r.query.OnThrottle(wait)
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, errors.New("the broker is throttling this client; try again, or raise its quota")
		}
	}
}

func hasRecords(resp *kmsg.FetchResponse) bool {
	return len(resp.Topics) > 0 && len(resp.Topics[0].Partitions) > 0 &&
		len(resp.Topics[0].Partitions[0].RecordBatches) > 0
}

// decode adds records until the page is full.
func (r *reader) decode(fetched *kmsg.FetchResponseTopicPartition) error {
	for b := range batch.Split(fetched) {
		if r.isFull() {
			return nil
		}
		records, err := r.decoder.Records(b, r.page.Next)
		if err != nil {
			return err
		}

		for _, raw := range records {
			switch {
			case r.isFull():
				r.page.Next = raw.Offset
				return nil
			case b.IsAborted:
				r.add(raw, Aborted)
			case fetched.LastStableOffset >= 0 && raw.Offset >= fetched.LastStableOffset:
				r.add(raw, Open)
			default:
				r.add(raw, "")
			}
		}
		r.page.Next = max(r.page.Next, b.Last+1)
	}
	return nil
}

func (r *reader) isFull() bool { return len(r.page.Records) >= r.query.Count }

func (r *reader) add(raw *kgo.Record, transaction string) {
	if transaction == Aborted && r.query.SkipAborted {
		return
	}
	record := summarize(raw)
	record.Transaction = transaction
	if r.query.LongValues && isCut(record.Value) {
		record.LongValue = display(raw.Value, longValueWidth)
	}
	if r.query.KeepRaw {
		record.Raw = raw
	}
	r.page.Records = append(r.page.Records, record)
}
