package ownership

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// seedImported stores a group with one imported offset.
func seedImported(s *script, id string) {
	s.store(s.state.Edit(s.now, func(e group.Editor) {
		e.Import(id, group.Offset{Partition: group.Partition{Topic: "orders"}, Offset: 5})
		e.Put(group.ImportRecord, id, importRecord{state: imported, at: s.now.UnixMilli()}.encode())
	}).Records)
}

func TestPlanDependsOnPhase(t *testing.T) {
	const refused Phase = -1
	for from, want := range map[Phase]struct{ adopt, handover Phase }{
		Local:     {Local, Returning},
		Returning: {Local, Returning},
		Writing:   {Local, Writing},
		Vacating:  {refused, Vacating},
		Upstream:  {Adopting, Upstream},
		Adopting:  {Adopting, Upstream},
		Claiming:  {Claiming, Vacating},
	} {
		s := newScript(t, MirrorOffsets)
		seedImported(s, "g")
		putRecord(s.state, group.OwnerRecord, "g", Owner{Phase: from}.Encode())
		for toSidecars, want := range map[bool]Phase{true: want.adopt, false: want.handover} {
			got, err := s.machine.Plan(s.now, "g", toSidecars)
			if err != nil {
				got = refused
			}
			if got != want {
				t.Errorf("Plan from phase %d with toSidecars=%v is %d (%v), want %d", from, toSidecars, got, err, want)
			}
		}
	}

	m := newScript(t, MirrorOffsets).machine
	m.cfg.Modes.Rules, m.cfg.ReservedGroup = []ModeRule{{"private", Off}}, "reserved"
	if to, err := m.Plan(scriptEpoch, "unused", false); to != Upstream || err != nil {
		t.Errorf("an unused group goes to %v (%v)", to, err)
	}
	for _, id := range []string{"private", "reserved"} {
		if to, err := m.Plan(scriptEpoch, id, false); err == nil {
			t.Errorf("group %s goes to %v", id, to)
		}
	}
}

func TestWaitingMemberDoesNotMakeTickDueAgain(t *testing.T) {
	s := newScript(t, MirrorOffsets)
	putRecord(s.state, group.OwnerRecord, "g", Owner{Vacating, DirectMembers}.Encode())
	r := &Request{Group: "g", Body: &kmsg.JoinGroupRequest{Group: "g", MemberID: "m"}, Wait: &WaitState{}}
	s.machine.Route(s.now, r)
	s.machine.Tick(s.now) // which may wake the request
	if d := s.machine.Route(s.now, r); d.Verdict != Wait || s.machine.Deadline().Equal(s.now) {
		t.Errorf("the verdict is %v, and Tick is due in %v", d.Verdict, s.machine.Deadline().Sub(s.now))
	}
}

func TestExpiredMemberRejoinsIfUpstreamLacksItsProtocol(t *testing.T) {
	s := newScript(t, MirrorOffsets)
	putRecord(s.state, group.OwnerRecord, "g", Owner{Upstream, DirectMembers}.Encode())
	beat := &kmsg.ConsumerGroupHeartbeatRequest{Group: "g", MemberID: "m", MemberEpoch: 3}
	unsupported := &kmsg.ConsumerGroupHeartbeatResponse{ErrorCode: kerr.UnsupportedVersion.Code}
	d := s.machine.Relayed(s.now, &Request{Group: "g", Body: beat, Wait: &WaitState{}}, Relay, unsupported, nil)
	if d.Verdict != Reject || d.Code != kerr.UnknownMemberID.Code {
		t.Errorf("the decision is %+v", d)
	}
}

func TestOnlyShareAndStreamsGroupsStayUpstreamInModeOff(t *testing.T) {
	s := newScript(t, Off)
	for stored, want := range map[Owner]Owner{
		{}:                           {},
		{Upstream, Requested}:        {},
		{Local, Transactions}:        {},
		{Upstream, ShareProtocol}:    {Upstream, ShareProtocol},
		{Vacating, StreamsProtocol}:  {Upstream, StreamsProtocol},
		{Upstream, ConsumerProtocol}: {},
	} {
		if putRecord(s.state, group.OwnerRecord, "g", stored.Encode()); s.machine.Owner("g") != want {
			t.Errorf("with the record %v the owner is %v, want %v", stored, s.machine.Owner("g"), want)
		}
	}
}

// One record makes all groups stale before their own records are updated, and also for the next activation if this one
// ends first.
func TestLapseRecordAppliesToAllMirroredGroups(t *testing.T) {
	s, ids := newScript(t, MirrorOffsets), []string{"g", "private", "waiting"}
	for _, id := range ids {
		seedImported(s, id)
	}
	m := s.machine
	m.cfg.Modes.Rules = []ModeRule{{"private", Off}}
	m.cfg.LogBusy = func() bool { return true } // which holds up the scan
	expectStale := func(when string, want ...string) {
		t.Helper()
		got := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return m.importOf(id).state != stale })
		if !slices.Equal(got, want) {
			t.Errorf("%s: stale groups are %v, want %v", when, got, want)
		}
	}
	expectStale("at first")

	s.now = s.now.Add(time.Hour)
	m.Activate(s.now, true)
	lapse := m.TakeOutput()
	expectStale("after the lapse", "g", "waiting")

	s.upstream.command([]string{"commit", "orders/0:9"})
	s.send("c1 join", false)
	s.advance(0)
	expectStale("after an import", "waiting")
	if o, _ := s.state.Offset("g", group.Partition{Topic: "orders"}, scriptTopics{}); o.Offset != 9 {
		t.Errorf("the group resumes from %d, but others had read up to 9", o.Offset)
	}

	m.Activate(s.now, false)
	expectStale("after a failover", "g", "waiting")

	m.cfg.LogBusy = func() bool { return false }
	m.Tick(s.now)
	if value := s.state.Lookup(group.LapseRecord, ""); value != nil {
		t.Errorf("the lapse record is still %x after the scan", value)
	}
	expectStale("after the scan", "g", "waiting")

	s.state.Apply(lapse.Records[0])
	s.state.Apply(lapse.Previous[0])
	if s.state.Lookup(group.LapseRecord, "") != nil {
		t.Error("undoing the lapse record has left it in place")
	}
}

// A failover may replicate any prefix of the records that end an adoption.
func TestInterruptedAdoptionEndsWithTheSameOffsets(t *testing.T) {
	s := newScript(t, MirrorOffsets)
	seedImported(s, "g")
	s.store(putRecord(s.state, group.OwnerRecord, "g", Owner{Phase: Claiming}.Encode()))
	s.upstream.command([]string{"commit", "orders/1:9", "payments/0:4"})
	before := maps.Clone(s.records)

	var records []group.Record
	s.machine.Activate(s.now, false)
	s.machine.Start(s.now)
	s.machine.Tick(s.now)
	for s.machine.HasOutput() {
		out := s.machine.TakeOutput()
		records = append(records, out.Records...)
		for _, a := range out.Actions {
			result, _ := s.upstream.execute(a)
			s.machine.Finish(s.now, a, result)
		}
	}
	if owner := s.machine.Owner("g"); owner != (Owner{}) {
		t.Fatalf("the adoption ended with the owner %v", owner)
	}

	for n := range len(records) + 1 {
		s.records = maps.Clone(before)
		s.store(records[:n])
		s.activate(false)
		s.advance(5 * time.Second)
		got := showScriptOffsets(slices.Collect(s.state.Offsets("g", scriptTopics{})))
		if owner := s.machine.Owner("g"); owner != (Owner{}) || got != "orders/1:9* payments/0:4*" {
			t.Errorf("with %d of %d records: owner %v, offsets %s", n, len(records), owner, got)
		}
	}
}

func TestFlushIncludesOffsetsThatWaitBehindAHeartbeat(t *testing.T) {
	s := newScript(t, MirrorOffsets)
	s.machine.cfg.MirrorEvery, s.hadMembers = time.Minute, true
	s.send("c1 commit orders/0:1", false)
	s.advance(5 * time.Second)
	s.upstream.command([]string{"hold", "check"})
	s.send("c1 commit orders/0:2", false)
	s.advance(10 * time.Second)
	if len(s.inFlight) != 1 {
		t.Fatalf("%d actions are in flight, want the heartbeat", len(s.inFlight))
	}

	s.machine.Flush(s.now)
	s.advance(0)
	if s.machine.Flushed() {
		t.Error("the flush has ended before the write")
	}
	s.inFlight[0].at = s.now
	s.advance(0)
	if got := s.upstream.offsets[group.Partition{Topic: "orders"}]; got != 2 || !s.machine.Flushed() {
		t.Errorf("the upstream offset is %d and Flushed is %v, want 2 and true", got, s.machine.Flushed())
	}
}

// A running group is served without its import once the upstream cluster has been silent for a second. That second
// includes the time that it spent in the background queue before a client asked for it.
func TestWaitForSlotContinuesInUrgentQueue(t *testing.T) {
	m := newScript(t, MirrorOffsets).machine
	for i := range maxUrgent + maxWorking {
		e := m.entryOf(strconv.Itoa(i))
		if e.action = (&Action{waitingSince: m.now}); i < maxUrgent {
			e.demand.until = m.now.Add(time.Hour)
		} else {
			m.flushedAt = m.now // lifts the lower limit
		}
		if !m.acquireSlot(e) {
			t.Fatalf("group %d gets no slot", i)
		}
	}
	e, queuedAt := m.entryOf("g"), m.now
	m.acquireSlot(e)
	m.now = m.now.Add(silentAfter)
	e.demand.until = m.now.Add(time.Hour)
	m.acquireSlot(e)
	if since, silent := m.silentSince(e); !silent || !since.Equal(queuedAt) || e.slot.queuedIn != &m.urgent {
		t.Errorf("silent is %v since %v, want true since %v in the urgent queue", silent, since, queuedAt)
	}
}

type wideTopics struct{ scriptTopics }

func (w wideTopics) Topic(name string) ([16]byte, int32, bool) {
	id, _, known := w.scriptTopics.Topic(name)
	return id, 10_000, known
}

// Only a few Reads of wide topics run at a time, so a client's Read waits behind all that have a slot.
func TestFewBackgroundReadsOfWideTopicsGetASlot(t *testing.T) {
	s := newScript(t, MirrorOffsets)
	m := s.machine
	m.cfg.Topics = wideTopics{}
	for i := range 100 {
		seedImported(s, strconv.Itoa(i))
		m.acquireSlot(m.entryOf(strconv.Itoa(i)))
	}
	if got, want := len(m.background.holders), maxSlotOffsets/10_000; got != want {
		t.Errorf("%d groups have a slot, want %d", got, want)
	}
}

// After a long sleep, local offsets may expire before the Machine has noticed that its claim has lapsed.
func TestExpiryAfterSleepKeepsUpstreamOffsets(t *testing.T) {
	s := newScript(t, MirrorOffsets)
	s.hadMembers = true
	s.send("c1 commit orders/0:10", true)
	s.advance(6 * time.Second)
	if !s.machine.hasFreshClaim(scriptGroup) {
		t.Fatal("the group is not claimed")
	}
	s.now = s.now.Add(200 * time.Hour)
	s.upstream.command([]string{"commit", "orders/0:50"})
	s.apply(s.state.Tick(s.now))
	if s.state.Info(scriptGroup).Exists {
		t.Fatal("the group has not expired")
	}
	if s.machine.importOf(scriptGroup).state == deleting {
		t.Error("the group is marked for deletion upstream")
	}
	s.advance(time.Minute)
	s.printState()
	if got := s.lines[len(s.lines)-2].text; !strings.HasSuffix(got, "offsets [orders/0:50]") {
		t.Errorf("want the direct consumer's offset, got %s", got)
	}
}
