package coordinator

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// txnResponses responds like Kafka with one transaction that has offsets of group g, in partition 3 of
// __consumer_offsets.
func txnResponses(since time.Time, names, leads bool, state string) func(kmsg.Request) (kmsg.Response, error) {
	return func(req kmsg.Request) (kmsg.Response, error) {
		switch req := req.(type) {
		case *kmsg.ListTransactionsRequest:
			resp := &kmsg.ListTransactionsResponse{}
			if names {
				resp.TransactionStates = []kmsg.ListTransactionsResponseTransactionState{{TransactionalID: "copier", ProducerID: 1, TransactionState: state}, {TransactionalID: "other", ProducerID: 2}}
			}
			return resp, nil
		case *kmsg.DescribeTransactionsRequest:
			in := func(partition int32) []kmsg.DescribeTransactionsResponseTransactionStateTopic {
				return []kmsg.DescribeTransactionsResponseTransactionStateTopic{{Topic: group.OffsetsTopic, Partitions: []int32{partition}}}
			}
			return &kmsg.DescribeTransactionsResponse{TransactionStates: []kmsg.DescribeTransactionsResponseTransactionState{
				{TransactionalID: "copier", ProducerID: 1, State: state, TimeoutMillis: 60_000, StartTimestamp: since.UnixMilli(), Topics: in(3)},
				{TransactionalID: "other", ProducerID: 2, State: "Ongoing", TimeoutMillis: 60_000, StartTimestamp: since.UnixMilli(), Topics: in(4)},
			}}, nil
		case *kmsg.DescribeProducersRequest:
			if !leads {
				return nil, kerr.TopicAuthorizationFailed
			}
			return &kmsg.DescribeProducersResponse{Topics: []kmsg.DescribeProducersResponseTopic{{Topic: group.OffsetsTopic, Partitions: []kmsg.DescribeProducersResponseTopicPartition{{
				Partition: req.Topics[0].Partitions[0],
				ActiveProducers: []kmsg.DescribeProducersResponseTopicPartitionActiveProducer{
					{ProducerID: 1, LastTimestamp: since.UnixMilli(), CurrentTxnStartOffset: 42}, {ProducerID: 7, CurrentTxnStartOffset: -1},
				},
			}}}}}, nil
		}
		return nil, nil
	}
}

func TestPendingOffsetsAreExplained(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.Upstream.MustRequest(t, commit("orders", 1))
		epoch, since := int16(0), time.Now()
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(transactional(1, epoch, 3), time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
		if r := w.Report(); r.PendingOffsets != nil || len(r.Open) != 0 || !strings.Contains(r.Summary, "committed offsets in transactions") || r.Reason != report.ReasonTransactions {
			t.Errorf("%+v", r)
		}
		w.ExpectEqual(w.SubmitAndWait(transactional(1, epoch, 4), time.Second), "NONE")
		for _, c := range []struct {
			told   func(kmsg.Request) (kmsg.Response, error)
			later  time.Duration
			open   string
			advice string // none if empty
		}{
			{nil, 0, "the upstream cluster did not return the transactional ids (UNSUPPORTED_VERSION", ""},
			{txnResponses(since, true, true, "Ongoing"), 0, "transaction copier, open for ", ""},
			{txnResponses(since, true, false, "Ongoing"), 0, "transaction copier, open for ", ""},
			{txnResponses(since, true, true, "Ongoing"), 3 * time.Minute, "(timeout 1m0s)", "forceTerminateTransaction --transactionalId copier"},
			{txnResponses(since, true, true, "PrepareCommit"), 0, "transaction copier", "check that all brokers are up"},
			{txnResponses(since, false, true, ""), 0, "a transaction of producer 1 (transactional id unknown), open for 3 minutes", ""},
			{txnResponses(since, false, true, ""), 14 * time.Minute, "a transaction of producer 1", "abort --topic __consumer_offsets --partition 3 --start-offset 42"},
		} {
			time.Sleep(c.later)
			w.Upstream.WithLock(func() { w.Upstream.Txns.Describe = c.told })
			r := w.Report()
			open, advice := strings.Join(r.Open, "\n"), strings.Join(r.Advice, "\n")
			if !strings.HasPrefix(open, "orders 0: an offset commit is pending in an open transaction") || !strings.Contains(open, c.open) || strings.Contains(open, "other") {
				t.Errorf("no %q in %q", c.open, open)
			}
			if !strings.Contains(advice, c.advice) || c.advice == "" && advice != "" {
				t.Errorf("no %q in %q", c.advice, advice)
			}
		}
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, false) })
		if r := w.Report(); r.PendingOffsets != nil || len(r.Advice) != 0 || len(r.Offsets) != 1 || r.Offsets[0].Offset != 3 {
			t.Errorf("%+v", r)
		}
	})
}

// A group imported with a pending offset still waits for that transaction.
func TestOpenTransactionOfLocalGroupIsExplained(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.Upstream.MustRequest(t, commit("orders", 1))
		w.Upstream.WithLock(func() {
			w.Upstream.Pending = map[int32]bool{0: true}
			w.Upstream.Txns.Describe = txnResponses(time.Now(), true, true, "Ongoing")
		})
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
		if r := w.Report(); r.Home != "here" || len(r.Open) != 2 || !strings.Contains(r.Open[1], "copier") {
			t.Errorf("%s %q", r.Home, r.Open)
		}
		w.Upstream.WithLock(func() { clear(w.Upstream.Pending) })
		if r := w.Report(); len(r.Open) != 0 {
			t.Errorf("%q", r.Open)
		}
	})
}

// A guess at the number of partitions in __consumer_offsets could name another group's transactions.
func TestOpenTransactionsAreNotNamedIfTheOffsetsPartitionIsUnknown(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.Upstream.MustRequest(t, commit("orders", 1))
		w.Upstream.WithLock(func() {
			w.Upstream.Pending = map[int32]bool{0: true}
			w.Upstream.Txns.Describe = txnResponses(time.Now(), true, true, "Ongoing")
		})
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
		w.Upstream.WithLock(func() {
			w.Upstream.Hangs = func(req kmsg.Request) bool { return req.Key() == int16(kmsg.Metadata) }
		})
		r := w.Report()
		if p := r.PendingOffsets; p == nil || p.Log != -1 || len(p.Transactions) > 0 || r.UpstreamError == "" {
			t.Errorf("pending offsets %+v, error %q", p, r.UpstreamError)
		}
	})
}

// A report is returned promptly even if the upstream cluster is down or slow.
func TestReportDoesNotWaitForUpstream(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		epoch := int16(0)
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(transactional(1, epoch, 3), time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		if r := w.Report(); !strings.Contains(r.Summary, "upstream state could not be fetched: connection refused") {
			t.Error(r.Summary)
		}
		w.Upstream.WithLock(func() {
			w.Upstream.Down, w.Upstream.RequestDelay = false, map[string]time.Duration{"DescribeGroups": time.Minute}
		})
		began := time.Now()
		if r := w.Report(); r.UpstreamError == "" || time.Since(began) > 4*time.Second {
			t.Errorf("after %v: %s", time.Since(began), r.Summary)
		}
	})
}

func TestReportExplainsUpstreamOwnership(t *testing.T) {
	withMirror(t, ownership.Modes{Other: ownership.MirrorOffsets, Rules: []ownership.ModeRule{{Pattern: "p*", Mode: ownership.Passthrough}}}, func(w *mirrored) {
		why := func(id string) (short, long string) {
			w.readState(func(s *group.State) {
				r := w.newReport(id)
				r.Explain()
				long = r.Summary
			})
			for _, g := range w.ReportAll().Groups {
				if g.Group == id {
					short = g.Reason
				}
			}
			return short, long
		}
		for _, c := range []struct {
			to    ownership.Phase
			as    ownership.Reason
			short string
			long  string
		}{
			{ownership.Upstream, ownership.Transactions, report.ReasonTransactions, "committed offsets in transactions (exactly-once)"},
			{ownership.Returning, ownership.Transactions, report.ReasonTransactions, "migrating to the upstream cluster (step: revoking partitions)"},
			{ownership.Adopting, ownership.Transactions, report.ReasonTransactions, "migrating to the sidecars"},
			{ownership.Upstream, ownership.ShareProtocol, report.ReasonShare, "a share group"},
			{ownership.Upstream, ownership.StreamsProtocol, report.ReasonStreams, "a streams group"},
			{ownership.Upstream, ownership.Requested, report.ReasonHandover, "To migrate it to the sidecars, run 'offset-sidecar adopt --execute g'"},
		} {
			w.onLoop(func() {
				w.applyEffects(time.Now(), 0, putOwner(w.state, "g", ownership.Owner{Phase: c.to, Reason: c.as}))
			})
			if short, long := why("g"); short != c.short || !strings.Contains(long, c.long) {
				t.Errorf("%v %v: %s, %s", c.to, c.as, short, long)
			}
		}
		if _, long := why("past"); !strings.Contains(long, "--upstream-offsets passthrough") {
			t.Error(long)
		}
	})
}
