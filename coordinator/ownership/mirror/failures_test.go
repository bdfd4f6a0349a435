package mirror_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests with an upstream that rejects requests, is slow, or recreates a topic.

func TestOffsetsAreEventuallyMirroredDespiteUpstreamErrors(t *testing.T) {
	selected := tier.Sampler(15, 4)
	for code := int16(-1); code < 140; code++ {
		if kerr.TypedErrorForCode(code) == nil {
			continue
		}
		if !selected() {
			continue
		}
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 3), time.Second), "NONE")
			time.Sleep(40 * time.Second)
			w.ExpectUpstreamOffset(3)
			w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["OffsetCommit"] = code })
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(40 * time.Second)
			w.Upstream.WithLock(func() { clear(w.Upstream.ErrorCodes) })
			time.Sleep(ownership.DeniedFor + 2*time.Minute)
			if got := w.Upstream.Offset(t); got != 5 {
				t.Errorf("after %s the upstream has the offset %d, want 5", errorName(code), got)
			}
		})
	}
}

func TestImportedOffsetsAreDeletedWithTheirTopic(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
		time.Sleep(time.Minute)
		w.Topics.Recreations.Store(1)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

// The group's upstream offsets are still deleted, and the deletion is not retried forever.
func TestGroupThatCannotBeDeletedUpstreamIsEmptied(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, isDelete)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.SubmitAndWait(remove, time.Second)
		time.Sleep(2 * time.Hour)
		w.ExpectUpstreamOffset(-1)
		if times := w.Upstream.Count("DeleteGroups"); times != 1 {
			t.Errorf("it was to be deleted %d times", times)
		}
		w.Upstream.MustRequest(t, commit("orders", 9))
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "9")
	})
}

func TestSlowUpstreamEventuallySucceeds(t *testing.T) {
	for _, slow := range []time.Duration{500 * time.Millisecond, 3 * time.Second} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.MustRequest(t, commit("orders", 7))
			w.Upstream.WithLock(func() {
				w.Upstream.RequestDelay = map[string]time.Duration{"DescribeGroups": slow, "OffsetFetch": slow, "ConsumerGroupDescribe": slow, "Metadata": slow}
			})
			began, got := time.Now(), ""
			for got != "7" && time.Since(began) < 5*slow {
				got = w.SubmitAndWait(fetch(), 6*time.Second)
			}
			w.ExpectEqual(got, "7")
		})
	}
}

func TestGroupIsMirroredOnceACLIsGranted(t *testing.T) {
	refused := func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 3), time.Second), "NONE")
		time.Sleep(40 * time.Second)
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return true })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
	}
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		refused(w)
		time.Sleep(ownership.DeniedFor + time.Minute)
		w.ExpectUpstreamOffset(5)
	})
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		refused(w)
		w.ExpectUpstreamOffset(3)
		w.StopMirror() // it tries once more
		<-w.MirrorDone
		w.ExpectUpstreamOffset(5)
	})
}

// commitAll commits an offset in each of n groups with a common name prefix.
func (w *sidecar) commitAll(names string, n int, offset int64) {
	s := w.Session(200)
	for i := range n {
		req := commit("orders", offset).(*kmsg.OffsetCommitRequest)
		req.Group = fmt.Sprint(names, i)
		s.Submit(req)
	}
}

func TestUnusedRefusedGroupsAreForgotten(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() {
			w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
				if groups := api.GroupsOf(req); len(groups) > 0 && strings.HasPrefix(groups[0], "private-") {
					return kerr.GroupAuthorizationFailed.Code
				}
				return 0
			}
		})
		s := w.Session(200)
		for i := range 1000 {
			req := fetch().(*kmsg.OffsetFetchRequest)
			req.Groups[0].Group = fmt.Sprint("private-", i)
			s.Submit(req)
		}
		time.Sleep(time.Minute)
		if denied := w.Metrics.Value(tracing.GroupsDenied); denied != 1000 {
			t.Errorf("%d groups are said to be refused", denied)
		}
		time.Sleep(2 * time.Hour)
		refused := w.Mirror.Status()
		if left := refused.Denied + refused.Kept + int(w.Metrics.Value(tracing.GroupsDenied)); left != 0 {
			t.Errorf("%d are left", left)
		}
	})
}

// Commits to the old topic do not apply to the new one, even if they were not mirrored yet.
func TestOffsetsOfRecreatedTopicAreNotMirrored(t *testing.T) {
	for at := 200 * time.Millisecond; at < 6*time.Second; at += time.Second {
		for _, gone := range []time.Duration{0, 4 * time.Second} { // how long the topic does not exist
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
				time.Sleep(40 * time.Second)
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 50), time.Second), "NONE")
				for w.Upstream.Offset(t) != 50 {
					time.Sleep(50 * time.Millisecond)
				}
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 99), time.Second), "NONE") // to be written in five seconds
				time.Sleep(at)
				orders := w.Topics
				orders.Deleted.Store(true)
				time.Sleep(gone)
				orders.Recreations.Store(1)
				orders.Deleted.Store(false)
				time.Sleep(time.Minute)
				w.ExpectUpstreamOffset(-1)
			})
		}
	}
}

func TestDeletedGroupWithRejectedOffsetsIsDeletedUpstream(t *testing.T) {
	for _, mayDelete := range []bool{true, false} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.MustRequest(t, commit("orders", 3))
			w.Upstream.WithLock(func() {
				w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
					switch {
					case api.GroupsOf(req) == nil || api.GroupsOf(req)[0] != "g":
					case coordinatortest.IsCommit(req):
						return kerr.TopicAuthorizationFailed.Code
					case isDelete(req) && !mayDelete:
						return kerr.GroupAuthorizationFailed.Code
					}
					return 0
				}
			})
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "3")
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
			time.Sleep(2 * time.Minute)
			remove := kmsg.NewPtrDeleteGroupsRequest()
			remove.Groups = []string{"g"}
			w.SubmitAndWait(remove, time.Second)
			time.Sleep(10 * time.Minute)
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1") // the old offset does not reappear
			if conflicts := w.Metrics.Value(tracing.MirrorConflicts); mayDelete {
				w.ExpectUpstreamOffset(-1)
				w.ExpectEqual(fmt.Sprint(conflicts), "0")
			} else {
				w.ExpectEqual(fmt.Sprint(conflicts), "1")
			}
		})
	}
}

// A failed heartbeat or a lost response must not cause repeated requests for unchanged data.
func TestUpstreamIsLeftAloneAfterOutage(t *testing.T) {
	for how, is := range map[string]func(e *coordinatortest.Upstream, on bool){
		"nobody answers":   func(e *coordinatortest.Upstream, on bool) { e.Down = on },
		"answers are lost": func(e *coordinatortest.Upstream, on bool) { e.LoseResponse = map[bool]string{true: "OffsetCommit"}[on] },
	} {
		t.Run(how, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.commitAll("idle-", 100, 5)
				time.Sleep(5 * time.Minute)
				w.Upstream.WithLock(func() { is(w.Upstream, true) })
				w.commitAll("idle-", 50, 6)
				time.Sleep(12 * time.Second)
				w.Upstream.WithLock(func() { is(w.Upstream, false) })
				time.Sleep(5 * time.Minute)
				before := w.Upstream.Count("OffsetFetch")
				time.Sleep(10 * time.Minute)
				if n := w.Upstream.Count("OffsetFetch") - before; n > 0 || w.Metrics.Value(tracing.MirrorLag) != 0 {
					t.Errorf("%d requests; the upstream is said to be %v behind", n, time.Duration(w.Metrics.Value(tracing.MirrorLag)))
				}
			})
		})
	}
}

func TestGroupsWithoutACLDoNotDelayShutdown(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() {
			w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
				if groups := api.GroupsOf(req); len(groups) > 0 && strings.HasPrefix(groups[0], "denied-") && !isFetch(req) {
					return kerr.GroupAuthorizationFailed.Code
				}
				return 0
			}
		})
		w.commitAll("denied-", 1000, 5)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 3), time.Second), "NONE")
		time.Sleep(2 * time.Minute)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 4), time.Second), "NONE")
		began := time.Now()
		w.StopMirror()
		<-w.MirrorDone
		w.ExpectUpstreamOffset(4)
		w.ExpectEqual(w.Upstream.Members(t), "")
		if trace, err := w.Mirror.Marker(t.Context()); err != nil || trace.Active || time.Since(began) > 2*time.Second {
			t.Errorf("after %v: %+v, %v", time.Since(began), trace, err)
		}
	})
}

func TestClaimsAreCountedWhenACLIsRevoked(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		for range 3 {
			w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, isFetch)
			w.Topics.Recreations.Add(1) // compares the group
			time.Sleep(10 * time.Second)
			w.ExpectEqual(fmt.Sprint(w.Metrics.Value(tracing.Claims)), "0")
			w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
			time.Sleep(ownership.DeniedFor + time.Minute)
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(time.Minute)
			w.ExpectEqual(fmt.Sprint(w.Metrics.Value(tracing.Claims)), "1")
		}
	})
}

// The group always has offsets to mirror.
func TestBusyGroupIsClaimed(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		commits := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
				w.ExpectEqual(w.SubmitAndWait(commit("orders", time.Now().Unix()), time.Second), "NONE")
			}
		}
		commits(10 * time.Second)
		w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())
		leave, instance := kmsg.NewPtrLeaveGroupRequest(), w.Mirror.Instance()
		leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{InstanceID: &instance}}

		// A write that is due at this instant would notice the loss, and make the placeholder rejoin before the check.
		synctest.Wait()
		w.Upstream.MustRequest(t, leave) // as if it had been silent for too long
		w.ExpectEqual(w.Upstream.Members(t), "")
		commits(20 * time.Second)
		w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())
		time.Sleep(5 * time.Second)
		w.ExpectEqual(fmt.Sprint(w.Upstream.Offset(t)), w.SubmitAndWait(fetch(), time.Second))
	})
}

// After an outage, no group waits out the long backoff from its failed attempts.
func TestAllGroupsAreMirroredSoonAfterOutage(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.commitAll("many-", 200, 5)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 3), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		again := w.Session(201)
		for i := range 200 {
			req := commit("orders", 6).(*kmsg.OffsetCommitRequest)
			req.Group = fmt.Sprint("many-", i)
			again.Submit(req)
		}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 4), time.Second), "NONE")
		time.Sleep(17 * time.Minute)
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		back := time.Now()
		for behind := true; behind && time.Since(back) < 2*time.Minute; time.Sleep(100 * time.Millisecond) {
			behind = false
			for i := range 200 {
				req := kmsg.NewPtrOffsetFetchRequest()
				req.Group = fmt.Sprint("many-", i)
				behind = behind || w.Upstream.MustRequest(t, req).(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0].Offset != 6
			}
		}
		if took := time.Since(back); took > ownership.MaxRetry/2 {
			t.Errorf("it took %v", took)
		}
	})
}

// A group that commits continuously is mirrored and claimed again after an outage.
func TestBusyGroupSurvivesOutage(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		offset, client := int64(0), w.Session(201)
		works := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(300 * time.Millisecond) {
				offset++
				client.Submit(commit("orders", offset))
			}
		}
		works(time.Minute)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		works(2 * time.Minute)
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		works(time.Minute)
		if behind := offset - w.Upstream.Offset(t); behind > 20 {
			t.Errorf("the upstream is %d commits behind", behind)
		}
		w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())
	})
}

func TestResetIsKeptIfPlaceholderExpiresDuringRead(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 10), time.Second), "NONE")
		time.Sleep(5 * time.Second)
		expireAndReset := sync.OnceFunc(func() {
			w.Upstream.State.Edit(time.Now(), func(ed group.Editor) { ed.RemoveMembers("g", "expired") })
			w.Upstream.SetOffset(0, 4)
		})
		w.Upstream.Reject("g", 0, func(req kmsg.Request) bool {
			if req.Key() == int16(kmsg.OffsetFetch) { // the group has been described
				expireAndReset()
			}
			return false
		})
		w.StartFailover()
		time.Sleep(20 * time.Second)
		w.ExpectUpstreamOffset(4)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "4")
	})
}
