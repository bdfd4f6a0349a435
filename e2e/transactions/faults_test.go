//go:build e2e

package transactions

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Versions of TxnOffsetCommit and EndTxn, which select the transaction protocol (KIP-890).
const (
	transactionsV1 = 3
	transactionsV2 = 5
)

// Each schedule orders requests and failures in a way that would lose or repeat records if the sidecars decided the
// outcome of a transaction themselves. A group's offset must change if and only if the transaction commits.
func TestTransactionalOffsetsSurviveFaults(t *testing.T) {
	t.Parallel()
	schedules := []struct {
		name string
		run  func(*testing.T, *txnGroup)
	}{
		{"failover before the commit arrives", failoverBeforeCommitArrives},
		{"failover before the response arrives", failoverBeforeResponseArrives},
		{"late commit of a replaced sidecar", lateCommitOfReplacedSidecar},
		{"rewind before an aborted transaction", rewindBeforeAbort},
		{"plain commit before a transaction", plainCommitBeforeTransaction},
		{"zombie member", zombieCommit},
	}
	for _, upstream := range []struct {
		name, kafka string
		version     int16
	}{
		{"newest-v1", lab.Newest, transactionsV1},
		{"newest-v2", lab.Newest, transactionsV2},
		{"oldest-v1", lab.Oldest, transactionsV1},
	} {
		t.Run(upstream.name, func(t *testing.T) {
			l := startTxnLab(t, rig.SharedKafka(t, upstream.kafka), upstream.version)
			for i, schedule := range schedules {
				t.Run(schedule.name, func(t *testing.T) {
					schedule.run(t, l.newGroup(t, fmt.Sprint("faults-", upstream.name, "-", i)))
				})
			}
		})
	}
}

// The active sidecar has accepted the group's first TxnOffsetCommit, and dies before that reaches the upstream
// cluster. The client's retry must not count as already done.
func failoverBeforeCommitArrives(t *testing.T, g *txnGroup) {
	g.commitPlain(t, 5)
	p := g.newProducer(t)
	p.begin(t)
	g.loseCommit(t, p.commitRequest(10), &g.onRequest)
	rig.Check(t, p.sendOffset(t, 10))
	g.checkPending(t)
	rig.Check(t, p.end(t, true))
	g.checkOffset(t, 10)
}

// The upstream cluster has the pending offset, and the active sidecar dies without learning that.
func failoverBeforeResponseArrives(t *testing.T, g *txnGroup) {
	p := g.newProducer(t)
	p.begin(t)
	g.loseCommit(t, p.commitRequest(10), &g.onResponse)
	g.checkPending(t)
	rig.Check(t, p.sendOffset(t, 10))
	rig.Check(t, p.end(t, true))
	g.checkOffset(t, 10)
}

// The TxnOffsetCommit of an aborted transaction reaches the upstream cluster during the producer's next one. With
// version 1 of the protocol it would become part of that transaction, unless its sender is fenced.
func lateCommitOfReplacedSidecar(t *testing.T, g *txnGroup) {
	p := g.newProducer(t)
	p.transact(t, 10, true)
	p.begin(t)
	late := g.loseCommit(t, p.commitRequest(30), &g.onRequest)
	rig.Check(t, p.end(t, false))

	p.begin(t)
	rig.Check(t, p.sendOffset(t, 20))
	if _, err := callTxn(t, g.kafka.Addrs(), late); err == nil {
		t.Error("the upstream cluster accepted the late commit")
	}
	rig.Check(t, p.end(t, true))
	g.checkOffset(t, 20)
}

// The upstream cluster still has the offset that an aborted transaction tried to commit, because the rewind before it
// is not mirrored yet. That must not be mistaken for a commit.
func rewindBeforeAbort(t *testing.T, g *txnGroup) {
	p := g.newProducer(t)
	g.commitPlain(t, 10)
	g.checkOffset(t, 10)
	g.delayPlainCommits(t)
	for range 2 { // in the group's first transaction, and in a later one
		g.commitPlain(t, 5)
		p.transact(t, 10, false)
		g.checkOffset(t, 5)
		p.transact(t, 10, true)
		g.checkOffset(t, 10)
	}
}

// A plain commit that reaches the upstream cluster between TxnOffsetCommit and EndTxn would win over the transaction.
func plainCommitBeforeTransaction(t *testing.T, g *txnGroup) {
	p := g.newProducer(t)
	delayed := g.delayPlainCommits(t)
	for _, offset := range []int64{10, 20, 30} {
		g.commitPlain(t, offset-5)
		if offset == 10 { // the first write is in flight; later ones have probably not been sent yet
			rig.Await(t, "the plain commit is sent upstream", delayed)
		}
		p.begin(t)
		rig.Check(t, p.sendOffset(t, offset))
		g.waitForMirror(t)
		rig.Check(t, p.end(t, true))
		g.waitForMirror(t)
		g.checkOffset(t, offset)
	}
}

// A member that has lost its partitions is rejected, and its offset does not count even if it commits anyway.
func zombieCommit(t *testing.T, g *txnGroup) {
	g.commitPlain(t, 10)
	for _, offset := range []int64{10, 20} { // before and after the group's first transaction
		stale, unknown := g.newProducer(t), g.newProducer(t)
		staleCommit := stale.commitRequest(99)
		g.join(t)
		unknownCommit := unknown.commitRequest(99)
		unknownCommit.MemberID = "removed"
		for _, zombie := range []struct {
			*txnProducer
			commit *kmsg.TxnOffsetCommitRequest
			want   error
		}{{stale, staleCommit, kerr.IllegalGeneration}, {unknown, unknownCommit, kerr.UnknownMemberID}} {
			zombie.begin(t)
			if _, err := callTxn(t, g.addr(t), zombie.commit); !errors.Is(err, zombie.want) {
				t.Errorf("the zombie's commit returned %v, want %v", err, zombie.want)
			}
			// With version 2 of the protocol, a transaction whose only request was rejected may not exist.
			if err := zombie.end(t, true); !errors.Is(err, kerr.InvalidTxnState) {
				rig.Check(t, err)
			}
		}
		g.checkOffset(t, offset)
		g.newProducer(t).transact(t, 20, true)
	}
}

// txnLab is three sidecars that reach Kafka through a relay. With E2E_DIRECT, clients use the relay themselves.
type txnLab struct {
	kafka   *lab.Kafka
	relay   *lab.Relay
	cluster *lab.Cluster
	version int16
	marks   int64 // the last offset that waitForMirror committed

	onRequest, onResponse relayHook
}

// relayHook is a hook of a lab.Relay that can be replaced while the relay runs.
type relayHook struct {
	mu sync.Mutex
	f  func(*lab.Exchange)
}

// set installs f until the test ends.
func (h *relayHook) set(t *testing.T, f func(*lab.Exchange)) {
	swap := func(f func(*lab.Exchange)) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.f = f
	}
	swap(f)
	t.Cleanup(func() { swap(nil) })
}

func (h *relayHook) call(e *lab.Exchange) {
	h.mu.Lock()
	f := h.f
	h.mu.Unlock()
	if f != nil {
		f(e)
	}
}

func startTxnLab(t *testing.T, k *lab.Kafka, version int16) *txnLab {
	t.Helper()
	l := &txnLab{kafka: k, version: version}
	l.relay = &lab.Relay{
		OnRequest:  func(e *lab.Exchange) error { l.onRequest.call(e); return nil },
		OnResponse: func(e *lab.Exchange) error { l.onResponse.call(e); return nil },
	}
	rig.Check(t, l.relay.Start(k.Addrs()))
	t.Cleanup(l.relay.Close)
	if !rig.Direct {
		l.cluster = rig.NewCluster(t, l.relay.Addr(), 3, "--mirror-every", "100ms")
		rig.Check(t, l.cluster.Up(3))
	}
	return l
}

// addr returns the address for group requests. It is the active sidecar's, so that a failover kills the sidecar that
// checks a request and the one that relays it.
func (l *txnLab) addr(t *testing.T) string {
	t.Helper()
	if rig.Direct {
		return l.relay.Addr()
	}
	return rig.ActiveSidecar(t, l.cluster).Addr()
}

// txnGroup is a group with one member, which reads a topic of the same name with one partition.
type txnGroup struct {
	*txnLab
	name      string
	member    rig.RawMember
	producers int
}

func (l *txnLab) newGroup(t *testing.T, name string) *txnGroup {
	t.Helper()
	g := &txnGroup{txnLab: l, name: rig.CreateTopic(t, l.kafka, name, 1), member: rig.RawMember{GroupID: name}}
	find := &kmsg.FindCoordinatorRequest{Version: 2, CoordinatorKey: name} // creates the offsets topic
	_, err := callTxn(t, l.kafka.Addrs(), find)
	rig.Check(t, err)
	g.join(t)
	return g
}

// join joins the group, or starts its next generation.
func (g *txnGroup) join(t *testing.T) {
	t.Helper()
	wait.NoError(t, func() error {
		g.member.RawConn = rig.DialRaw(t, g.addr(t))
		defer g.member.Close()
		if err := g.member.JoinGroup([]string{g.name}, 0); err != nil {
			return err
		}
		return g.member.SyncGroup()
	})
}

func (g *txnGroup) commitPlain(t *testing.T, offset int64) {
	t.Helper()
	req := rig.CommitRequest(g.name, g.name, offset)
	req.MemberID, req.Generation = g.member.ID, g.member.Generation
	_, err := callTxn(t, g.addr(t), req)
	rig.Check(t, err)
}

// loseCommit sends req, drops the resulting upstream request or its response, depending on hook, and kills the active
// sidecar. It returns the request as the upstream cluster would see it.
func (g *txnGroup) loseCommit(t *testing.T, req kmsg.Request, hook *relayHook) (relayed kmsg.Request) {
	t.Helper()
	dropped := make(chan struct{})
	var first sync.Once
	hook.set(t, func(e *lab.Exchange) {
		if e.Key == kmsg.TxnOffsetCommit {
			first.Do(func() {
				relayed, _ = e.DecodeRequest()
				e.Request, e.Response = nil, nil
				close(dropped)
			})
		}
	})
	conn := rig.DialRaw(t, g.addr(t))
	rig.Check(t, conn.Send(req, wait.Timeout))
	answered := make(chan error, 1)
	go func() {
		resp, err := conn.Receive(req, conn.LastID)
		if err == nil {
			err = txnResponseError(resp)
		}
		answered <- err
	}()
	select {
	case <-dropped:
	case err := <-answered:
		t.Fatalf("the commit returned %v without reaching the upstream cluster", err)
	}
	if rig.Direct {
		g.join(t) // Kafka fences the lost request only at a rebalance
	} else {
		rig.BounceActive(t, g.cluster)
		rig.Check(t, g.cluster.WaitSettled(3))
	}
	return relayed
}

// delayPlainCommits slows down the group's plain commits on their way upstream. The result is closed at the first.
func (g *txnGroup) delayPlainCommits(t *testing.T) <-chan struct{} {
	delayed := make(chan struct{})
	signal := sync.OnceFunc(func() { close(delayed) })
	g.onRequest.set(t, func(e *lab.Exchange) {
		req, _ := e.DecodeRequest()
		if commit, ok := req.(*kmsg.OffsetCommitRequest); ok && commit.Group == g.name {
			signal()
			time.Sleep(300 * time.Millisecond)
		}
	})
	return delayed
}

// waitForMirror waits until the sidecars have mirrored a new commit of another group.
func (g *txnGroup) waitForMirror(t *testing.T) {
	t.Helper()
	g.marks++
	_, err := callTxn(t, g.addr(t), rig.CommitRequest(g.name+"-marks", g.name, g.marks))
	rig.Check(t, err)
	g.waitUpstream(t, g.name+"-marks", g.marks)
}

func (g *txnGroup) stableFetch(group string) *kmsg.OffsetFetchRequest {
	return &kmsg.OffsetFetchRequest{Version: 7, Group: group, RequireStable: true,
		Topics: []kmsg.OffsetFetchRequestTopic{{Topic: g.name, Partitions: []int32{0}}}}
}

// stableOffset waits until the group has no pending offset at addr, and returns the committed one.
func (g *txnGroup) stableOffset(t *testing.T, addr, group string) int64 {
	t.Helper()
	resp, err := callTxn(t, addr, g.stableFetch(group))
	rig.Check(t, err)
	return resp.(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0].Offset
}

func (g *txnGroup) waitUpstream(t *testing.T, group string, want int64) {
	t.Helper()
	wait.NoError(t, func() error {
		if got := g.stableOffset(t, g.kafka.Addrs(), group); got != want {
			return fmt.Errorf("the upstream offset of %s is %d, want %d", group, got, want)
		}
		return nil
	})
}

// checkOffset checks the first stable offset that a consumer gets, and waits until the upstream cluster agrees.
func (g *txnGroup) checkOffset(t *testing.T, want int64) {
	t.Helper()
	if got := g.stableOffset(t, g.addr(t), g.name); got != want {
		t.Fatalf("a consumer would resume at %d, want %d", got, want)
	}
	g.waitUpstream(t, g.name, want)
}

// checkPending checks that a consumer has to wait for the open transaction.
func (g *txnGroup) checkPending(t *testing.T) {
	t.Helper()
	_, err := callTxn(t, g.addr(t), g.stableFetch(g.name), kerr.UnstableOffsetCommit)
	if !errors.Is(err, kerr.UnstableOffsetCommit) {
		t.Fatalf("a fetch during the transaction returned %v, want UNSTABLE_OFFSET_COMMIT", err)
	}
}

// txnProducer commits a group's offset in transactions. Only its TxnOffsetCommit requests go through a sidecar.
type txnProducer struct {
	group         *txnGroup
	transactionID string
	id            int64
	epoch         int16
}

func (g *txnGroup) newProducer(t *testing.T) *txnProducer {
	t.Helper()
	g.producers++
	id := fmt.Sprint(g.name, "-", g.producers)
	find := &kmsg.FindCoordinatorRequest{Version: 2, CoordinatorKey: id, CoordinatorType: 1} // creates the state topic
	_, err := callTxn(t, g.kafka.Addrs(), find)
	rig.Check(t, err)
	resp, err := callTxn(t, g.kafka.Addrs(),
		&kmsg.InitProducerIDRequest{Version: 2, TransactionalID: &id,
			TransactionTimeoutMillis: int32(rig.LongSession.Milliseconds())})
	rig.Check(t, err)
	producer := resp.(*kmsg.InitProducerIDResponse)
	return &txnProducer{group: g, transactionID: id, id: producer.ProducerID, epoch: producer.ProducerEpoch}
}

func (p *txnProducer) begin(t *testing.T) {
	t.Helper()
	if p.group.version == transactionsV1 {
		_, err := callTxn(t, p.group.kafka.Addrs(), &kmsg.AddOffsetsToTxnRequest{Version: 3,
			TransactionalID: p.transactionID, ProducerID: p.id, ProducerEpoch: p.epoch, Group: p.group.name})
		rig.Check(t, err)
	}
}

func (p *txnProducer) commitRequest(offset int64) *kmsg.TxnOffsetCommitRequest {
	g := p.group
	return &kmsg.TxnOffsetCommitRequest{Version: g.version, TransactionalID: p.transactionID, ProducerID: p.id,
		ProducerEpoch: p.epoch, Group: g.name, MemberID: g.member.ID, Generation: g.member.Generation,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: g.name,
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}}}}
}

func (p *txnProducer) sendOffset(t *testing.T, offset int64) error {
	t.Helper()
	_, err := callTxn(t, p.group.addr(t), p.commitRequest(offset))
	return err
}

func (p *txnProducer) end(t *testing.T, commit bool) error {
	t.Helper()
	resp, err := callTxn(t, p.group.kafka.Addrs(), &kmsg.EndTxnRequest{Version: p.group.version,
		TransactionalID: p.transactionID, ProducerID: p.id, ProducerEpoch: p.epoch, Commit: commit})
	if err == nil && p.group.version == transactionsV2 {
		ended := resp.(*kmsg.EndTxnResponse)
		p.id, p.epoch = ended.ProducerID, ended.ProducerEpoch
	}
	return err
}

// transact runs a whole transaction, and commits or aborts it.
func (p *txnProducer) transact(t *testing.T, offset int64, commit bool) {
	t.Helper()
	p.begin(t)
	rig.Check(t, p.sendOffset(t, offset))
	rig.Check(t, p.end(t, commit))
}

// callTxn sends req to addr and returns the response and its error. Like a client library it repeats the request after
// a retriable error, unless that is listed in final.
func callTxn(t *testing.T, addr string, req kmsg.Request, final ...error) (resp kmsg.Response, err error) {
	t.Helper()
	wait.NoError(t, func() error {
		conn := rig.DialRaw(t, addr)
		defer conn.Close()
		if resp, err = conn.RoundTrip(req, rig.CommitTimeout); err != nil {
			return err
		}
		err = txnResponseError(resp)
		if (kerr.IsRetriable(err) || errors.Is(err, kerr.ConcurrentTransactions)) && !slices.Contains(final, err) {
			return fmt.Errorf("%s: %w", kmsg.NameForKey(req.Key()), err)
		}
		return nil
	})
	return resp, err
}

// txnResponseError returns the error in a response that has at most one partition.
func txnResponseError(response kmsg.Response) error {
	var code int16
	switch resp := response.(type) {
	case *kmsg.FindCoordinatorResponse:
		code = resp.ErrorCode
	case *kmsg.InitProducerIDResponse:
		code = resp.ErrorCode
	case *kmsg.AddOffsetsToTxnResponse:
		code = resp.ErrorCode
	case *kmsg.EndTxnResponse:
		code = resp.ErrorCode
	case *kmsg.OffsetCommitResponse:
		code = resp.Topics[0].Partitions[0].ErrorCode
	case *kmsg.TxnOffsetCommitResponse:
		code = resp.Topics[0].Partitions[0].ErrorCode
	case *kmsg.OffsetFetchResponse:
		if code = resp.ErrorCode; code == 0 {
			code = resp.Topics[0].Partitions[0].ErrorCode
		}
	}
	return kerr.ErrorForCode(code)
}
