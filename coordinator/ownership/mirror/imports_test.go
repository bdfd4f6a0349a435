package mirror_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The mirror never deletes the upstream offsets of direct consumers, or mistakes them for offsets deleted locally.

// expectOffsetSurvives checks the upstream offset across failovers before, while and after a direct consumer is a
// member.
func (w *sidecar) expectOffsetSurvives(offset int64) {
	w.T.Helper()
	w.Failover()
	w.ExpectUpstreamOffset(offset)
	member := w.Upstream.JoinDirectly(w.T, "").MemberID
	w.Failover()
	w.leaveUpstream(member)
	time.Sleep(5 * time.Minute)
	w.ExpectUpstreamOffset(offset)
}

// leaveUpstream removes a member from the upstream group.
func (w *sidecar) leaveUpstream(member string) {
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{MemberID: member}}
	w.Upstream.MustRequest(w.T, leave)
}

// A user mistypes a name, or an exporter fetches every group.
func TestFetchedOnlyGroupIsNotDeletedUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
		time.Sleep(time.Hour)
		w.Upstream.MustRequest(t, commit("orders", 900))
		w.expectOffsetSurvives(900)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900") // imported on first use
	})
}

func TestFetchedGroupIsImportedOnFirstUse(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
		time.Sleep(ownership.ImportValidFor)
		w.Upstream.MustRequest(t, commit("orders", 900))
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
	})
}

// replaceUpstream points the upstream address at another cluster that has a topic of the same name.
func (w *sidecar) replaceUpstream(id string) {
	w.Upstream.WithLock(func() {
		w.Upstream.State = group.NewState(group.DefaultConfig())
		w.Upstream.State.Activate(time.Now(), 1)
	})
	w.Topics.Recreations.Add(1)
	w.UpstreamID.Store(&id)
}

// Groups continue in another cluster with the same offsets. A sidecar pointed at the wrong cluster leaves it unchanged.
func TestDifferentUpstreamClusterKeepsItsOffsets(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.ExpectUpstreamOffset(5)
		w.Restart(func() {
			w.replaceUpstream("two")
			w.Upstream.MustRequest(t, commit("orders", 900))
		})
		w.expectOffsetSurvives(900)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 901), time.Second), "NONE")
		time.Sleep(40 * time.Second)
		w.ExpectUpstreamOffset(901)
	})
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) { // while it runs
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.replaceUpstream("two")
		w.Upstream.MustRequest(t, commit("orders", 900))
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(900)
		w.replaceUpstream("three") // it was recreated, and is empty
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

// joinWithHiddenTopic joins a consumer whose upstream offset, 7, is in a hidden topic. Calling hide changes its
// visibility.
func (w *sidecar) joinWithHiddenTopic() (hide func(yes bool)) {
	w.Upstream.MustRequest(w.T, commit("orders", 7))
	orders := w.Topics
	hide = func(yes bool) {
		orders.Hidden.Store(yes)
		w.Upstream.WithLock(func() { w.Upstream.HideTopics = yes })
	}
	hide(true)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = "g", "consumer", 1800000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}).AppendTo(nil)}}
	w.ExpectEqual(w.SubmitAndWait(join, time.Second), "NONE generation 1")
	return hide
}

// Its consumer gives up, so the group is left without members or offsets, and is swept.
func TestHiddenTopicKeepsItsOffsetsIfTheGroupIsSwept(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		hide := w.joinWithHiddenTopic()
		time.Sleep(time.Hour)
		hide(false)
		w.ExpectUpstreamOffset(7)
	})
}

// Kafka omits topics that the sidecars may not describe. Their offsets are imported once the ACL is granted.
func TestHiddenTopicIsImportedLater(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		hide := w.joinWithHiddenTopic()
		time.Sleep(time.Minute)
		hide(false)
		w.expectOffsetSurvives(7)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
	})
}

// fetchWithError returns the offset and the error of the first partition in the response to req.
func (w *sidecar) fetchWithError(req kmsg.Request) string {
	call := w.Session(100).Submit(req)
	synctest.Sleep(1500 * time.Millisecond)
	p := call.Response.(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0]
	return fmt.Sprint(p.Offset, " ", coordinatortest.ErrorName(p.ErrorCode))
}

// importWithHiddenTopic imports a group without members while ACLs hide the topic orders.
func (w *sidecar) importWithHiddenTopic() {
	w.Topics.Hidden.Store(true)
	w.Topics.ExtraTopics = map[string]bool{"other": true}
	w.Upstream.WithLock(func() { w.Upstream.HideTopics = true })
	w.ExpectEqual(w.SubmitAndWait(commit("other", 1), time.Second), "NONE")
}

// A consumer that got no offset would start from auto.offset.reset once the ACL is granted.
func TestFetchInHiddenTopicGetsTopicAuthorizationFailed(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.importWithHiddenTopic()
		for range 3 {
			w.ExpectEqual(w.fetchWithError(fetch()), "-1 TOPIC_AUTHORIZATION_FAILED")
			time.Sleep(3 * time.Second)
		}
		if logs := w.LogOutput.String(); strings.Count(logs, "missing upstream ACLs for a topic") != 1 {
			t.Errorf("the log says:\n%s", logs)
		}
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		for range 2 { // the ACL may have been granted
			time.Sleep(6 * time.Second)
			w.ExpectEqual(w.SubmitAndWait(fetch(), 6*time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		}
		w.Upstream.WithLock(func() { w.Upstream.Down, w.Upstream.HideTopics = false, false })
		w.Topics.Hidden.Store(false)
		for range 60 {
			if got := w.fetchWithError(fetch()); got != "-1 TOPIC_AUTHORIZATION_FAILED" {
				w.ExpectEqual(got, "7 NONE")
				return
			}
		}
		t.Error("the fetch still fails after the ACL was granted")
	})
}

func TestMembersFetchInHiddenTopicIsRetriable(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		hide := w.joinWithHiddenTopic()
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		hide(false)
		time.Sleep(ownership.ImportValidFor)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
	})
}

// The group coordinator applies the grant after the group's offsets were fetched, and the metadata shows it later
// still. Partition 0 has no offset, so a check of that partition alone would find neither an error nor an offset.
func TestTopicThatBecomesVisibleDuringAnImportKeepsItsOffsets(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		second, fetchSecond := commit("orders", 7).(*kmsg.OffsetCommitRequest), fetch().(*kmsg.OffsetFetchRequest)
		second.Topics[0].Partitions[0].Partition, fetchSecond.Groups[0].Topics[0].Partitions = 1, []int32{1}
		w.Upstream.MustRequest(t, second)
		w.importWithHiddenTopic()
		time.Sleep(4 * time.Second) // until the group is claimed, or the fetch would wait for a whole Read
		w.ExpectEqual(w.Upstream.Members(t), "offset-sidecar.shop")
		w.Upstream.WithLock(func() {
			w.Upstream.ResponseDelay = func(req kmsg.Request) time.Duration {
				if req.Key() == int16(kmsg.OffsetFetch) {
					return 100 * time.Millisecond
				}
				return 0
			}
		})
		time.AfterFunc(50*time.Millisecond, func() { w.Upstream.WithLock(func() { w.Upstream.HideTopics = false }) })
		w.ExpectEqual(w.fetchWithError(fetchSecond), "-1 TOPIC_AUTHORIZATION_FAILED")
		w.Topics.Hidden.Store(false)
		time.Sleep(ownership.ImportValidFor)
		w.ExpectEqual(w.fetchWithError(fetchSecond), "7 NONE")
	})
}

// No client names the topic while it is hidden. Its offset also survives the deletion of another topic's.
func TestHiddenTopicIsImportedAtItsFirstFetch(t *testing.T) {
	deleteOther := &kmsg.OffsetDeleteRequest{Group: "g", Topics: []kmsg.OffsetDeleteRequestTopic{
		{Topic: "other", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}},
	}}
	for _, deletes := range []string{"never", "while it is hidden", "once it is visible"} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Topics.ExtraTopics = map[string]bool{"other": true, "third": true}
			w.Upstream.MustRequest(t, commit("orders", 7))
			hide := func(yes bool, step string) {
				w.Topics.Hidden.Store(yes)
				w.Upstream.WithLock(func() { w.Upstream.HideTopics = yes })
				if w.SubmitAndWait(commit("third", 1), time.Second); step == deletes {
					w.SubmitAndWait(commit("other", 1), time.Second)
					w.ExpectEqual(w.SubmitAndWait(deleteOther, time.Second), "NONE")
				}
				time.Sleep(90 * time.Minute)
			}
			hide(true, "while it is hidden")
			hide(false, "once it is visible")
			w.ExpectEqual(deletes+": "+w.SubmitAndWait(fetch(), time.Second), deletes+": 7")
			w.ExpectUpstreamOffset(7)
		})
	}
}

func TestFetchOfAnEmptyTopicNameIsNotCheckedOverAndOver(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"OffsetFetch": 10 * time.Millisecond} })
		empty := fetch().(*kmsg.OffsetFetchRequest)
		empty.Groups[0].Topics[0].Topic = ""
		w.ExpectEqual(w.SubmitAndWait(empty, time.Second), "-1")
	})
}

// The old cluster is gone, so the claims have lapsed. Translated offsets may be higher or lower than the old ones.
func TestOffsetsInANewClusterApplyAfterALapse(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.CommitWide("g", 2, 500), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Crash(time.Hour, func() {
			w.replaceUpstream("two")
			w.Upstream.MustRequest(t, coordinatortest.CommitWide("g", 2, 700))
			w.Upstream.MustRequest(t, commit("orders", 30))
		})
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "30")
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(30)
		second := fetch().(*kmsg.OffsetFetchRequest)
		second.Groups[0].Topics[0].Partitions = []int32{1}
		w.ExpectEqual(w.SubmitAndWait(second, time.Second), "700")
	})
}

// The checks of other groups succeed meanwhile.
func TestFetchIsServedWhileOnlyItsCoordinatorIsDown(t *testing.T) {
	withConfig(t, coordinatortest.Importing, rejectDirect, func(w *sidecar) {
		w.Topics.ExtraTopics = map[string]bool{"other": true}
		fetchOther := func(id string) kmsg.Request {
			req := fetch().(*kmsg.OffsetFetchRequest)
			req.Groups[0].Group, req.Groups[0].Topics[0].Topic = id, "other"
			return req
		}
		w.commitAll("g", 5, 5)
		time.Sleep(90 * time.Minute)
		w.Upstream.Reject("g0", kerr.CoordinatorNotAvailable.Code, func(kmsg.Request) bool { return true })
		waiting := w.Session(100).Submit(fetchOther("g0"))
		for i := 1; i < 5; i++ {
			time.Sleep(400 * time.Millisecond)
			w.ExpectEqual(w.SubmitAndWait(fetchOther(fmt.Sprint("g", i)), time.Second), "-1")
		}
		waiting.Expect(t, "-1")
	})
}

// More groups than can be checked at a time fetch from a topic in which they have no offsets.
func TestFetchesAreServedWhileTheUpstreamHangs(t *testing.T) {
	withSidecar(t, coordinatortest.Importing, func(w *sidecar) {
		w.Topics.ExtraTopics = map[string]bool{"other": true}
		w.commitAll("g", 100, 5)
		time.Sleep(time.Minute)
		w.Upstream.WithLock(func() { w.Upstream.Hangs = func(kmsg.Request) bool { return true } })
		var fetches []*coordinatortest.Result
		for i := range 100 {
			req := fetch().(*kmsg.OffsetFetchRequest)
			req.Groups[0].Group, req.Groups[0].Topics[0].Topic = fmt.Sprint("g", i), "other"
			fetches = append(fetches, w.Session(byte(150+i)).Submit(req))
		}
		time.Sleep(2 * time.Second)
		for _, f := range fetches {
			f.Expect(t, "-1")
		}
	})
}

// One group has members that bypass the sidecars. A request for many groups still returns the others.
func TestRefusedGroupDoesNotDelayOthers(t *testing.T) {
	withSidecar(t, coordinatortest.Importing, func(w *sidecar) {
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
		whole.Mutex.Lock()
		defer whole.Mutex.Unlock()
		got := map[string]string{}
		for _, g := range whole.Response.(*kmsg.OffsetFetchResponse).Groups {
			got[g.Group] = fmt.Sprint(errorName(g.ErrorCode), " ", len(g.Topics))
		}
		if want := map[string]string{"g": "COORDINATOR_LOAD_IN_PROGRESS 0", "other0": "NONE 1", "other1": "NONE 1"}; fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %v, want %v", got, want)
		}
		behind.Expect(t, "COORDINATOR_LOAD_IN_PROGRESS")
	})
}

// The sidecar stayed active but was cut off from the upstream, while another sidecar recovered the cluster.
func TestSuccessorsMarkerIsNotOverwritten(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		for range 12 {
			time.Sleep(10 * time.Second)
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		}
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		successor := "0f5a3c1e-90a4-8001-8f53-1c7a1b2d3e4f"
		instance := w.Mirror.Instance()
		leave := kmsg.NewPtrLeaveGroupRequest()
		leave.Group, leave.Members = w.Mirror.OwnGroup(), []kmsg.LeaveGroupRequestMember{{InstanceID: &instance}}
		w.Upstream.MustRequest(t, leave)
		c := kmsg.NewPtrOffsetCommitRequest()
		c.Group, c.Generation = w.Mirror.OwnGroup(), -1
		c.Topics = []kmsg.OffsetCommitRequestTopic{{
			Topic:      w.Mirror.OwnGroup(),
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1, Metadata: &successor}},
		}}
		w.Upstream.MustRequest(t, c)
		time.Sleep(time.Minute)
		if last, err := w.Mirror.Marker(t.Context()); err != nil || last.ClusterID != successor || !w.Superseded.Load() {
			t.Errorf("the upstream knows of %v (%v), not of %s; told: %v", last, err, successor, w.Superseded.Load())
		}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		time.Sleep(time.Minute)
		// It stays superseded while it may not read the marker.
		w.Upstream.Reject(w.Mirror.OwnGroup(), kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return true })
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(5)
		w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
		began := time.Now()
		if w.stopWithin(25 * time.Second); time.Since(began) > time.Second {
			t.Errorf("the shutdown waited %v for writes that cannot happen", time.Since(began))
		}
		w.ExpectUpstreamOffset(5)
		if last, err := w.Mirror.Marker(t.Context()); err != nil || last.ClusterID != successor {
			t.Errorf("after the shutdown, the marker is %v (%v)", last, err)
		}
	})
}

func TestImportWaitsWhileUpstreamIsStarting(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.Upstream.WithLock(func() { w.Upstream.Starting = true })
		w.ExpectEqual(w.SubmitAndWait(fetch(), 6*time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		w.Upstream.WithLock(func() { w.Upstream.Starting = false })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
	})
}

// A mirrored commit that got no response may arrive late, after the group has rewound.
func TestLateMirroredOffsetIsNotImported(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		var late *kmsg.OffsetCommitRequest
		w.Upstream.WithLock(func() {
			w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
				if c, ok := req.(*kmsg.OffsetCommitRequest); ok && c.Group == "g" && late == nil {
					late = c
				}
				return 0
			}
			w.Upstream.LoseResponse = "OffsetCommit"
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 100), time.Second), "NONE")
		for seen := false; !seen; time.Sleep(100 * time.Millisecond) {
			w.Upstream.WithLock(func() { seen = late != nil })
		}
		w.Upstream.WithLock(func() { w.Upstream.ErrorFor, w.Upstream.LoseResponse = nil, "" })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 10), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Upstream.MustRequest(t, late)
		w.ExpectUpstreamOffset(10)
	})
}

// While no sidecar runs, nothing keeps direct consumers out, so their progress must be imported.
func TestDirectProgressWhileNoSidecarRanIsImported(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		goes := func(what string, down time.Duration, between func(), want string) {
			t.Helper()
			w.Crash(down, between)
			if got := w.SubmitAndWait(fetch(), time.Second); got != want {
				t.Errorf("%s: the group resumes from %s, want %s", what, got, want)
			}
			time.Sleep(time.Minute)
			w.ExpectEqual(fmt.Sprint(w.Upstream.Offset(t)), want)
		}
		commits := func(offset int64) { w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), time.Second), "NONE") }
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
		w.Crash(time.Hour, func() { w.Upstream.WithLock(func() { w.Upstream.Down = true }) })
		w.ExpectEqual(w.SubmitAndWait(fetch(), 6*time.Second), "COORDINATOR_LOAD_IN_PROGRESS") // the upstream is down
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		time.Sleep(2 * time.Minute)
		member := ""
		w.Crash(time.Hour, func() { member = w.Upstream.JoinDirectly(t, "").MemberID })         // the member stays
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 4), 6*time.Second), "UNKNOWN_MEMBER_ID") // from the upstream
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "3")
		w.leaveUpstream(member)
		time.Sleep(2 * time.Minute)
		w.ExpectEqual(w.Upstream.Members(t), "offset-sidecar.shop") // even without a request for the group
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "3")
	})
}
