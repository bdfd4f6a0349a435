package group

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

// FuzzInvariants sends random requests, mixed with ticks, failovers, lost appends and lost responses. After every Step
// and Tick it checks these invariants (world_test.go):
//
//   - The state equals one rebuilt from the latest record per key, applied in any order. So do the state machines,
//     apart from the changes made by a join phase in progress.
//   - Effects.Previous holds each key's previous value, and undoing any suffix of the log restores the earlier state.
//   - A Tick before Deadline does nothing.
//   - A request gets exactly one response, or is parked exactly once.
//   - A retry emits no records if the original request did.
//   - A request for which MayWrite is false emits no records.
//   - In a consumer group, a partition has at most one owner (consumer_test.go).
//   - A generation is issued for only one round.
//
// On failure it prints a script that TestScripts can run.
func FuzzInvariants(f *testing.F) {
	for seed := range uint64(16) {
		f.Add(seed, uint16(150))
	}
	f.Fuzz(func(t *testing.T, seed uint64, steps uint16) {
		newSimulation(t, seed).run(int(steps % 1000))
	})
}

// TestInvariantsHoldForFixedSeeds runs the simulation of FuzzInvariants with fixed seeds.
func TestInvariantsHoldForFixedSeeds(t *testing.T) {
	seeds := tier.Size(4, 40, 300)
	for seed := range testseed.Each(t, 1000, seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { newSimulation(t, seed).run(120) })
	}
}

type simulation struct {
	*world
	*rand.Rand
	runner  scriptRunner
	text    strings.Builder
	ids     []string          // member ids returned to clients
	rounds  map[string]string // the known members of each generation
	deleted map[string]int    // how often each group was deleted or converted
	sent    []sentRequest
	mixed   bool // some clients use KIP-848, and all classic ones are consumers

	controlled bool // an operator seeks, pauses and resumes
	restarts   bool // the clients' sidecar restarts
}

type sentRequest struct {
	conn, text string
	ordinal    uint64
	emitted    bool
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	r := rand.New(rand.NewPCG(seed, 0))
	cfg := scriptConfig()
	cfg.MaxSessions = 1 + r.IntN(6)
	cfg.InitialRebalanceDelay = time.Duration(r.IntN(2)) * 3 * time.Second
	cfg.OffsetsRetention, cfg.OffsetsRetentionCheck = 10*time.Minute, time.Minute
	if r.IntN(4) == 0 {
		cfg.MaxSize = 2
	}
	s := &simulation{world: newWorld(t, cfg), Rand: r, rounds: map[string]string{}, deleted: map[string]int{}}
	s.runner.world, s.mixed, s.controlled = s.world, seed%3 == 0, seed%4 == 3
	s.restarts = seed%5 == 2
	fmt.Fprintf(&s.text, "config initial=%v max-size=%d retention=10m check=1m max-sessions=%d\n----\n\n",
		cfg.InitialRebalanceDelay, cfg.MaxSize, cfg.MaxSessions)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("seed %d:\n%s", seed, s.text.String())
		}
	})
	return s
}

func (s *simulation) run(steps int) {
	for range steps {
		switch n := s.IntN(100); {
		case n < 2:
			id, offset := s.oneOf("g", "h"), int64(s.IntN(100))
			fmt.Fprintf(&s.text, "import %s orders/0:%d\n----\n\n", id, offset)
			s.observe(s.importOffsets(id, fmt.Sprint("orders/0:", offset)))
		case n < 6 && s.mixed:
			conn := fmt.Sprint("c", 1+s.IntN(4))
			fmt.Fprintf(&s.text, "closed %s\n----\n\n", conn)
			s.state.SessionClosed(s.sessionOf(conn))
		case n < 9 && s.mixed:
			topic := s.oneOf("orders:4", "orders:2/2", "-payments", "payments:2", "news:1")
			fmt.Fprintf(&s.text, "topics %s\n----\n\n", topic)
			s.runner.topic(topic)
		case n < 13 && s.controlled:
			s.command()
		case n < 25 && s.restarts:
			s.text.WriteString("tick 1ms\n----\n\nrestart\n----\n\n")
			s.advance(time.Millisecond, s.observe)
			s.restarted[""], s.sent = s.now, nil
		case n < 78:
			s.request()
		case n < 90:
			d := []time.Duration{0, 0, time.Second, 4 * time.Second, 11 * time.Second, time.Minute, 7 * time.Minute}[s.IntN(7)]
			fmt.Fprintf(&s.text, "tick %v\n----\n\n", d)
			s.advance(d, s.observe)
		case n < 95:
			s.retry()
		default:
			undo := s.IntN(1 + min(4, len(s.log)))
			fmt.Fprintf(&s.text, "failover undo=%d\n----\n\n", undo)
			order := slices.Collect(maps.Keys(s.latest))
			slices.Sort(order)
			s.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
			if undo > 0 { // clients never saw the undone steps
				clear(s.rounds)
				s.sent = nil
			}
			s.observe(s.failover(undo, order))
		}
		s.checkParked()
	}
}

// command runs a random seek, pause or resume.
func (s *simulation) command() {
	line := s.oneOf("seek %s orders/0:7", "seek %s orders/1:900 payments/0:0", "pause %s orders/0", "pause %s for=1m", "resume %s",
		"pause %s orders/1 deadline=1s", "resume %s deadline=1s")
	line = fmt.Sprintf(line, s.oneOf("g", "h"))
	fmt.Fprintf(&s.text, "%s\n----\n\n", line)
	action, args, _ := datadriven.ParseLine(line)
	e, _ := s.runner.run(action, args)
	s.observe(e)
}

// request sends a random request, which is valid about half of the time.
func (s *simulation) request() {
	conn := fmt.Sprint("c", 1+s.IntN(4))
	group := "group=" + s.oneOf("g", "g", "h")
	text := s.oneOf(
		"join v3 "+group+s.member()+s.protocols(), "join v3 "+group+s.member()+s.protocols(),
		"join v9 "+group+s.member()+s.protocols(), "join v9 "+group+s.member()+s.instance()+s.protocols(),
		"join v4 "+group+s.protocols(), "join v9 "+group+s.instance()+s.protocols(),
		"sync v3 "+group+s.member()+s.generation()+s.assign(), "sync v3 "+group+s.member()+s.generation()+s.assign(),
		"sync v3 "+group+s.member()+s.generation()+s.assign(),
		"heartbeat v4 "+group+s.member()+s.generation(),
		"leave v5 "+group+" members="+s.id()+","+s.oneOf(s.id(), "@i1"), "leave v0 "+group+s.member(),
		"commit v9 "+group+s.member()+s.generation()+s.offsets(), "commit v9 "+group+s.offsets(),
		"commit v4 "+group+s.offsets()+" retention=60000",
		"fetch v9 "+group+" topics="+s.oneOf("null", "orders/0+1"),
		"offsetdelete v0 "+group+" topics="+s.oneOf("orders/0", "payments/0,orders/1"),
		"delete v2 groups="+s.oneOf("g", "h", "g,h"), "describe v5 groups=g,h", "list v5",
	)
	if s.mixed && s.IntN(3) == 0 {
		text = s.beat(group)
	}
	s.send(conn, text, 0)
}

// beat returns a KIP-848 heartbeat, usually with the member's current epoch.
func (s *simulation) beat(group string) string {
	id := s.oneOf("k1", "k2", "k3", s.id())
	text := "beat v1 " + group + " member=" + id + s.oneOf("", "", "", s.instance())
	subscription := s.oneOf(" names=orders", " names=orders,payments", " names=nope", " regex=.*s", " names=audit regex=ord.*") + s.oneOf("", " assignor=range")
	n, _ := s.state.groups[strings.TrimPrefix(group, "group=")].machine().(*consumerGroup)
	if n == nil || n.byID[id] == nil || s.IntN(6) == 0 {
		return text + s.oneOf(" epoch=0 owned= rebalance=20s"+subscription, " epoch=0 owned= rebalance=20s"+subscription, " epoch=-1", " epoch=-2", " epoch=2")
	}
	return fmt.Sprint(text, " epoch=", n.byID[id].epoch, s.oneOf("", "", " owned=", " owned=orders/0+1", subscription))
}

func (s *simulation) send(conn, text string, ordinal uint64) Effects {
	fmt.Fprintf(&s.text, "step\n%s %s\n----\n\n", conn, text)
	if ordinal == 0 {
		s.ordinals[conn]++
		ordinal = s.ordinals[conn]
	}
	req := parseRequest(s.t, s.topics, text)
	e := s.step(conn, conn+" "+text, req, ordinal)
	s.sent = append(s.sent, sentRequest{conn, text, ordinal, slices.ContainsFunc(e.Records, func(r Record) bool {
		k, _ := parseKey(r.Key)
		return k.keyType == keySession && r.Value != nil
	})})
	s.observe(e)
	return e
}

// retry resends one of the last few requests.
func (s *simulation) retry() {
	if len(s.sent) == 0 {
		return
	}
	last := s.sent[len(s.sent)-1-s.IntN(min(3, len(s.sent)))]
	known := s.state.sessions.byID[s.sessionOf(last.conn)] != nil
	e := s.send(last.conn, last.text, last.ordinal)
	if last.emitted && known && len(e.Records) > 0 && !strings.HasPrefix(last.text, "join") {
		s.t.Fatalf("%s was executed twice", last.text)
	}
	for _, r := range e.Replies {
		if last.emitted && known && strings.HasPrefix(showResponse(r.Response), "UNKNOWN") {
			s.t.Fatalf("%s succeeded, but its retry got %s", last.text, showResponse(r.Response))
		}
	}
}

// observe records what clients were told, and checks that no generation is issued for two different rounds.
func (s *simulation) observe(e Effects) {
	for _, r := range e.Records {
		k, _ := parseKey(r.Key)
		id := string(k.group)
		switch {
		case k.keyType == keyGroup && r.Value == nil, k.keyType == keyEpochs:
			s.deleted[id]++
		case k.keyType == keyRound && r.Value != nil:
			c, _ := decodeRound(r.Value)
			at := fmt.Sprintf("%s %d generation %d", id, s.deleted[id], c.generation)
			was := s.rounds[at]
			if now := dumpClassicGroup(c); was == "" {
				s.rounds[at] = now
			} else if strings.Count(was, "\n") != strings.Count(now, "\n") {
				s.t.Fatalf("%s was reported as\n%s\nand as\n%s", at, was, now)
			}
		}
	}
	for _, r := range e.Replies {
		text := showResponse(r.Response)
		if _, id, ok := strings.Cut(text, " member="); ok {
			id, _, _ = strings.Cut(id, " ")
			if id != "" && !slices.Contains(s.ids, id) {
				s.ids = append(s.ids, id)
			}
		}
	}
	s.takeReplies(e)
}

func (s *simulation) oneOf(values ...string) string { return values[s.IntN(len(values))] }

// id usually returns the id of a current member, and otherwise a recently issued one.
func (s *simulation) id() string {
	if n, is := s.state.groups["g"].machine().(*consumerGroup); is && len(n.byID) > 0 && s.IntN(2) == 0 {
		return n.sortedMembers()[s.IntN(len(n.byID))].id
	}
	if s.IntN(5) > 0 {
		for _, id := range []string{"g", "h"} {
			if g := s.state.groups[id]; g != nil && len(classicIn(g).members) > 0 && s.IntN(2) == 0 {
				return classicIn(g).members[s.IntN(len(classicIn(g).members))].id
			}
		}
	}
	if len(s.ids) == 0 {
		return "nobody"
	}
	return s.ids[len(s.ids)-1-s.IntN(min(6, len(s.ids)))]
}

func (s *simulation) member() string {
	if s.IntN(3) == 0 {
		return ""
	}
	return " member=" + s.id()
}

func (s *simulation) generation() string {
	if g := s.state.groups["g"]; g != nil && g.runtime != nil && s.IntN(6) > 0 {
		return fmt.Sprint(" generation=", g.machine().info().generation)
	}
	return fmt.Sprint(" generation=", s.IntN(8)-1)
}

func (s *simulation) instance() string { return " instance=" + s.oneOf("i1", "i2") }

func (s *simulation) protocols() string {
	if s.mixed {
		return " rebalance=20s protocols=" + s.oneOf("range:sub(orders)", "range:sub(orders:0:1,payments)", "sticky:sub(audit),range:sub(audit)")
	}
	return " protocols=" + s.oneOf("range:A", "range:A", "range:A,sticky:B", "sticky:B,range:C", "range:sub(orders)", "range:A,range:B") +
		" rebalance=" + s.oneOf("20s", "1m")
}

func (s *simulation) assign() string {
	if s.mixed {
		return " assign=" + s.id() + ":asg(orders/0+1)," + s.id() + ":asg(orders/1+2)"
	}
	return " assign=" + s.id() + ":X," + s.id() + ":Y"
}

func (s *simulation) offsets() string {
	return fmt.Sprintf(" offsets=%s:%d", s.oneOf("orders/0", "orders/1", "payments/0", "orders/7"), s.IntN(1000))
}
