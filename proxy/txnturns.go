package proxy

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

// A broker asks the transaction coordinator about a producer's Produce and TxnOffsetCommit requests. If a second
// request arrives meanwhile, it takes that for a retry and fails the first with NETWORK_EXCEPTION
// (AddPartitionsToTxnManager). A Produce then gets NOT_ENOUGH_REPLICAS. Without sidecars, a producer sends both on one
// connection per broker, so they never overlap. The sidecars relay TxnOffsetCommit on another connection, to a broker
// that the proxy does not know. So they make each kind of request wait for the other.

// maxTurn limits how long a request delays others. A broker normally has its answer long before that.
const maxTurn = 500 * time.Millisecond

// txnTurns tracks the unanswered Produce and TxnOffsetCommit requests of transactional producers. The zero value is
// ready to use. It is safe for concurrent use.
type txnTurns struct {
	mu    sync.Mutex
	open  map[txnSender][]*txnTurn // oldest first
	limit time.Duration            // replaces maxTurn in tests
}

// txnSender identifies a producer. It includes the client, so that naming another's transactional id does not delay it.
type txnSender struct {
	client          clientKey
	transactionalID string
}

// txnTurn is one such request.
type txnTurn struct {
	turns  *txnTurns
	sender txnSender
	apiKey int16
	ended  chan struct{}
	expiry *time.Timer
}

// awaitTxnTurn waits until the producer's earlier requests of the other kind have been answered. body must include the
// transactional id. It returns nil at once unless the request is a transactional Produce or a TxnOffsetCommit.
func (c *conn) awaitTxnTurn(h wire.RequestHeader, body []byte) *txnTurn {
	id := wire.TransactionalID(h.APIKey, h.APIVersion, body)
	if len(id) == 0 {
		return nil
	}

	turn, earlier := c.proxy.txnTurns.add(txnSender{c.registration.key, string(id)}, h.APIKey)
	for _, other := range earlier {
		if other.apiKey != turn.apiKey {
			<-other.ended
		}
	}
	return turn
}

// add starts a turn, and also returns those that have not ended yet.
func (t *txnTurns) add(sender txnSender, apiKey int16) (turn *txnTurn, earlier []*txnTurn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == nil {
		t.open = map[txnSender][]*txnTurn{}
	}
	turn = &txnTurn{turns: t, sender: sender, apiKey: apiKey, ended: make(chan struct{})}
	turn.expiry = time.AfterFunc(cmp.Or(t.limit, maxTurn), turn.end)
	earlier = slices.Clone(t.open[sender])
	t.open[sender] = append(t.open[sender], turn)
	return turn, earlier
}

// end lets later requests proceed. It does nothing if the turn is nil or has ended.
func (turn *txnTurn) end() {
	if turn == nil {
		return
	}

	t := turn.turns
	t.mu.Lock()
	defer t.mu.Unlock()

	turns := t.open[turn.sender]
	i := slices.Index(turns, turn)
	if i < 0 {
		return
	}

	turn.expiry.Stop()
	close(turn.ended)
	if len(turns) == 1 {
		delete(t.open, turn.sender)
	} else {
		t.open[turn.sender] = slices.Delete(turns, i, i+1)
	}
}
