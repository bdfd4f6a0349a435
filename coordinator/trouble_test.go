package coordinator

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The mirror with an upstream that refuses, is slow, or recreates a topic.

func TestOffsetsAreEventuallyMirroredDespiteUpstreamErrors(t *testing.T) {
	for code := int16(-1); code < 140; code++ {
		if kerr.TypedErrorForCode(code) == nil {
			continue
		}
		withMirror(t, always, func(w *mirrored) {
			w.is(w.ask(commit("orders", 3), time.Second), "NONE")
			time.Sleep(40 * time.Second)
			w.upstreamHas(3)
			w.there.set(func() { w.there.fail["OffsetCommit"] = code })
			w.is(w.ask(commit("orders", 5), time.Second), "NONE")
			time.Sleep(40 * time.Second)
			w.there.set(func() { clear(w.there.fail) })
			time.Sleep(mirror.PrivateFor + 2*time.Minute)
			if got := w.there.offset(t); got != 5 {
				t.Errorf("after %s the upstream has the offset %d, want 5", errorName(code), got)
			}
		})
	}
}

func TestImportedOffsetsAreDeletedWithTheirTopic(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 7))
		w.is(w.ask(joinOrders(), time.Second), "NONE generation 1")
		w.is(w.ask(fetch(), time.Second), "7")
		time.Sleep(time.Minute)
		w.topics.(*onlyOrders).recreations.Store(1)
		w.is(w.ask(fetch(), time.Second), "-1")
	})
}

// Its offsets are deleted there all the same, and it is not asked for again and again.
func TestGroupThatCannotBeDeletedUpstreamIsEmptied(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.refuses("g", kerr.GroupAuthorizationFailed.Code, isDelete)
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.ask(remove, time.Second)
		time.Sleep(2 * time.Hour)
		w.upstreamHas(-1)
		if times := w.there.times("DeleteGroups"); times != 1 {
			t.Errorf("it was to be deleted %d times", times)
		}
		w.there.mustAsk(t, commit("orders", 9))
		w.is(w.ask(fetch(), time.Second), "9")
	})
}

func TestSlowUpstreamEventuallySucceeds(t *testing.T) {
	for _, slow := range []time.Duration{500 * time.Millisecond, 3 * time.Second} {
		withMirror(t, always, func(w *mirrored) {
			w.there.mustAsk(t, commit("orders", 7))
			w.there.set(func() {
				w.there.slow = map[string]time.Duration{"DescribeGroups": slow, "OffsetFetch": slow, "ConsumerGroupDescribe": slow, "Metadata": slow}
			})
			began, got := time.Now(), ""
			for got != "7" && time.Since(began) < 5*slow {
				got = w.ask(fetch(), 6*time.Second)
			}
			w.is(got, "7")
		})
	}
}

func TestGroupIsMirroredOnceACLIsGranted(t *testing.T) {
	refused := func(w *mirrored) {
		w.is(w.ask(commit("orders", 3), time.Second), "NONE")
		time.Sleep(40 * time.Second)
		w.there.refuses("g", kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return true })
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.there.set(func() { w.there.rule = nil })
	}
	withMirror(t, always, func(w *mirrored) {
		refused(w)
		time.Sleep(mirror.PrivateFor + time.Minute)
		w.upstreamHas(5)
	})
	withMirror(t, always, func(w *mirrored) {
		refused(w)
		w.upstreamHas(3)
		w.stop() // it tries once more
		<-w.ended
		w.upstreamHas(5)
	})
}

// commitAll commits an offset in n groups whose names begin alike.
func (w *mirrored) commitAll(names string, n int, offset int64) {
	s := newSession(w.Coordinator, 200)
	for i := range n {
		req := commit("orders", offset).(*kmsg.OffsetCommitRequest)
		req.Group = fmt.Sprint(names, i)
		s.submit(req)
	}
}

func TestHangingGroupsDoNotDelayOthers(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.commitAll("hangs-", 2000, 5)
		w.is(w.ask(commit("orders", 3), time.Second), "NONE")
		time.Sleep(5 * time.Minute)
		w.upstreamHas(3)
		w.there.set(func() {
			w.there.hung = func(req kmsg.Request) bool {
				groups := api.GroupsOf(req)
				return len(groups) > 0 && strings.HasPrefix(groups[0], "hangs-")
			}
		})
		w.commitAll("hangs-", 2000, 6)
		for offset := int64(10); offset < 20; offset++ {
			w.is(w.ask(commit("orders", offset), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.upstreamHas(offset)
		}
		w.is(w.there.members(t), w.mirror.Instance())
	})
}

func TestUnusedRefusedGroupsAreForgotten(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() {
			w.there.rule = func(req kmsg.Request) int16 {
				if groups := api.GroupsOf(req); len(groups) > 0 && strings.HasPrefix(groups[0], "private-") {
					return kerr.GroupAuthorizationFailed.Code
				}
				return 0
			}
		})
		s := newSession(w.Coordinator, 200)
		for i := range 1000 {
			req := fetch().(*kmsg.OffsetFetchRequest)
			req.Groups[0].Group = fmt.Sprint("private-", i)
			s.submit(req)
		}
		time.Sleep(time.Minute)
		if denied := w.metrics.Value(tracing.GroupsDenied); denied != 1000 {
			t.Errorf("%d groups are said to be refused", denied)
		}
		time.Sleep(2 * time.Hour)
		refused, _ := w.mirror.Counts()
		if left := refused.Denied + refused.Kept + int(w.metrics.Value(tracing.GroupsDenied)); left != 0 {
			t.Errorf("%d are left", left)
		}
	})
}

// Commits to the old topic do not count in the new one, even if they had yet to be written to the upstream.
func TestOffsetsOfRecreatedTopicAreNotMirrored(t *testing.T) {
	for at := 200 * time.Millisecond; at < 6*time.Second; at += time.Second {
		for _, gone := range []time.Duration{0, 4 * time.Second} { // for so long there is no such topic
			withMirror(t, always, func(w *mirrored) {
				w.is(w.ask(commit("orders", 5), time.Second), "NONE")
				time.Sleep(40 * time.Second)
				w.is(w.ask(commit("orders", 50), time.Second), "NONE")
				for w.there.offset(t) != 50 {
					time.Sleep(50 * time.Millisecond)
				}
				w.is(w.ask(commit("orders", 99), time.Second), "NONE") // to be written in five seconds
				time.Sleep(at)
				orders := w.topics.(*onlyOrders)
				orders.gone.Store(true)
				time.Sleep(gone)
				orders.recreations.Store(1)
				orders.gone.Store(false)
				time.Sleep(time.Minute)
				w.upstreamHas(-1)
			})
		}
	}
}

// The upstream has an old offset, which would be taken for the newest.
func TestOffsetsRejectedUpstreamStayLocal(t *testing.T) {
	for how, goes := range map[string]func(f *fleet){
		"restart": func(f *fleet) { f.restart(func() {}) },
		"hand-over": func(f *fleet) {
			f.home("upstream", false)
			time.Sleep(20 * time.Second)
			f.is(f.home("upstream", true), "INVALID_REQUEST "+"the upstream does not accept all of the group's offsets: the sidecars may not read some of their topics there")
			f.is(fmt.Sprint(f.metrics.Value(tracing.GroupsDenied)), "0") // it is written on
			time.Sleep(2 * time.Minute)
			f.restart(func() {})
		},
	} {
		t.Run(how, func(t *testing.T) {
			withMirror(t, always, func(w *mirrored) {
				w.there.mustAsk(t, commit("orders", 3))
				w.there.refuses("g", kerr.TopicAuthorizationFailed.Code, isCommit)
				w.is(w.ask(fetch(), time.Second), "3")
				w.is(w.ask(commit("orders", 500), time.Second), "NONE")
				time.Sleep(2 * time.Minute)
				goes(&fleet{mirrored: w, kind: kinds[0]})
				w.is(w.ask(fetch(), time.Second), "500")
			})
		})
	}
}

func TestDeletedGroupWithRejectedOffsetsIsDeletedUpstream(t *testing.T) {
	for _, mayDelete := range []bool{true, false} {
		withMirror(t, always, func(w *mirrored) {
			w.there.mustAsk(t, commit("orders", 3))
			w.there.set(func() {
				w.there.rule = func(req kmsg.Request) int16 {
					switch {
					case api.GroupsOf(req) == nil || api.GroupsOf(req)[0] != "g":
					case isCommit(req):
						return kerr.TopicAuthorizationFailed.Code
					case isDelete(req) && !mayDelete:
						return kerr.GroupAuthorizationFailed.Code
					}
					return 0
				}
			})
			w.is(w.ask(fetch(), time.Second), "3")
			w.is(w.ask(commit("orders", 500), time.Second), "NONE")
			time.Sleep(2 * time.Minute)
			remove := kmsg.NewPtrDeleteGroupsRequest()
			remove.Groups = []string{"g"}
			w.ask(remove, time.Second)
			time.Sleep(10 * time.Minute)
			w.is(w.ask(fetch(), time.Second), "-1") // that of old does not come back
			if conflicts := w.metrics.Value(tracing.MirrorConflicts); mayDelete {
				w.upstreamHas(-1)
				w.is(fmt.Sprint(conflicts), "0")
			} else {
				w.is(fmt.Sprint(conflicts), "1")
			}
		})
	}
}

// A failed heartbeat or a lost answer is no reason to ask again and again for unchanged data.
func TestUpstreamIsLeftAloneAfterOutage(t *testing.T) {
	for how, is := range map[string]func(e *fakeUpstream, on bool){
		"nobody answers":   func(e *fakeUpstream, on bool) { e.down = on },
		"answers are lost": func(e *fakeUpstream, on bool) { e.lost = map[bool]string{true: "OffsetCommit"}[on] },
	} {
		t.Run(how, func(t *testing.T) {
			withMirror(t, always, func(w *mirrored) {
				w.commitAll("idle-", 100, 5)
				time.Sleep(5 * time.Minute)
				w.there.set(func() { is(w.there, true) })
				w.commitAll("idle-", 50, 6)
				time.Sleep(12 * time.Second)
				w.there.set(func() { is(w.there, false) })
				time.Sleep(5 * time.Minute)
				before := w.there.times("OffsetFetch")
				time.Sleep(10 * time.Minute)
				if n := w.there.times("OffsetFetch") - before; n > 0 || w.metrics.Value(tracing.MirrorLag) != 0 {
					t.Errorf("%d requests; the upstream is said to be %v behind", n, time.Duration(w.metrics.Value(tracing.MirrorLag)))
				}
			})
		})
	}
}

func TestGroupsWithoutACLDoNotDelayShutdown(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() {
			w.there.rule = func(req kmsg.Request) int16 {
				if groups := api.GroupsOf(req); len(groups) > 0 && strings.HasPrefix(groups[0], "denied-") && !isFetch(req) {
					return kerr.GroupAuthorizationFailed.Code
				}
				return 0
			}
		})
		w.commitAll("denied-", 1000, 5)
		w.is(w.ask(commit("orders", 3), time.Second), "NONE")
		time.Sleep(2 * time.Minute)
		w.is(w.ask(commit("orders", 4), time.Second), "NONE")
		began := time.Now()
		w.stop()
		<-w.ended
		w.upstreamHas(4)
		w.is(w.there.members(t), "")
		if trace, err := w.mirror.Marker(t.Context()); err != nil || trace.Active || time.Since(began) > 2*time.Second {
			t.Errorf("after %v: %+v, %v", time.Since(began), trace, err)
		}
	})
}

func TestClaimsAreCountedWhenACLIsRevoked(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		for range 3 {
			w.there.refuses("g", kerr.GroupAuthorizationFailed.Code, isFetch)
			w.topics.(*onlyOrders).recreations.Add(1) // compares the group
			time.Sleep(10 * time.Second)
			w.is(fmt.Sprint(w.metrics.Value(tracing.Claims)), "0")
			w.there.set(func() { w.there.rule = nil })
			time.Sleep(mirror.PrivateFor + time.Minute)
			w.is(w.ask(commit("orders", 5), time.Second), "NONE")
			time.Sleep(time.Minute)
			w.is(fmt.Sprint(w.metrics.Value(tracing.Claims)), "1")
		}
	})
}

// The group always has offsets to write.
func TestBusyGroupIsClaimed(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		commits := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
				w.is(w.ask(commit("orders", time.Now().Unix()), time.Second), "NONE")
			}
		}
		commits(10 * time.Second)
		w.is(w.there.members(t), w.mirror.Instance())
		leave, instance := kmsg.NewPtrLeaveGroupRequest(), w.mirror.Instance()
		leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{InstanceID: &instance}}
		w.there.mustAsk(t, leave) // as if it had been silent for too long
		w.is(w.there.members(t), "")
		commits(20 * time.Second)
		w.is(w.there.members(t), w.mirror.Instance())
		time.Sleep(5 * time.Second)
		w.is(fmt.Sprint(w.there.offset(t)), w.ask(fetch(), time.Second))
	})
}

// A client that connects then waits for a moment, once; the others do not even wait that long.
func TestHangingUpstreamBarelyAffectsClients(t *testing.T) {
	withMirror(t, mirror.Modes{Other: mirror.Off}, func(w *mirrored) {
		orders := w.topics.(*onlyOrders)
		w.topics = &cachedTopics{onlyOrders: orders, id: [16]byte{1}, at: time.Now()}
		w.is(w.ask(commit("orders", 1), time.Second), "NONE")
		w.topics.(*cachedTopics).hangs = true
		began := time.Now()
		for offset := int64(2); offset < 10; offset++ {
			w.is(w.ask(commit("orders", offset), 5*time.Second), "NONE")
			w.is(w.ask(fetch(), 5*time.Second), fmt.Sprint(offset))
		}
		if took := time.Since(began); took > 2*refreshTimeout {
			t.Errorf("it took %v", took)
		}
	})
}

// The data on a topic may be old when it is recreated: its first commits belong to the new one, and earlier ones do not.
func TestRecreatedTopicIsDetectedBeforeItsOffsets(t *testing.T) {
	withMirror(t, mirror.Modes{Other: mirror.Off}, func(w *mirrored) {
		orders := w.topics.(*onlyOrders)
		w.topics = &cachedTopics{onlyOrders: orders}
		fetched := fetch() // without a join, as consumers do that choose their partitions
		w.is(w.ask(fetched, time.Second), "-1")
		w.is(w.ask(commit("orders", 20), time.Second), "NONE")
		orders.recreations.Add(1)
		w.is(w.ask(fetched, time.Second), "-1")
		w.readState(func(s *group.State) {
			look, ok := s.Describe("g", w.topics)
			if look.Decode(); !ok || len(look.Offsets) > 0 {
				t.Errorf("what humans are shown is not what clients are: %v", look.Offsets)
			}
		})
		orders.recreations.Add(1)
		w.is(w.ask(commit("orders", 1), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.is(w.ask(fetched, time.Second), "1")

		goesOn := newSession(w.Coordinator, 200)
		for range 10 {
			goesOn.submit(commit("orders", 2)).is(t, "NONE")
			time.Sleep(5 * time.Second)
		}
		time.Sleep(5 * time.Second)
		orders.recreations.Add(1)
		goesOn.submit(commit("orders", 3)).is(t, "NONE")
		time.Sleep(time.Minute)
		w.is(w.ask(fetched, time.Second), "3")
	})
}

// After an outage no group waits for the long delay that its last attempts have led to.
func TestAllGroupsAreMirroredSoonAfterOutage(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.commitAll("many-", 200, 5)
		w.is(w.ask(commit("orders", 3), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.there.set(func() { w.there.down = true })
		again := newSession(w.Coordinator, 201)
		for i := range 200 {
			req := commit("orders", 6).(*kmsg.OffsetCommitRequest)
			req.Group = fmt.Sprint("many-", i)
			again.submit(req)
		}
		w.is(w.ask(commit("orders", 4), time.Second), "NONE")
		time.Sleep(17 * time.Minute)
		w.there.set(func() { w.there.down = false })
		back := time.Now()
		for behind := true; behind && time.Since(back) < 2*time.Minute; time.Sleep(100 * time.Millisecond) {
			behind = false
			for i := range 200 {
				req := kmsg.NewPtrOffsetFetchRequest()
				req.Group = fmt.Sprint("many-", i)
				behind = behind || w.there.mustAsk(t, req).(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0].Offset != 6
			}
		}
		if took := time.Since(back); took > mirror.RetrySlowest/2 {
			t.Errorf("it took %v", took)
		}
	})
}

// A group that commits all the time is written, and held, again after an outage.
func TestBusyGroupSurvivesOutage(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		offset, client := int64(0), newSession(w.Coordinator, 201)
		works := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(300 * time.Millisecond) {
				offset++
				client.submit(commit("orders", offset))
			}
		}
		works(time.Minute)
		w.there.set(func() { w.there.down = true })
		works(2 * time.Minute)
		w.there.set(func() { w.there.down = false })
		works(time.Minute)
		if behind := offset - w.there.offset(t); behind > 20 {
			t.Errorf("the upstream is %d commits behind", behind)
		}
		w.is(w.there.members(t), w.mirror.Instance())
	})
}
