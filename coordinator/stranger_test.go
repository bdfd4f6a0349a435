package coordinator

import (
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Offsets of others at the upstream belong to them: the mirror neither deletes them nor takes them for offsets deleted here.

// failsOver begins another activation, which compares all offsets with the upstream.
func (w *mirrored) failsOver() {
	term := w.Status().Term
	w.log.event(replicate.Event{Kind: replicate.Inactive, Term: term})
	w.log.event(replicate.Event{Kind: replicate.Active, Term: term + 1})
	time.Sleep(10 * time.Second)
}

// stays makes the sidecars compare while a consumer that bypasses them reads the group, and when that has left.
func (w *mirrored) stays(offset int64) {
	w.t.Helper()
	w.failsOver()
	w.upstreamHas(offset)
	member := w.there.joins(w.t, "").MemberID
	w.failsOver()
	w.leaves(member)
	time.Sleep(5 * time.Minute)
	w.upstreamHas(offset)
}

// leaves removes a member from the group at the upstream.
func (w *mirrored) leaves(member string) {
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{MemberID: member}}
	w.there.mustAsk(w.t, leave)
}

// Somebody mistypes a name, or an exporter asks for all groups.
func TestFetchedOnlyGroupIsNotDeletedUpstream(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(fetch(), time.Second), "-1")
		time.Sleep(time.Hour)
		w.there.mustAsk(t, commit("orders", 900))
		w.stays(900)
		w.is(w.ask(fetch(), time.Second), "900") // and is taken over when it is used here
	})
}

func TestFetchedGroupIsImportedOnFirstUse(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(fetch(), time.Second), "-1")
		time.Sleep(mirror.AskedFor)
		w.there.mustAsk(t, commit("orders", 900))
		w.is(w.ask(fetch(), time.Second), "900")
	})
}

// otherKafka points the upstream's address to another cluster, with a topic of the same name.
func (w *mirrored) otherKafka(id string) {
	w.there.set(func() {
		w.there.state = group.NewState(group.DefaultConfig())
		w.there.state.Activate(time.Now(), 1)
	})
	w.topics.(*onlyOrders).recreations.Add(1)
	w.kafka.Store(&id)
}

// After a move to another Kafka with the same offsets, groups continue from them; a sidecar with the wrong Kafka leaves it alone.
func TestDifferentUpstreamClusterKeepsItsOffsets(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.upstreamHas(5)
		w.restart(func() {
			w.otherKafka("two")
			w.there.mustAsk(t, commit("orders", 900))
		})
		w.stays(900)
		w.is(w.ask(fetch(), time.Second), "900")
		w.is(w.ask(commit("orders", 901), time.Second), "NONE")
		time.Sleep(40 * time.Second)
		w.upstreamHas(901)
	})
	withMirror(t, always, func(w *mirrored) { // while it runs
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.otherKafka("two")
		w.there.mustAsk(t, commit("orders", 900))
		w.is(w.ask(fetch(), time.Second), "900")
		time.Sleep(time.Minute)
		w.upstreamHas(900)
		w.otherKafka("three") // it was recreated, and is empty
		w.is(w.ask(fetch(), time.Second), "-1")
	})
}

// joinsUnseen makes a consumer join that continues from 7 in a topic which is hidden from us; hide changes that.
func (w *mirrored) joinsUnseen() (hide func(yes bool)) {
	w.there.mustAsk(w.t, commit("orders", 7))
	orders := w.topics.(*onlyOrders)
	hide = func(yes bool) {
		orders.gone.Store(yes)
		w.there.set(func() { w.there.hide = yes })
	}
	hide(true)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = "g", "consumer", 1800000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}).AppendTo(nil)}}
	w.is(w.ask(join, time.Second), "NONE generation 1")
	return hide
}

// Kafka leaves out topics that we may not describe. Once there is a right the group continues in them, too.
func TestHiddenTopicIsImportedLater(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		hide := w.joinsUnseen()
		time.Sleep(time.Minute)
		hide(false)
		w.stays(7)
		w.is(w.ask(fetch(), time.Second), "7")
	})
}

// One of them has members that bypass the sidecars. A request for many groups still gets the others.
func TestRefusedGroupDoesNotDelayOthers(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		for i := range 2 {
			c := commit("orders", 5).(*kmsg.OffsetCommitRequest)
			c.Group = fmt.Sprint("other", i)
			w.there.mustAsk(t, c)
		}
		w.there.joins(t, "")
		all := fetch().(*kmsg.OffsetFetchRequest)
		all.Groups = append(all.Groups, all.Groups[0], all.Groups[0])
		all.Groups[0].Group, all.Groups[2].Group = "other0", "other1"
		w.client++
		session := newSession(w.Coordinator, w.client)
		whole, behind := session.submit(all), session.submit(fetch())
		time.Sleep(6 * time.Second)
		whole.mu.Lock()
		defer whole.mu.Unlock()
		got := map[string]string{}
		for _, g := range whole.response.(*kmsg.OffsetFetchResponse).Groups {
			got[g.Group] = fmt.Sprint(errorName(g.ErrorCode), " ", len(g.Topics))
		}
		if want := map[string]string{"g": "NOT_COORDINATOR 0", "other0": "NONE 1", "other1": "NONE 1"}; fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %v, want %v", got, want)
		}
		behind.is(t, "NOT_COORDINATOR")
	})
}

// The sidecar was active all the time, but cut off from the upstream, where another one has recovered the cluster meanwhile.
func TestSuccessorsMarkerIsNotOverwritten(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.there.set(func() { w.there.down = true })
		for range 12 {
			time.Sleep(10 * time.Second)
			w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		}
		w.there.set(func() { w.there.down = false })
		successor := "0f5a3c1e-90a4-8001-8f53-1c7a1b2d3e4f"
		instance := w.mirror.Instance()
		leave := kmsg.NewPtrLeaveGroupRequest()
		leave.Group, leave.Members = w.mirror.OwnGroup(), []kmsg.LeaveGroupRequestMember{{InstanceID: &instance}}
		w.there.mustAsk(t, leave)
		c := kmsg.NewPtrOffsetCommitRequest()
		c.Group, c.Generation = w.mirror.OwnGroup(), -1
		c.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: group.OffsetsTopic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1, Metadata: &successor}}}}
		w.there.mustAsk(t, c)
		time.Sleep(time.Minute)
		if last, err := w.mirror.Marker(t.Context()); err != nil || last.ClusterID != successor || !w.superseded.Load() {
			t.Errorf("the upstream knows of %v (%v), not of %s; told: %v", last, err, successor, w.superseded.Load())
		}
	})
}

func TestImportWaitsWhileUpstreamIsStarting(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 7))
		w.there.set(func() { w.there.boots = true })
		w.is(w.ask(fetch(), 6*time.Second), "NOT_COORDINATOR")
		w.there.set(func() { w.there.boots = false })
		w.is(w.ask(fetch(), time.Second), "7")
	})
}

// A commit without an answer may arrive late, when the group has gone back to older records.
func TestLateMirroredOffsetIsNotImported(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		var late *kmsg.OffsetCommitRequest
		w.there.set(func() {
			w.there.rule = func(req kmsg.Request) int16 {
				if c, ok := req.(*kmsg.OffsetCommitRequest); ok && c.Group == "g" && late == nil {
					late = c
				}
				return 0
			}
			w.there.lost = "OffsetCommit"
		})
		w.is(w.ask(commit("orders", 100), time.Second), "NONE")
		for seen := false; !seen; time.Sleep(100 * time.Millisecond) {
			w.there.set(func() { seen = late != nil })
		}
		w.there.set(func() { w.there.rule, w.there.lost = nil, "" })
		w.is(w.ask(commit("orders", 10), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.there.mustAsk(t, late)
		w.upstreamHas(10)
	})
}

// crashes kills all sidecars, and restarts them with their data after that time.
func (w *mirrored) crashes(down time.Duration, between func()) {
	term := w.Status().Term
	w.there.set(func() { w.there.down = true })
	w.log.event(replicate.Event{Kind: replicate.Inactive, Term: term})
	time.Sleep(down)
	w.there.set(func() { w.there.down = false })
	between()
	w.mirror.Guarded(time.Time{})
	w.log.event(replicate.Event{Kind: replicate.Active, Term: term + 1})
}

// Without sidecars nobody keeps consumers out at the upstream: the records that they have read there count.
func TestDirectProgressWhileNoSidecarRanIsImported(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		goes := func(what string, down time.Duration, between func(), want string) {
			t.Helper()
			w.crashes(down, between)
			if got := w.ask(fetch(), time.Second); got != want {
				t.Errorf("%s: it goes on from %s, want %s", what, got, want)
			}
			time.Sleep(time.Minute)
			w.is(fmt.Sprint(w.there.offset(t)), want)
		}
		commits := func(offset int64) { w.is(w.ask(commit("orders", offset), time.Second), "NONE") }
		nothing := func() {}
		commits(500)
		time.Sleep(time.Minute)
		commits(505)
		goes("killed", 10*time.Second, nothing, "505")
		commits(506)
		goes("away for long", time.Hour, nothing, "506")
		goes("read at the upstream", time.Hour, func() { w.there.mustAsk(t, commit("orders", 900)) }, "900")
		commits(3)
		goes("killed after a seek back", time.Hour, nothing, "3")
		w.crashes(time.Hour, func() { w.there.set(func() { w.there.down = true }) })
		w.is(w.ask(fetch(), 2*time.Second), "3") // the upstream is away
		w.there.set(func() { w.there.down = false })
		time.Sleep(2 * time.Minute)
		member := ""
		w.crashes(time.Hour, func() { member = w.there.joins(t, "").MemberID }) // and stays
		w.is(w.ask(fetch(), 6*time.Second), "NOT_COORDINATOR")
		w.leaves(member)
		time.Sleep(2 * time.Minute)
		w.is(w.there.members(t), "offset-sidecar.shop") // also if nobody asks for the group
		w.is(w.ask(fetch(), time.Second), "3")
	})
}
