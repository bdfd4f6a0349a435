package rig

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// call is one OffsetCommit or OffsetFetch of a key, which is a group's offset of one partition. Every commit writes a
// unique offset.
type call struct {
	commit  bool
	offset  int64 // commits only; a fetch returns its offset as the output
	conn    int   // connection number, unique within the history
	ordinal int32 // number of the commit on its connection, from 1
}

// History records the clients' calls and results by key, for a linearizability check.
type History struct {
	start time.Time
	value atomic.Int64 // the last offset used in a commit
	conns atomic.Int64

	mu      sync.Mutex
	calls   map[string][]porcupine.Operation
	unknown map[string][]porcupine.Operation // commits with an unknown outcome
	Errors  map[string]int                   // counts of error responses
}

func newHistory() *History {
	return &History{start: time.Now(), calls: map[string][]porcupine.Operation{},
		unknown: map[string][]porcupine.Operation{}, Errors: map[string]int{}}
}

func (h *History) now() int64 { return int64(time.Since(h.start)) }

// recordCommit records a commit that was sent at the given time. If err is not nil, its outcome is unknown.
func (h *History) recordCommit(key string, c call, sent int64, err error) {
	op := porcupine.Operation{Input: c, Call: sent, Return: h.now()}
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil {
		op.Return = math.MaxInt64 // it may take effect at any time, or never
		h.unknown[key] = append(h.unknown[key], op)
		return
	}
	h.calls[key] = append(h.calls[key], op)
}

// recordFetch records a successful fetch. Failed fetches carry no information.
func (h *History) recordFetch(key string, c call, sent, offset int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls[key] = append(h.calls[key], porcupine.Operation{Input: c, Output: offset, Call: sent, Return: h.now()})
}

// recordError counts an error response.
func (h *History) recordError(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Errors[err.Error()]++
}

// maxConns is how many connections may have committed to one key.
const maxConns = 64

// register is the model of a key: its offset, and the last commit executed for each connection. A connection's
// commits must be executed in order and at most once.
type register struct {
	offset   int64
	executed [maxConns]int32
}

var registerModel = porcupine.Model{
	Init: func() any { return register{offset: -1} },
	Step: func(state, input, output any) (bool, any) {
		r, c := state.(register), input.(call)
		if !c.commit {
			return output.(int64) == r.offset, r
		}
		if c.ordinal <= r.executed[c.conn] {
			return false, r
		}
		r.offset, r.executed[c.conn] = c.offset, c.ordinal
		return true, r
	},
	DescribeOperation: func(input, output any) string {
		if c := input.(call); c.commit {
			return fmt.Sprintf("commit %d (connection %d, %d)", c.offset, c.conn, c.ordinal)
		}
		return fmt.Sprint("fetch ", output)
	},
}

// operations returns the operations to check for a key. A commit with an unknown outcome is included only if a fetch
// saw it. Otherwise it may never have been executed, and leaving it out does not change the verdict.
func (h *History) operations(operations string) []porcupine.Operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	ops := slices.Clone(h.calls[operations])
	seen := map[int64]bool{}
	for _, op := range ops {
		if !op.Input.(call).commit {
			seen[op.Output.(int64)] = true
		}
	}
	for _, op := range h.unknown[operations] {
		if seen[op.Input.(call).offset] {
			ops = append(ops, op)
		}
	}
	conns := map[int]int{} // renumber the connections for this key
	for i := range ops {
		c := ops[i].Input.(call)
		if _, known := conns[c.conn]; !known && c.commit {
			conns[c.conn] = len(conns)
		}
		c.conn = conns[c.conn]
		ops[i].Input = c
	}
	return ops
}

// CheckLinearizable fails the test unless every key's history is linearizable.
func (h *History) CheckLinearizable(t *testing.T) {
	t.Helper()
	h.mu.Lock()
	keys, unknown, total := make([]string, 0, len(h.calls)), 0, 0
	for key := range h.calls {
		keys = append(keys, key)
		unknown += len(h.unknown[key])
		total += len(h.calls[key])
	}
	h.mu.Unlock()
	slices.Sort(keys)
	for _, key := range keys {
		result, info := porcupine.CheckOperationsVerbose(registerModel, h.operations(key), time.Minute)
		if result == porcupine.Ok {
			continue
		}
		t.Errorf("the history of %s, which began at %s, is not linearizable (%s):\n%s", key,
			h.start.Format(time.RFC3339Nano), result, describeViolation(h.operations(key), info))
	}
	t.Logf("%d calls on %d keys, %d commits of unknown outcome, errors %v", total, len(keys), unknown, h.Errors)
}

// describeViolation formats the operations around the end of the longest legal order.
func describeViolation(ops []porcupine.Operation, info porcupine.LinearizationInfo) (text string) {
	legal := 0
	for _, order := range info.PartialLinearizations()[0] {
		legal = max(legal, len(order))
	}
	slices.SortFunc(ops, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	for _, op := range ops[max(0, legal-30):min(len(ops), legal+10)] {
		end := fmt.Sprintf("%.6f", float64(op.Return)/1e9)
		if op.Return == math.MaxInt64 {
			end = "?"
		}
		text += fmt.Sprintf("    %.6f to %s: %s\n", float64(op.Call)/1e9, end,
			registerModel.DescribeOperation(op.Input, op.Output))
	}
	return text
}

// historyClient commits and fetches at random until it is stopped, on one connection at a time. A broken connection
// does not count as an error.
type historyClient struct {
	history *History
	topic   string
	addr    func() string
	keys    func() []string
	stop    <-chan struct{}
}

func (hc *historyClient) run() {
	for {
		select {
		case <-hc.stop:
			return
		default:
		}
		c, err := net.DialTimeout("tcp", hc.addr(), time.Second)
		if err != nil {
			time.Sleep(20 * time.Millisecond) // its sidecar is down
			continue
		}
		hc.runConn(&RawConn{Conn: c}, int(hc.history.conns.Add(1)))
		_ = c.Close()
	}
}

// runConn sends requests until the connection breaks or times out.
func (hc *historyClient) runConn(r *RawConn, conn int) {
	ordinal := int32(0)
	for {
		select {
		case <-hc.stop:
			return
		default:
		}
		keys := hc.keys()
		key := keys[rand.IntN(len(keys))]
		if rand.IntN(2) == 0 {
			sent := hc.history.now()
			offset, err := r.Committed(key, hc.topic)
			if IsNetworkError(err) {
				return
			}
			if err != nil {
				hc.history.recordError(fmt.Errorf("OffsetFetch: %w", err))
				continue
			}
			hc.history.recordFetch(key, call{conn: conn}, sent, offset)
			continue
		}
		// Sometimes have two commits in flight.
		if !hc.pipelineCommits(r, key, conn, &ordinal, 1+rand.IntN(2)) {
			return
		}
	}
}

// pipelineCommits sends n commits before it reads the first response. It reports whether the connection is still
// usable.
func (hc *historyClient) pipelineCommits(r *RawConn, key string, conn int, ordinal *int32, n int) bool {
	var calls []call
	var sent []int64
	first, broken := r.LastID+1, error(nil)
	for range n {
		*ordinal++
		c := call{commit: true, offset: hc.history.value.Add(1), conn: conn, ordinal: *ordinal}
		calls, sent = append(calls, c), append(sent, hc.history.now())
		if broken == nil {
			broken = r.Send(CommitRequest(key, hc.topic, c.offset), CommitTimeout)
		}
	}
	for i, c := range calls {
		var err error
		if broken == nil {
			resp, got := r.Receive(CommitRequest(key, hc.topic, 0), first+int32(i))
			if broken = got; got == nil {
				err = CommitError(resp)
			}
		}
		if broken != nil {
			hc.history.recordCommit(key, c, sent[i], broken)
			continue
		}
		if err != nil {
			hc.history.recordError(fmt.Errorf("OffsetCommit: %w", err))
		}
		hc.history.recordCommit(key, c, sent[i], err)
	}
	return broken == nil
}

// StartHistoryClients starts n clients per sidecar that commit and fetch until stop is called. A client whose sidecar
// is down waits for it. nextKeys switches them to new keys.
func StartHistoryClients(t *testing.T, topic string, n int, sidecars ...*lab.Sidecar) (h *History, nextKeys func(), stop func()) {
	t.Helper()
	h = newHistory()
	var keys atomic.Pointer[[]string]
	var generation atomic.Int64
	nextKeys = func() { // a key's history must stay below maxConns connections
		var names []string
		for i := range 4 {
			names = append(names, fmt.Sprintf("history-%s-%d-%d", t.Name(), generation.Load(), i))
		}
		generation.Add(1)
		keys.Store(&names)
	}
	nextKeys()
	end := make(chan struct{})
	var running sync.WaitGroup
	for _, s := range sidecars {
		for range n {
			hc := &historyClient{history: h, topic: topic, stop: end, addr: s.Addr, keys: func() []string {
				return *keys.Load()
			}}
			running.Go(hc.run)
		}
	}
	var once sync.Once
	stop = func() { once.Do(func() { close(end); running.Wait() }) }
	t.Cleanup(stop)
	return h, nextKeys, stop
}

// WaitForCalls waits until n more calls have succeeded, which shows that the clients have recovered.
func (h *History) WaitForCalls(t *testing.T, n int) {
	t.Helper()
	count := func() (all int) {
		h.mu.Lock()
		defer h.mu.Unlock()
		for _, ops := range h.calls {
			all += len(ops)
		}
		return all
	}
	from := count()
	wait.NoError(t, func() error {
		if now := count(); now < from+n {
			return fmt.Errorf("%d calls succeeded, want %d", now-from, n)
		}
		return nil
	})
}
