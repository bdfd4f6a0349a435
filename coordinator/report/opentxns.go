package report

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// An offset committed in a transaction takes effect when the transaction ends. Until then, members cannot fetch the
// partition's offset. Kafka aborts transactions that exceed their timeout, but one that it has lost track of hangs
// until an operator aborts it (KIP-664). The transaction markers are in the group's partition of __consumer_offsets.

// PendingOffsets describes a group's offsets that are pending in open transactions. Other groups share its partition of
// __consumer_offsets, so some of the Transactions may be theirs.
type PendingOffsets struct {
	Partitions []group.TopicPartitions `json:"partitions"`        // the partitions with pending offsets
	Log        int32                   `json:"offsets_partition"` // the group's partition of __consumer_offsets, or -1
	// All transactions that are open there, oldest first.
	Transactions  []Transaction `json:"transactions"`
	FailedLookups string        `json:"unheard,omitempty"` // what the upstream did not return
}

// Transaction is an open transaction, as reported by the upstream cluster.
type Transaction struct {
	ID          string    `json:"transactional_id"`       // its transactional id; empty if unknown
	Producer    int64     `json:"producer_id"`            // its producer id
	State       string    `json:"state"`                  // Kafka's name for it; empty if unknown
	Since       time.Time `json:"since,omitzero"`         // its start, or the producer's last write to the partition
	Timeout     int32     `json:"timeout_ms"`             // its timeout; 0 if unknown
	StartOffset *int64    `json:"start_offset,omitempty"` // offset of its first record in the partition
}

const (
	defaultMaxTxnTimeout = 15 * time.Minute // Kafka's default transaction.max.timeout.ms
	txnAbortGrace        = time.Minute      // added to the timeout; Kafka checks every 10s
	maxDescribedTxns     = 1000             // limit for one DescribeTransactions request
	maxExplainedTxns     = 5                // limit for an Explanation
)

// unstablePartitions returns those of the given partitions in which the group has a pending transactional offset.
func unstablePartitions(ctx context.Context, upstream api.Upstream, id string,
	partitions map[string][]int32) (pending []group.TopicPartitions, err error) {
	if len(partitions) == 0 {
		return nil, nil
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.RequireStable = id, true
	for _, topic := range slices.Sorted(maps.Keys(partitions)) {
		slices.Sort(partitions[topic])
		req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{
			Topic:      topic,
			Partitions: slices.Compact(partitions[topic]),
		})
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

// addPendingOffsets checks the given partitions for pending offsets, and adds them and their transactions to the
// report.
func (r *Report) addPendingOffsets(ctx context.Context, upstream api.Upstream, partitions map[string][]int32) error {
	pending, err := unstablePartitions(ctx, upstream, r.Group, partitions)
	if err != nil || len(pending) == 0 {
		return err
	}
	r.PendingOffsets = &PendingOffsets{Partitions: pending, Transactions: []Transaction{}, Log: -1}
	partition, err := offsetsPartition(ctx, upstream, r.Group)
	if err == nil {
		r.PendingOffsets.Log = partition
		r.PendingOffsets.findTransactions(ctx, upstream)
	}
	return err
}

// findTransactions looks for the transactions that may hold the offsets. The transaction coordinators know their IDs.
// The partition leader knows which are really open, even if a coordinator has lost track of one.
func (u *PendingOffsets) findTransactions(ctx context.Context, upstream api.Upstream) {
	var named, open []Transaction
	var namesErr, producersErr error
	var wg panics.WaitGroup
	wg.Go(func() { named, namesErr = describeOpenTxns(ctx, upstream, u.Log) })
	wg.Go(func() { open, producersErr = describeActiveProducers(ctx, upstream, u.Log) })
	wg.Wait()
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
	var failed []string
	if namesErr != nil {
		failed = append(failed, "the transactional ids ("+namesErr.Error()+")")
	}
	if producersErr != nil {
		failed = append(failed, fmt.Sprintf("the producers of %s-%d (%v)", group.OffsetsTopic, u.Log, producersErr))
	}
	u.FailedLookups = strings.Join(failed, ", ")
}

// offsetsPartition returns a group's partition of the upstream's __consumer_offsets.
func offsetsPartition(ctx context.Context, upstream api.Upstream, id string) (int32, error) {
	req := kmsg.NewPtrMetadataRequest()
	topic, name := kmsg.NewMetadataRequestTopic(), group.OffsetsTopic
	topic.Topic = &name
	req.Topics = append(req.Topics, topic)
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return 0, err
	}
	return lookup.OffsetsPartition(response.(*kmsg.MetadataResponse), id), nil
}

// describeOpenTxns asks the transaction coordinators for the open transactions in a partition of __consumer_offsets. It
// requires Kafka 3.0 and the Describe ACL on the transactional IDs.
func describeOpenTxns(ctx context.Context, upstream api.Upstream, partition int32) ([]Transaction, error) {
	list := kmsg.NewPtrListTransactionsRequest()
	list.StateFilters = []string{"Ongoing", "PrepareCommit", "PrepareAbort"}
	response, err := upstream.Request(ctx, list)
	listed, _ := response.(*kmsg.ListTransactionsResponse) // some brokers may have answered
	if listed == nil || len(listed.TransactionStates) == 0 {
		return nil, err
	}

	var described []kmsg.DescribeTransactionsResponseTransactionState
	for some := range slices.Chunk(listed.TransactionStates, maxDescribedTxns) {
		describe := kmsg.NewPtrDescribeTransactionsRequest()
		for _, t := range some {
			describe.TransactionalIDs = append(describe.TransactionalIDs, t.TransactionalID)
		}
		response, describeErr := upstream.Request(ctx, describe)
		err = cmp.Or(err, describeErr)
		if states, _ := response.(*kmsg.DescribeTransactionsResponse); states != nil {
			described = append(described, states.TransactionStates...)
		}
	}

	var all []Transaction
	for _, t := range described {
		if t.ErrorCode != 0 || !slices.ContainsFunc(t.Topics,
			func(in kmsg.DescribeTransactionsResponseTransactionStateTopic) bool {
				return in.Topic == group.OffsetsTopic && slices.Contains(in.Partitions, partition)
			}) {
			continue // it has ended, or does not involve the partition
		}
		found := Transaction{ID: t.TransactionalID, Producer: t.ProducerID, State: t.State, Timeout: t.TimeoutMillis}
		if t.StartTimestamp > 0 {
			found.Since = time.UnixMilli(t.StartTimestamp)
		}
		all = append(all, found)
	}
	return all, err
}

// describeActiveProducers asks the leader of a partition of __consumer_offsets for its open transactions. It requires
// Kafka 2.8.
func describeActiveProducers(ctx context.Context, upstream api.Upstream, partition int32) ([]Transaction, error) {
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
					all = append(all, Transaction{Producer: producer.ProducerID,
						Since: time.UnixMilli(producer.LastTimestamp), StartOffset: &start})
				}
			}
		}
	}
	return all, nil
}

// isHanging reports whether Kafka should have aborted the transaction by now.
func (t *Transaction) isHanging(now time.Time) bool {
	limit := cmp.Or(millis(t.Timeout), defaultMaxTxnTimeout)
	return !t.Since.IsZero() && now.Sub(t.Since) > limit+txnAbortGrace
}

func (t *Transaction) String() string {
	if t.ID == "" {
		return fmt.Sprintf("a transaction of producer %d (transactional id unknown)", t.Producer)
	}
	return "transaction " + group.Sanitize(t.ID)
}

// checkTransactions reports hanging transactions. Others are normal and end by themselves.
func (r *Report) checkTransactions(p *problems) {
	u := r.PendingOffsets
	if u == nil {
		return
	}
	for i := range u.Transactions {
		if t := &u.Transactions[i]; t.isHanging(r.Now) {
			// It may belong to another group that shares the partition of __consumer_offsets.
			add := p.add("A hanging transaction may be blocking " + formatAssignment(u.Partitions) + ".")
			t.adviseAbort(r.ago(t.Since), u.Log, add)
		}
	}
}

// explainTransactions lists the partitions with pending offsets and their transactions.
func (r *Report) explainTransactions() {
	u := r.PendingOffsets
	if u == nil {
		return
	}
	r.Open = append(r.Open, formatAssignment(u.Partitions)+": an offset commit is pending in an open transaction; "+
		"a member that is newly assigned the partition must wait for the transaction to end")
	for i := range min(len(u.Transactions), maxExplainedTxns) {
		t := &u.Transactions[i]
		text := t.String()
		if !t.Since.IsZero() {
			text += fmt.Sprintf(", open for %s", r.formatSince(t.Since))
		}
		if t.Timeout > 0 {
			text += fmt.Sprintf(" (timeout %v)", millis(t.Timeout))
		}
		r.Open = append(r.Open, text)
	}
	if more := len(u.Transactions) - maxExplainedTxns; more > 0 {
		r.Open = append(r.Open, fmt.Sprintf("and %d more", more))
	}
	if len(u.Transactions) > 1 {
		r.Open = append(r.Open, fmt.Sprintf("some of these may belong to other groups that share %s-%d",
			group.OffsetsTopic, u.Log))
	}
	if u.FailedLookups != "" {
		r.Open = append(r.Open, "the upstream cluster did not return "+u.FailedLookups)
	}
}

var (
	brokerAddress    = phrase.NewPlaceholder("BROKER", "the HOST:PORT of an upstream broker")
	transactionsTool = phrase.Command{Args: []string{"kafka-transactions.sh"}}.
				WithPlaceholder("--bootstrap-server", brokerAddress)
)

// adviseAbort adds the step that ends a hanging transaction.
func (t *Transaction) adviseAbort(age time.Duration, partition int32, add adviceFunc) {
	text := fmt.Sprintf("%s is hanging: it has been open for %v, longer than the transaction timeout.", t, age)
	log := []string{"--topic", group.OffsetsTopic, "--partition", fmt.Sprint(partition)}
	switch {
	// The outcome is decided, so aborting one partition would break atomicity.
	case strings.HasPrefix(t.State, "Prepare"):
		add("%s Its outcome is decided, but some brokers have not acknowledged it: check that all brokers are up", text)
	case t.ID != "":
		add("%s To end it, restart its producer or run", text).
			with(transactionsTool.With("forceTerminateTransaction", "--transactionalId", t.ID))
	case t.StartOffset != nil:
		add("%s To abort it, run", text).
			with(transactionsTool.With("abort").With(log...).With("--start-offset", fmt.Sprint(*t.StartOffset)))
	default:
		add("%s To find it, run", text).with(transactionsTool.With("find-hanging").With(log...))
	}
}
