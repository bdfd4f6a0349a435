package group

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// world is a State with a fake clock, clients and a log. It checks the invariants after every Step and Tick.
type world struct {
	t            testing.TB
	cfg          Config
	state        *State
	now          time.Time
	start        time.Time
	topics       topicTable
	upstreamDown bool
	term         uint64
	restarted    map[string]time.Time // by sidecar

	calls    uint64
	ids      int
	names    map[uint64]string // names of the calls that await a response
	ordinals map[string]uint64 // by connection
	log      []Effects         // of this activation
	latest   map[string]Record // by key, as in a store
	ended    []Rebalance
	rejected []Rejection
}

type topicTable map[string]testTopic

type testTopic struct {
	id         [16]byte
	partitions int32
	hidden     bool
}

func (t topicTable) Topic(name string) ([16]byte, int32, bool) {
	if e, ok := t[name]; ok && !e.hidden {
		return e.id, e.partitions, true
	}
	return [16]byte{}, 0, false
}

func (t topicTable) IsHidden(name string, id [16]byte) bool {
	for n, e := range t {
		if e.hidden && (n == name || e.id == id) {
			return true
		}
	}
	return false
}

func (t topicTable) TopicName(id [16]byte) (string, bool) {
	for name, e := range t {
		if e.id == id && !e.hidden {
			return name, true
		}
	}
	return "", false
}

func (t topicTable) Fresh(string, time.Duration) bool { return true }

func (t topicTable) add(name string, partitions int32, generation byte) {
	id := [16]byte{15: generation}
	copy(id[:15], name)
	t[name] = testTopic{id: id, partitions: partitions}
}

func newWorld(t testing.TB, cfg Config) *world {
	w := &world{
		t: t, cfg: cfg, now: time.UnixMilli(1_000_000_000_000), topics: topicTable{},
		names: map[uint64]string{}, ordinals: map[string]uint64{}, latest: map[string]Record{},
		restarted: map[string]time.Time{},
	}
	w.start = w.now
	w.topics.add("orders", 3, 1)
	w.topics.add("payments", 2, 1)
	w.topics.add("audit", 1, 1)
	w.state = w.rebuild(nil)
	w.activate()
	return w
}

func (w *world) activate() Effects {
	w.term++
	return w.record(w.state.Activate(w.now, w.term))
}

// sessionOf returns a connection's session, which changes when its sidecar restarts.
func (w *world) sessionOf(conn string) (id Session) {
	copy(id[:], conn)
	if _, sidecar, _ := strings.Cut(conn, "@"); !w.restarted[sidecar].IsZero() {
		return id.WithStart(w.restarted[sidecar])
	}
	return id
}

// step sends a request on a connection named CLIENT[.ANY[@SIDECAR]], and labels its response with name. An ordinal of 0
// means the connection's next one.
func (w *world) step(conn, name string, req kmsg.Request, ordinal uint64) Effects {
	w.calls++
	w.ids++
	w.names[w.calls] = name
	if ordinal == 0 {
		w.ordinals[conn]++
		ordinal = w.ordinals[conn]
	}
	c := Client{ID: conn, Host: "/127.0.0.1", Session: w.sessionOf(conn), Ordinal: ordinal}
	c.ID, _, _ = strings.Cut(conn, ".")
	_, c.Via, _ = strings.Cut(conn, "@")
	in := Input{
		Call: w.calls, Request: req, Client: c, NewID: fmt.Sprint(w.ids), Topics: w.topics, AcceptUnknownTopics: w.upstreamDown,
	}
	may := w.state.MayWrite(&in)
	e := w.state.Step(w.now, in)
	if !may && len(e.Records) > 0 {
		w.t.Fatalf("%T yielded records, which MayWrite had ruled out", req)
	}
	return w.record(e)
}

// record appends the effects to the log and checks the invariants.
func (w *world) record(e Effects) Effects {
	w.t.Helper()
	w.log = append(w.log, e)
	w.ended = append(w.ended, e.Rebalances...)
	w.rejected = append(w.rejected, e.Rejections...)
	if len(e.Records) != len(e.Previous) {
		w.t.Fatalf("%d records, %d previous", len(e.Records), len(e.Previous))
	}
	for i, r := range e.Records {
		before := w.latest[string(r.Key)]
		if p := e.Previous[i]; !bytes.Equal(p.Key, r.Key) || !bytes.Equal(p.Value, before.Value) || (p.Value == nil) != (before.Value == nil) {
			w.t.Fatalf("previous of %x is %x, not %x", r.Key, p.Value, before.Value)
		}
		if len(r.Key)+len(r.Value) > maxRecordBytes {
			w.t.Fatalf("a record of %d bytes", len(r.Key)+len(r.Value))
		}
		w.latest[string(r.Key)] = r
	}
	for _, r := range e.Replies {
		if _, waiting := w.names[r.Call]; !waiting {
			w.t.Fatalf("call %d got a response but is not waiting for one", r.Call)
		}
		if r.ReadBarrier && len(e.Records) > 0 {
			w.t.Fatalf("the response to call %d waits for both a read barrier and records", r.Call)
		}
	}
	w.check()
	return e
}

// takeReplies marks the calls that have a response as completed, and returns their names.
func (w *world) takeReplies(e Effects) []string {
	var names []string
	for _, r := range e.Replies {
		names = append(names, w.names[r.Call])
		delete(w.names, r.Call)
	}
	return names
}

// check verifies that the state equals one rebuilt from the latest records, and that Record returns those records.
func (w *world) check() {
	w.t.Helper()
	rebuilt := w.rebuild(slices.Sorted(maps.Keys(w.latest)))
	if got, want := dumpDurableState(w.state), dumpDurableState(rebuilt); got != want {
		w.t.Fatalf("live:\n%s\nrebuilt:\n%s", got, want)
	}
	keys := 0
	for k, r := range w.latest {
		if r.Value != nil {
			keys++
		}
		if got := w.state.Record([]byte(k)); !bytes.Equal(got, r.Value) || (got == nil) != (r.Value == nil) {
			w.t.Fatalf("record of %x is %x, not %x", k, got, r.Value)
		}
	}
	if w.state.Size().Keys != keys {
		w.t.Fatalf("%d keys have a record, and %d are counted", keys, w.state.Size().Keys)
	}
	clear(rebuilt.table(ControlRecord)) // or an unfinished seek would start another rebalance
	rebuilt.Activate(w.now, 0)
	for id, g := range w.state.groups {
		if n, is := g.machine().(*consumerGroup); is {
			w.checkConsumers(n, rebuilt.groups[id])
			continue
		}
		c, live := classicIn(rebuilt.groups[id]), classicIn(g)
		if live.state == preparingRebalance {
			for _, m := range c.members { // departures are stored at once, other changes at the end of the join phase
				if m.instance == nil && live.byID[m.id] == nil || m.instance != nil && live.static[*m.instance] == nil {
					w.t.Fatalf("%s left group %s but reappeared", m.id, id)
				}
			}
		}
		if g.runtime == nil || live.state == preparingRebalance {
			continue
		}
		if got, want := dumpClassicGroup(live), dumpClassicGroup(c); got != want {
			w.t.Fatalf("group %s live:\n%s\nrebuilt:\n%s", id, got, want)
		}
	}
}

// checkParked verifies that every request without a response is parked exactly once.
func (w *world) checkParked() {
	w.t.Helper()
	parked := map[uint64]bool{}
	for id, g := range w.state.groups {
		c, joins := classicIn(g), 0
		for _, m := range c.members {
			if m.join.call != 0 {
				joins++
			}
			calls := []uint64{m.join.call, m.sync.call}
			if m.successor != nil {
				calls = append(calls, m.successor.call.call)
			}
			for _, call := range calls {
				if call != 0 && parked[call] {
					w.t.Fatalf("call %d is parked twice", call)
				}
				parked[call] = true
			}
		}
		if joins != c.awaitingJoin {
			w.t.Fatalf("group %s has %d joins parked and counts %d", id, joins, c.awaitingJoin)
		}
	}
	for call, name := range w.names {
		if !parked[call] {
			w.t.Fatalf("call %d (%s) is neither answered nor parked", call, name)
		}
	}
}

// rebuild returns a new State with the latest record of each key applied in the given order.
func (w *world) rebuild(order []string) *State {
	cfg := w.cfg
	cfg.Catalog = worldCatalog{w}
	s := NewState(cfg)
	for _, k := range order {
		s.Apply(w.latest[k])
	}
	return s
}

// advance moves the clock forward. It calls Tick at each deadline, and also just before it, which must do nothing.
func (w *world) advance(d time.Duration, took func(Effects)) {
	w.t.Helper()
	until := w.now.Add(d)
	for rounds := 0; ; rounds++ {
		at := w.state.Deadline()
		if at.IsZero() || at.After(until) || rounds > 10_000 {
			break
		}
		if early := at.Add(-time.Nanosecond); early.After(w.now) {
			if e := w.state.Tick(early); len(e.Records)+len(e.Replies)+len(e.Rebalances) > 0 || !w.state.Deadline().Equal(at) {
				w.t.Fatalf("a Tick before %v did something", at)
			}
		}
		if at.After(w.now) {
			w.now = at
		}
		e := w.record(w.state.Tick(w.now))
		took(e)
	}
	w.now = until
}

// failover undoes the last undo Effects and activates another replica, which has applied the records in the given
// order. Waiting calls are dropped, and their clients are expected to retry.
func (w *world) failover(undo int, order []string) Effects {
	w.t.Helper()
	w.deactivate(undo)
	if order == nil {
		order = slices.Sorted(maps.Keys(w.latest))
	}
	rebuilt := w.rebuild(order)
	if got, want := dumpDurableState(rebuilt), dumpDurableState(w.state); got != want {
		w.t.Fatalf("rebuilt:\n%s\nwas:\n%s", got, want)
	}
	w.state = rebuilt
	return w.activate()
}

// deactivate undoes the last undo Effects and deactivates the State.
func (w *world) deactivate(undo int) {
	w.t.Helper()
	for ; undo > 0 && len(w.log) > 0; undo-- {
		e := w.log[len(w.log)-1]
		w.log = w.log[:len(w.log)-1]
		for _, p := range slices.Backward(e.Previous) {
			w.state.Apply(p)
			w.latest[string(p.Key)] = p
		}
	}
	w.log = nil
	w.state.Deactivate()
	if !w.state.Deadline().IsZero() {
		w.t.Fatal("a timer is still armed after Deactivate")
	}
	clear(w.names)
	if got, want := dumpDurableState(w.state), dumpDurableState(w.rebuild(slices.Collect(maps.Keys(w.latest)))); got != want {
		w.t.Fatalf("after undo:\n%s\nbefore:\n%s", got, want)
	}
}

// classicIn returns a group's classic state machine, or an empty one if it has none.
func classicIn(g *group) *classicGroup {
	if c, is := g.machine().(*classicGroup); is {
		return c
	}
	return newClassicGroup()
}

// dumpDurableState formats everything that a State derives from its records.
func dumpDurableState(s *State) string {
	var b strings.Builder
	fmt.Fprintf(&b, "controls %s %s\n", s.table(ControlRecord), s.table(EventsRecord))
	fmt.Fprintf(&b, "opaque %x %x %x\nconfigs %x\n", s.table(OwnerRecord), s.table(LapseRecord), s.table(RemovalRecord), s.table(ConfigRecord))
	for _, id := range s.sortedGroups() {
		g := s.groups[id]
		if g.records == nil && g.lastUsedValue == nil && g.importRecord == nil && g.offsets.empty() {
			continue // only a live state machine
		}
		fmt.Fprintf(&b, "group %q of %d seen %x imported %x\n", id, g.partition, g.lastUsedValue, g.importRecord)
		if g.records != nil {
			fmt.Fprintf(&b, "  %x %x\n", g.records.perGroup, g.records.perMember) // maps are printed in the order of their keys
			if n := len(g.records.perGroup); g.records.empty() || n > 0 && g.records.perGroup[n-1] == nil {
				b.WriteString("  BROKEN records\n")
			}
		}
		if !g.offsets.empty() {
			b.WriteString(checkList(g.allTopics(), func(t *topicOffsets) string { return t.name() }))
		}
		for t := range g.allTopics() {
			b.WriteString(checkList(t.all(), func(p *partitionOffset) int32 { return p.partition }))
			for p := range t.all() {
				fmt.Fprintf(&b, "  %s/%d %x\n", t.name(), p.partition, p.value)
			}
		}
	}
	var sessions []string
	for e := range s.sessions.byAge.Ascend {
		sessions = append(sessions, hex.EncodeToString(e.id[:])+" "+hex.EncodeToString(e.value))
	}
	slices.Sort(sessions)
	if len(sessions) != len(s.sessions.byID) {
		sessions = append(sessions, "BROKEN sessions")
	}
	return b.String() + strings.Join(sessions, "\n")
}

// checkList returns a marker if the list is unsorted or empty, and otherwise "".
func checkList[T any, K cmp.Ordered](list iter.Seq[*T], key func(*T) K) string {
	var keys []K
	for e := range list {
		keys = append(keys, key(e))
	}
	if len(keys) == 0 || !slices.IsSorted(keys) {
		return "  BROKEN\n"
	}
	return ""
}

// dumpClassicGroup formats the parts of a classic group that must survive a failover.
func dumpClassicGroup(c *classicGroup) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s generation %d type %s protocol %s leader %s", c.state, c.generation, show(c.protocolType), show(c.protocol), c.leader)
	for _, m := range c.members {
		fmt.Fprintf(&b, "\n  %s %s %s %s %v %v %q", m.id, show(m.instance), m.clientID, m.clientHost, m.rebalanceTimeout, m.sessionTimeout, m.protocols)
		if c.state == stable {
			fmt.Fprintf(&b, " %q", m.assignment)
		}
	}
	return b.String()
}

func show(s *string) string {
	if s == nil {
		return "null"
	}
	if *s == "" {
		return `""`
	}
	return *s
}
