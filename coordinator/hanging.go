package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// An offset in a transaction counts once the transaction has ended. Until then no member learns where to continue in its
// partition. Kafka ends transactions that exceed their time-out. One that it has lost track of hangs until somebody aborts it
// (KIP-664). Its markers are in the group's partition of __consumer_offsets.

// Unsettled are a group's offsets in transactions that have not ended.
type Unsettled struct {
	Partitions   []group.TopicPartitions `json:"partitions"`
	Log          int32                   `json:"offsets_partition"` // the group's partition of __consumer_offsets
	Transactions []Transaction           `json:"transactions"`      // open in that partition, the oldest first; some may belong to other groups
	Unheard      string                  `json:"unheard,omitempty"` // why more is not known
}

// Transaction is an open transaction, as far as the upstream describes it.
type Transaction struct {
	ID          string    `json:"transactional_id"` // empty: not known
	Producer    int64     `json:"producer_id"`
	State       string    `json:"state"`                  // Kafka's name; empty: not known
	Since       time.Time `json:"since,omitzero"`         // its start, or its producer's last write to that partition
	Timeout     int32     `json:"timeout_ms"`             // 0: not known
	StartOffset *int64    `json:"start_offset,omitempty"` // of its first record there
}

const (
	longest    = 15 * time.Minute // a transaction without a known time-out (transaction.max.timeout.ms)
	endsWithin = time.Minute      // after its time-out; Kafka looks every 10 s
	maxOpen    = 1000             // transactions to ask about
	mostOpen   = 5                // transactions to describe in sentences
	// usualPartitions is Kafka's default number of partitions of __consumer_offsets.
	usualPartitions = 50
)

// pendingOf gives those of the partitions in which the group has an offset in a transaction.
func pendingOf(ctx context.Context, upstream Upstream, id string, of map[string][]int32) (pending []group.TopicPartitions, err error) {
	if len(of) == 0 {
		return nil, nil
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.RequireStable = id, true
	for _, topic := range slices.Sorted(maps.Keys(of)) {
		slices.Sort(of[topic])
		req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: topic, Partitions: slices.Compact(of[topic])})
	}
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	for _, t := range response.(*kmsg.OffsetFetchResponse).Topics {
		var unstable []int32
		for _, p := range t.Partitions {
			if p.ErrorCode == kerr.UnstableOffsetCommit.Code {
				unstable = append(unstable, p.Partition)
			}
		}
		if len(unstable) > 0 {
			pending = append(pending, group.TopicPartitions{Topic: t.Topic, Partitions: unstable})
		}
	}
	return pending, nil
}

// findUnsettled adds those of these partitions, by topic, that have an offset in a transaction, and looks for the transactions.
func (r *Report) findUnsettled(ctx context.Context, upstream Upstream, of map[string][]int32) error {
	pending, err := pendingOf(ctx, upstream, r.Group, of)
	if err != nil || len(pending) == 0 {
		return err
	}
	r.Unsettled = &Unsettled{Partitions: pending, Transactions: []Transaction{}}
	r.Unsettled.find(ctx, upstream, r.Group)
	return nil
}

// find looks for the transactions that may have the offsets. Their coordinators know their names. The partition's leader knows
// which are open there, even where the coordinators are wrong.
func (u *Unsettled) find(ctx context.Context, upstream Upstream, id string) {
	u.Log = group.PartitionIn(id, offsetsPartitions(ctx, upstream))
	var named, open []Transaction
	var unnamed, unopened error
	var asking sync.WaitGroup
	asking.Go(func() { named, unnamed = transactionsIn(ctx, upstream, u.Log) })
	asking.Go(func() { open, unopened = producersIn(ctx, upstream, u.Log) })
	asking.Wait()
	u.Transactions = append(u.Transactions, open...)
	if len(open) == 0 {
		u.Transactions = append(u.Transactions, named...)
	}
	for i := range u.Transactions {
		t := &u.Transactions[i]
		at := slices.IndexFunc(named, func(n Transaction) bool { return n.Producer == t.Producer })
		if at >= 0 {
			start := t.StartOffset
			*t = named[at]
			t.StartOffset = start
		}
	}
	slices.SortStableFunc(u.Transactions, func(a, b Transaction) int { return a.Since.Compare(b.Since) })
	var unheard []string
	if unnamed != nil {
		unheard = append(unheard, "the names of transactions ("+unnamed.Error()+")")
	}
	if unopened != nil {
		unheard = append(unheard, fmt.Sprintf("the producers of %s-%d (%v)", group.OffsetsTopic, u.Log, unopened))
	}
	u.Unheard = strings.Join(unheard, ", ")
}

// offsetsPartitions gives the number of partitions of __consumer_offsets.
func offsetsPartitions(ctx context.Context, upstream Upstream) int32 {
	req := kmsg.NewPtrMetadataRequest()
	topic, name := kmsg.NewMetadataRequestTopic(), group.OffsetsTopic
	topic.Topic = &name
	req.Topics = append(req.Topics, topic)
	if response, err := upstream.Request(ctx, req); err == nil {
		for _, t := range response.(*kmsg.MetadataResponse).Topics {
			return cmp.Or(int32(len(t.Partitions)), usualPartitions)
		}
	}
	return usualPartitions
}

// transactionsIn gives open transactions with offsets in a partition of __consumer_offsets, as their coordinators know them. It
// needs Kafka 3.0 and the right to describe them.
func transactionsIn(ctx context.Context, upstream Upstream, partition int32) ([]Transaction, error) {
	list := kmsg.NewPtrListTransactionsRequest()
	list.StateFilters = []string{"Ongoing", "PrepareCommit", "PrepareAbort"}
	response, err := upstream.Request(ctx, list)
	listed, _ := response.(*kmsg.ListTransactionsResponse) // some brokers may have answered
	if listed == nil || len(listed.TransactionStates) == 0 {
		return nil, err
	}
	describe := kmsg.NewPtrDescribeTransactionsRequest()
	for _, t := range listed.TransactionStates[:min(len(listed.TransactionStates), maxOpen)] {
		describe.TransactionalIDs = append(describe.TransactionalIDs, t.TransactionalID)
	}
	response, unsaid := upstream.Request(ctx, describe)
	described, _ := response.(*kmsg.DescribeTransactionsResponse)
	if err = cmp.Or(err, unsaid); described == nil {
		return nil, err
	}
	var all []Transaction
	for _, t := range described.TransactionStates {
		if t.ErrorCode != 0 || !slices.ContainsFunc(t.Topics, func(in kmsg.DescribeTransactionsResponseTransactionStateTopic) bool {
			return in.Topic == group.OffsetsTopic && slices.Contains(in.Partitions, partition)
		}) {
			continue // it has ended meanwhile, or has no offsets there
		}
		found := Transaction{ID: t.TransactionalID, Producer: t.ProducerID, State: t.State, Timeout: t.TimeoutMillis}
		if t.StartTimestamp > 0 {
			found.Since = time.UnixMilli(t.StartTimestamp)
		}
		all = append(all, found)
	}
	return all, err
}

// producersIn gives the transactions that are open in a partition of __consumer_offsets, as its leader knows them, from
// Kafka 2.8 on.
func producersIn(ctx context.Context, upstream Upstream, partition int32) ([]Transaction, error) {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: group.OffsetsTopic, Partitions: []int32{partition}}}
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	var all []Transaction
	for _, t := range response.(*kmsg.DescribeProducersResponse).Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				return nil, kerr.ErrorForCode(p.ErrorCode)
			}
			for _, producer := range p.ActiveProducers {
				if start := producer.CurrentTxnStartOffset; start >= 0 {
					all = append(all, Transaction{Producer: producer.ProducerID, Since: time.UnixMilli(producer.LastTimestamp), StartOffset: &start})
				}
			}
		}
	}
	return all, nil
}

// hangs says that a transaction has exceeded its time limit.
func (t *Transaction) hangs(now time.Time) bool {
	limit := cmp.Or(millis(t.Timeout), longest)
	return !t.Since.IsZero() && now.Sub(t.Since) > limit+endsWithin
}

func (t *Transaction) String() string {
	if t.ID == "" {
		return fmt.Sprintf("a transaction of producer %d (its transactional id is not known)", t.Producer)
	}
	return "the transaction of " + group.Readable(t.ID)
}

// transactions names the partitions in which a group waits for transactions to end, and says how to end those that hang.
func (r *Report) transactions(add func(string, ...any)) {
	u := r.Unsettled
	if u == nil {
		return
	}
	r.Open = append(r.Open, assigned(u.Partitions)+": an offset is in an open transaction, and the next member that gets the partition waits for it to end")
	for i := range u.Transactions {
		t := &u.Transactions[i]
		if t.hangs(r.Now) {
			add("%s", t.wayOut(r.ago(t.Since), u.Log))
		}
		if i >= mostOpen {
			continue
		}
		text := t.String()
		if !t.Since.IsZero() {
			text += fmt.Sprintf(", open for %s", r.inWords(t.Since))
		}
		if t.Timeout > 0 {
			text += fmt.Sprintf(", of %v allowed", millis(t.Timeout))
		}
		r.Open = append(r.Open, text)
	}
	if more := len(u.Transactions) - mostOpen; more > 0 {
		r.Open = append(r.Open, fmt.Sprintf("and %d more", more))
	}
	if len(u.Transactions) > 1 {
		r.Open = append(r.Open, fmt.Sprintf("some of these may belong to other groups, which share %s-%d", group.OffsetsTopic, u.Log))
	}
	if u.Unheard != "" {
		r.Open = append(r.Open, "your Kafka did not report "+u.Unheard)
	}
}

// wayOut says how to end a hanging transaction.
func (t *Transaction) wayOut(lasts time.Duration, partition int32) string {
	text, tool := fmt.Sprintf("%s hangs: it has been open for %v, longer than Kafka allows. ", t, lasts), "kafka-transactions.sh --bootstrap-server HOST:PORT "
	switch {
	case strings.HasPrefix(t.State, "Prepare"): // it is decided: aborting a part of it would lose the rest
		return text + "It is decided, and waits for brokers that do not answer: see whether all are up"
	case t.ID != "":
		return text + "Start its producer again, which ends it, or: " + tool + "forceTerminateTransaction --transactionalId '" +
			strings.ReplaceAll(group.Readable(t.ID), "'", `'\''`) + "'" // somebody will paste it into a shell
	case t.StartOffset != nil:
		return text + fmt.Sprintf("Abort it, at your Kafka's own address: %sabort --topic %s --partition %d --start-offset %d", tool, group.OffsetsTopic, partition, *t.StartOffset)
	}
	return text + "Look for it, at your Kafka's own address: " + tool + "find-hanging --topic " + group.OffsetsTopic + fmt.Sprintf(" --partition %d", partition)
}
