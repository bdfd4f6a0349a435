package mirror_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Offsets of others at the upstream belong to them: the mirror neither deletes them nor takes them for offsets deleted here.

// stays makes the sidecars compare while a consumer that bypasses them reads the group, and when that has left.
func (w *sidecar) stays(offset int64) {
	w.T.Helper()
	w.Failover()
	w.UpstreamHas(offset)
	member := w.Upstream.JoinDirectly(w.T, "").MemberID
	w.Failover()
	w.leaves(member)
	time.Sleep(5 * time.Minute)
	w.UpstreamHas(offset)
}

// leaves removes a member from the group at the upstream.
func (w *sidecar) leaves(member string) {
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{MemberID: member}}
	w.Upstream.MustRequest(w.T, leave)
}

// Somebody mistypes a name, or an exporter asks for all groups.
func TestFetchedOnlyGroupIsNotDeletedUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(fetch(), time.Second), "-1")
		time.Sleep(time.Hour)
		w.Upstream.MustRequest(t, commit("orders", 900))
		w.stays(900)
		w.Is(w.Ask(fetch(), time.Second), "900") // and is taken over when it is used here
	})
}

func TestFetchedGroupIsImportedOnFirstUse(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(fetch(), time.Second), "-1")
		time.Sleep(mirror.AskedFor)
		w.Upstream.MustRequest(t, commit("orders", 900))
		w.Is(w.Ask(fetch(), time.Second), "900")
	})
}

// otherKafka points the upstream's address to another cluster, with a topic of the same name.
func (w *sidecar) otherKafka(id string) {
	w.Upstream.Set(func() {
		w.Upstream.State = group.NewState(group.DefaultConfig())
		w.Upstream.State.Activate(time.Now(), 1)
	})
	w.Topics.Recreations.Add(1)
	w.UpstreamID.Store(&id)
}

// After a move to another Kafka with the same offsets, groups continue from them; a sidecar with the wrong Kafka leaves it alone.
func TestDifferentUpstreamClusterKeepsItsOffsets(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.UpstreamHas(5)
		w.Restart(func() {
			w.otherKafka("two")
			w.Upstream.MustRequest(t, commit("orders", 900))
		})
		w.stays(900)
		w.Is(w.Ask(fetch(), time.Second), "900")
		w.Is(w.Ask(commit("orders", 901), time.Second), "NONE")
		time.Sleep(40 * time.Second)
		w.UpstreamHas(901)
	})
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) { // while it runs
		w.Is(w.Ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.otherKafka("two")
		w.Upstream.MustRequest(t, commit("orders", 900))
		w.Is(w.Ask(fetch(), time.Second), "900")
		time.Sleep(time.Minute)
		w.UpstreamHas(900)
		w.otherKafka("three") // it was recreated, and is empty
		w.Is(w.Ask(fetch(), time.Second), "-1")
	})
}

// joinsUnseen makes a consumer join that continues from 7 in a topic which is hidden from us; hide changes that.
func (w *sidecar) joinsUnseen() (hide func(yes bool)) {
	w.Upstream.MustRequest(w.T, commit("orders", 7))
	orders := w.Topics
	hide = func(yes bool) {
		orders.Deleted.Store(yes)
		w.Upstream.Set(func() { w.Upstream.HideTopics = yes })
	}
	hide(true)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = "g", "consumer", 1800000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}).AppendTo(nil)}}
	w.Is(w.Ask(join, time.Second), "NONE generation 1")
	return hide
}

// Kafka leaves out topics that we may not describe. Once there is a right the group continues in them, too.
func TestHiddenTopicIsImportedLater(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		hide := w.joinsUnseen()
		time.Sleep(time.Minute)
		hide(false)
		w.stays(7)
		w.Is(w.Ask(fetch(), time.Second), "7")
	})
}

// One of them has members that bypass the sidecars. A request for many groups still gets the others.
func TestRefusedGroupDoesNotDelayOthers(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		for i := range 2 {
			c := commit("orders", 5).(*kmsg.OffsetCommitRequest)
			c.Group = fmt.Sprint("other", i)
			w.Upstream.MustRequest(t, c)
		}
		w.Upstream.JoinDirectly(t, "")
		all := fetch().(*kmsg.OffsetFetchRequest)
		all.Groups = append(all.Groups, all.Groups[0], all.Groups[0])
		all.Groups[0].Group, all.Groups[2].Group = "other0", "other1"
		w.LastSession++
		session := w.Session(w.LastSession)
		whole, behind := session.Submit(all), session.Submit(fetch())
		time.Sleep(6 * time.Second)
		whole.Mu.Lock()
		defer whole.Mu.Unlock()
		got := map[string]string{}
		for _, g := range whole.Response.(*kmsg.OffsetFetchResponse).Groups {
			got[g.Group] = fmt.Sprint(errorName(g.ErrorCode), " ", len(g.Topics))
		}
		if want := map[string]string{"g": "NOT_COORDINATOR 0", "other0": "NONE 1", "other1": "NONE 1"}; fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %v, want %v", got, want)
		}
		behind.Is(t, "NOT_COORDINATOR")
	})
}

// The sidecar was active all the time, but cut off from the upstream, where another one has recovered the cluster meanwhile.
func TestSuccessorsMarkerIsNotOverwritten(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Upstream.Set(func() { w.Upstream.Down = true })
		for range 12 {
			time.Sleep(10 * time.Second)
			w.Is(w.Ask(commit("orders", 5), time.Second), "NONE")
		}
		w.Upstream.Set(func() { w.Upstream.Down = false })
		successor := "0f5a3c1e-90a4-8001-8f53-1c7a1b2d3e4f"
		instance := w.Mirror.Instance()
		leave := kmsg.NewPtrLeaveGroupRequest()
		leave.Group, leave.Members = w.Mirror.OwnGroup(), []kmsg.LeaveGroupRequestMember{{InstanceID: &instance}}
		w.Upstream.MustRequest(t, leave)
		c := kmsg.NewPtrOffsetCommitRequest()
		c.Group, c.Generation = w.Mirror.OwnGroup(), -1
		c.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: group.OffsetsTopic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1, Metadata: &successor}}}}
		w.Upstream.MustRequest(t, c)
		time.Sleep(time.Minute)
		if last, err := w.Mirror.Marker(t.Context()); err != nil || last.ClusterID != successor || !w.Superseded.Load() {
			t.Errorf("the upstream knows of %v (%v), not of %s; told: %v", last, err, successor, w.Superseded.Load())
		}
	})
}

func TestImportWaitsWhileUpstreamIsStarting(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.Upstream.Set(func() { w.Upstream.Starting = true })
		w.Is(w.Ask(fetch(), 6*time.Second), "NOT_COORDINATOR")
		w.Upstream.Set(func() { w.Upstream.Starting = false })
		w.Is(w.Ask(fetch(), time.Second), "7")
	})
}

// A commit without an answer may arrive late, when the group has gone back to older records.
func TestLateMirroredOffsetIsNotImported(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		var late *kmsg.OffsetCommitRequest
		w.Upstream.Set(func() {
			w.Upstream.Rule = func(req kmsg.Request) int16 {
				if c, ok := req.(*kmsg.OffsetCommitRequest); ok && c.Group == "g" && late == nil {
					late = c
				}
				return 0
			}
			w.Upstream.LoseResponse = "OffsetCommit"
		})
		w.Is(w.Ask(commit("orders", 100), time.Second), "NONE")
		for seen := false; !seen; time.Sleep(100 * time.Millisecond) {
			w.Upstream.Set(func() { seen = late != nil })
		}
		w.Upstream.Set(func() { w.Upstream.Rule, w.Upstream.LoseResponse = nil, "" })
		w.Is(w.Ask(commit("orders", 10), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Upstream.MustRequest(t, late)
		w.UpstreamHas(10)
	})
}

// Without sidecars nobody keeps consumers out at the upstream: the records that they have read there count.
func TestDirectProgressWhileNoSidecarRanIsImported(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		goes := func(what string, down time.Duration, between func(), want string) {
			t.Helper()
			w.Crash(down, between)
			if got := w.Ask(fetch(), time.Second); got != want {
				t.Errorf("%s: it goes on from %s, want %s", what, got, want)
			}
			time.Sleep(time.Minute)
			w.Is(fmt.Sprint(w.Upstream.Offset(t)), want)
		}
		commits := func(offset int64) { w.Is(w.Ask(commit("orders", offset), time.Second), "NONE") }
		nothing := func() {}
		commits(500)
		time.Sleep(time.Minute)
		commits(505)
		goes("killed", 10*time.Second, nothing, "505")
		commits(506)
		goes("away for long", time.Hour, nothing, "506")
		goes("read at the upstream", time.Hour, func() { w.Upstream.MustRequest(t, commit("orders", 900)) }, "900")
		commits(3)
		goes("killed after a seek back", time.Hour, nothing, "3")
		w.Crash(time.Hour, func() { w.Upstream.Set(func() { w.Upstream.Down = true }) })
		w.Is(w.Ask(fetch(), 2*time.Second), "3") // the upstream is away
		w.Upstream.Set(func() { w.Upstream.Down = false })
		time.Sleep(2 * time.Minute)
		member := ""
		w.Crash(time.Hour, func() { member = w.Upstream.JoinDirectly(t, "").MemberID }) // and stays
		w.Is(w.Ask(fetch(), 6*time.Second), "NOT_COORDINATOR")
		w.leaves(member)
		time.Sleep(2 * time.Minute)
		w.Is(w.Upstream.Members(t), "offset-sidecar.shop") // also if nobody asks for the group
		w.Is(w.Ask(fetch(), time.Second), "3")
	})
}
