package coordinatortest

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Transactions tracks the upstream transactions that commit offsets of group g, by producer. As in Kafka, offsets are
// pending until their transaction ends, and the later write wins.
type Transactions struct {
	Epochs   map[int64]int16
	pending  map[int64]map[int32]txnWrite
	newest   map[int32]txnWrite // by partition; the last commit, by a transaction or a plain one after it
	writes   int
	Describe func(kmsg.Request) (kmsg.Response, error) // nil: unsupported, as in Kafka 2.7
}

// describe handles requests that list or describe transactions. It returns nil for all others.
func (x *Transactions) describe(req kmsg.Request) (kmsg.Response, error) {
	switch req.(type) {
	case *kmsg.ListTransactionsRequest, *kmsg.DescribeTransactionsRequest, *kmsg.DescribeProducersRequest:
		if x.Describe == nil {
			return nil, kerr.UnsupportedVersion
		}
		return x.Describe(req)
	}
	return nil, nil
}

type txnWrite struct {
	offset           int64
	sequence         int
	nonTransactional bool
}

func newTransactions() *Transactions {
	return &Transactions{
		Epochs:  map[int64]int16{},
		pending: map[int64]map[int32]txnWrite{},
		newest:  map[int32]txnWrite{},
	}
}

// Begin aborts the producer's open transaction and returns its new epoch.
func (x *Transactions) Begin(producer int64) (epoch int16) {
	x.End(producer, x.Epochs[producer], false)
	x.Epochs[producer]++
	return x.Epochs[producer]
}

// End commits or aborts the producer's transaction. It reports false if the epoch is stale.
func (x *Transactions) End(producer int64, epoch int16, commit bool) (ended bool) {
	if epoch != x.Epochs[producer] {
		return false
	}
	for p, w := range x.pending[producer] {
		if commit && w.sequence > x.newest[p].sequence {
			x.newest[p] = w
		}
	}
	delete(x.pending, producer)
	return true
}

// commit adds offsets to a transaction. The caller has validated the member.
func (x *Transactions) commit(req *kmsg.TxnOffsetCommitRequest) (code int16) {
	if req.ProducerEpoch != x.Epochs[req.ProducerID] {
		return kerr.InvalidProducerEpoch.Code
	}
	if x.pending[req.ProducerID] == nil {
		x.pending[req.ProducerID] = map[int32]txnWrite{}
	}
	x.writes++
	for _, p := range req.Topics[0].Partitions {
		x.pending[req.ProducerID][p.Partition] = txnWrite{offset: p.Offset, sequence: x.writes}
	}
	return 0
}

// recordCommit records a non-transactional commit.
func (x *Transactions) recordCommit(resp *kmsg.OffsetCommitResponse) {
	x.writes++
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode == 0 {
				x.newest[p.Partition] = txnWrite{sequence: x.writes, nonTransactional: true}
			}
		}
	}
}

// applyToFetch adds committed and pending transactional offsets to an OffsetFetch response.
func (x *Transactions) applyToFetch(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse) {
	if req.Group != "g" || resp.ErrorCode != 0 {
		return
	}
	at := slices.IndexFunc(resp.Topics, func(t kmsg.OffsetFetchResponseTopic) bool { return t.Topic == "orders" })
	for p, w := range x.newest {
		if w.nonTransactional {
			continue
		}
		if at < 0 {
			if req.Topics != nil {
				return
			}
			at = len(resp.Topics)
			resp.Topics = append(resp.Topics, kmsg.OffsetFetchResponseTopic{Topic: "orders"})
		}
		t := &resp.Topics[at]
		i := slices.IndexFunc(t.Partitions, func(candidate kmsg.OffsetFetchResponseTopicPartition) bool {
			return candidate.Partition == p
		})
		if i < 0 {
			if req.Topics != nil {
				continue
			}
			i, t.Partitions = len(t.Partitions), append(t.Partitions, kmsg.OffsetFetchResponseTopicPartition{
				Partition:   p,
				LeaderEpoch: -1,
				Metadata:    new(string),
			})
		}
		t.Partitions[i].Offset = w.offset
	}
	if !req.RequireStable || at < 0 {
		return
	}
	for i := range resp.Topics[at].Partitions {
		p := &resp.Topics[at].Partitions[i]
		for _, pending := range x.pending {
			if _, ok := pending[p.Partition]; ok {
				p.Offset = -1
				p.ErrorCode = kerr.UnstableOffsetCommit.Code
			}
		}
	}
}
