package coordinator

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Groups of another kind at the upstream, and upstreams that answer with errors.

var importing = mirror.Modes{Other: mirror.ImportOffsets}

func joinOrders() *kmsg.JoinGroupRequest {
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = "g", "consumer", 1800000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}).AppendTo(nil)}}
	return join
}

// Kafka 3.8 and 3.9 list ConsumerGroupDescribe, and refuse it for each group while the new coordinator is off.
func TestPerGroupErrorMeansGroupDoesNotExist(t *testing.T) {
	for _, code := range []int16{kerr.UnsupportedVersion.Code, kerr.GroupIDNotFound.Code} {
		withMirror(t, always, func(w *mirrored) {
			w.there.set(func() { w.there.replies = func(kmsg.Request) (int16, bool) { return code, true } })
			w.is(w.ask(joinOrders(), time.Second), "NONE generation 1")
			time.Sleep(20 * time.Second)
			w.is(w.there.members(t), w.mirror.Instance())
		})
	}
}

func TestGroupTypeMismatchReportsActualType(t *testing.T) {
	for _, other := range []mirror.Occupants{{Type: mirror.ConsumerGroup, Members: nil}, {Type: mirror.ConsumerGroup, Members: []string{"a"}}, {Type: mirror.ShareGroup, Members: nil}, {Type: mirror.StreamsGroup, Members: []string{"a"}}} {
		withMirror(t, always, func(w *mirrored) {
			w.there.mustAsk(t, commit("orders", 7))
			w.there.set(func() { w.there.other = other })
			w.is(w.ask(fetch(), time.Second), "7")
			w.there.mustAsk(t, commit("orders", 8))
			w.is(w.ask(fetch(), time.Second), "8")
			time.Sleep(5 * time.Minute)
			if joined, left := w.there.times("JoinGroup g"), w.there.times("LeaveGroup g"); joined+left > 0 || w.state.Used("g") {
				t.Errorf("%v: joined %d times, left %d times, used here: %v", other, joined, left, w.state.Used("g"))
			}
		})
	}
}

// A group of the consumer protocol comes here only if its offsets are just imported: else it stays there (consumers_test.go).
func TestGroupOfAnotherTypeIsJoinedOnlyIfKafkaAllows(t *testing.T) {
	for _, c := range []struct {
		modes mirror.Modes
		other mirror.Occupants
		want  string
	}{
		{importing, mirror.Occupants{Type: mirror.ConsumerGroup, Members: nil}, "NONE generation 1"},
		{importing, mirror.Occupants{Type: mirror.ConsumerGroup, Members: []string{"a"}}, "INCONSISTENT_GROUP_PROTOCOL generation -1"},
		{always, mirror.Occupants{Type: mirror.ShareGroup, Members: nil}, "INCONSISTENT_GROUP_PROTOCOL generation -1"},
		{always, mirror.Occupants{Type: mirror.StreamsGroup, Members: nil}, "INCONSISTENT_GROUP_PROTOCOL generation -1"},
	} {
		withMirror(t, c.modes, func(w *mirrored) {
			w.there.mustAsk(t, commit("orders", 7))
			w.there.set(func() { w.there.other = c.other })
			for range 3 {
				w.is(w.ask(joinOrders(), time.Second), c.want)
				if c.want[0] == 'N' {
					break
				}
				w.there.set(func() { w.there.other.Members = append([]string{"another"}, w.there.other.Members...) })
			}
			w.is(w.ask(fetch(), time.Second), "7")
			time.Sleep(5 * time.Minute)
			if joined := w.there.times("JoinGroup g") > 0; joined != (c.want[0] == 'N') {
				t.Errorf("%v: joined there: %v", c.other, joined)
			}
			var report *Report
			w.readState(func(*group.State) { report = w.newReport("g") })
			if report.Explain(); c.want[0] != 'N' && !strings.Contains(report.Summary, string(c.other.Type)) {
				t.Errorf("%v: explained as %q", c.other, report.Summary)
			}
			if said := strings.Count(w.said.String(), "INCONSISTENT_GROUP_PROTOCOL"); c.want[0] != 'N' && said != 1 {
				t.Errorf("%v: the log says it %d times", c.other, said)
			}
		})
	}
}

// A group that is used here, and has become another one there while nobody held it, is left to its users there.
func TestGroupThatChangedTypeIsNotClaimed(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.refuses("g", kerr.CoordinatorNotAvailable.Code, func(req kmsg.Request) bool { _, join := req.(*kmsg.JoinGroupRequest); return join })
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.there.set(func() {
			w.there.rule, w.there.other = nil, mirror.Occupants{Type: mirror.StreamsGroup, Members: []string{"a"}}
		})
		joined := w.there.times("JoinGroup g")
		time.Sleep(10 * time.Minute)
		if again := w.there.times("JoinGroup g"); again != joined || !strings.Contains(w.said.String(), "streams group at the upstream") {
			t.Errorf("joined %d times; the log:\n%s", again-joined, w.said.String())
		}
	})
}

// Even if an upstream answers for ever with an error, for a group or a part of its offsets, the group is served in the end, and
// the log, the status and the report on the group name the error.
func TestGroupIsServedWhateverUpstreamResponds(t *testing.T) {
	for code := int16(-1); code < 200; code++ {
		if code == 0 {
			continue
		}
		for what, says := range map[string]func(e *fakeUpstream){
			"which group": func(e *fakeUpstream) { e.fail["DescribeGroups"] = code },
			"another kind": func(e *fakeUpstream) {
				e.replies = func(kmsg.Request) (int16, bool) { return code, code != kerr.TopicAuthorizationFailed.Code } // which says that it is one
			},
			"offsets": func(e *fakeUpstream) { e.fail["OffsetFetch"] = code },
		} {
			withMirror(t, always, func(w *mirrored) {
				w.there.set(func() { says(w.there) })
				began, got := time.Now(), ""
				for got != "NONE generation 1" && time.Since(began) < time.Hour {
					got = w.ask(joinOrders(), 6*time.Second)
					time.Sleep(100 * time.Millisecond)
				}
				took, limit := time.Since(began), mirror.Insists+2*w.config.CommitTimeout
				if mirror.IsMoving(kerr.ErrorForCode(code)) {
					limit = mirror.Loads + 2*w.config.CommitTimeout
				}
				if took > limit {
					t.Errorf("%s: error %d: served after %v with %s", what, code, took, got)
				}
				if said := w.said.String(); took > time.Second && !strings.Contains(said, errorName(code)) && !strings.Contains(said, fmt.Sprint(code)) {
					t.Errorf("%s: error %d is not in the log:\n%s", what, code, said)
				}
				if status := w.OffsetsUpstream(); what == "offsets" && code != kerr.GroupIDNotFound.Code && !mirror.LacksRight(kerr.ErrorForCode(code)) && !strings.Contains(status, "1 group kept here alone") {
					t.Errorf("%s: error %d: the status is %q", what, code, status)
				}
			})
		}
	}
}

// A Kafka with fewer brokers than replicas of its topic of offsets never has a coordinator.
func TestUpstreamWithoutGroupSupportDoesNotBlockGroups(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() { w.there.empty = true })
		began, got := time.Now(), ""
		for got != "NONE" && time.Since(began) < time.Hour {
			got = w.ask(commit("orders", 5), 6*time.Second)
		}
		if took := time.Since(began); took > mirror.Unfounded+w.config.CommitTimeout+time.Second {
			t.Errorf("served after %v", took)
		}
		w.there.set(func() { w.there.empty = false })
		time.Sleep(mirror.PrivateFor)
		w.is(w.ask(commit("orders", 6), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.upstreamHas(6)
	})
}

// If an upstream accepts the placeholder but no offsets, the log says so once.
func TestPermanentlyRejectedOffsetsAreLoggedOnce(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.refuses("g", kerr.InvalidRequest.Code, isCommit)
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Hour)
		if said := strings.Count(w.said.String(), "group=g"); said > 2 {
			t.Errorf("the log has %d lines on the group:\n%.2000s", said, w.said.String())
		}
	})
}

// The topic of committed offsets is hidden: groups' offsets are still found, and the mark is an offset of another topic.
func TestUpstreamThatHidesOffsetsTopicIsMirrored(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.mirror.Config.Peers = true
		w.there.set(func() {
			w.there.rule = func(req kmsg.Request) int16 {
				if c, ok := req.(*kmsg.OffsetCommitRequest); ok && c.Topics[0].Topic == group.OffsetsTopic {
					return kerr.UnknownTopicOrPartition.Code
				}
				return 0
			}
		})
		w.topics.(*onlyOrders).late = map[string]bool{"a": true, "b": true, "c": true}
		w.there.mustAsk(t, commit("orders", 7))
		w.is(w.ask(fetch(), time.Second), "7")
		w.is(w.ask(commit("orders", 8), time.Second), "NONE")
		for _, name := range []string{"a", "b", "c"} {
			c := commit(name, 8).(*kmsg.OffsetCommitRequest)
			c.Group = name
			w.is(w.ask(c, time.Second), "NONE")
		}
		for range 12 {
			time.Sleep(2 * mirror.MarkEvery)
			w.failsOver()
		}
		w.upstreamHas(8)
		if marks, err := w.there.offsets(t.Context(), w.mirror.OwnGroup()); err != nil || len(marks) != 1 { // else an old one might count
			t.Errorf("the marks are %v (%v)", marks, err)
		}
		if last, err := w.mirror.Marker(t.Context()); err != nil || !last.Active || last.ClusterID != w.mirror.Config.ClusterID() {
			t.Errorf("the upstream knows of %v (%v)", last, err)
		}
	})
}

func TestLargeMetadataIsWrittenInPieces(t *testing.T) {
	for _, limit := range []int{8_100, 4_100, 3_000} {
		withMirror(t, always, func(w *mirrored) {
			w.there.set(func() { w.there.batch = limit })
			text := strings.Repeat("x", 4000)
			for p := range int32(3) {
				c := commit("orders", 5).(*kmsg.OffsetCommitRequest)
				c.Topics[0].Partitions[0].Partition, c.Topics[0].Partitions[0].Metadata = p, &text
				w.is(w.ask(c, time.Second), "NONE")
			}
			time.Sleep(time.Minute)
			w.is(w.ask(fetch(), time.Second), "5")
			w.upstreamHas(5)
		})
	}
}

// If a transaction was about to commit when the group was taken over, its offset is neither lost nor in the way of new members.
func TestTransactionThatEndsLaterIsImported(t *testing.T) {
	stable := func() kmsg.Request {
		f := fetch().(*kmsg.OffsetFetchRequest)
		f.RequireStable = true
		return f
	}
	for _, before := range []int64{-1, 7} { // the offset that counts until then
		for _, commits := range []bool{true, false} {
			withMirror(t, always, func(w *mirrored) {
				if before >= 0 {
					w.there.mustAsk(t, commit("orders", before))
				}
				w.there.set(func() { w.there.pending = map[int32]bool{0: true} })
				w.is(w.ask(joinOrders(), time.Second), "NONE generation 1")
				for range 20 {
					w.is(w.stably(), "UNSTABLE_OFFSET_COMMIT")
					w.is(w.ask(fetch(), time.Second), fmt.Sprint(before))
				}
				want := before
				if n := w.there.times("OffsetCommit g"); n > 1 {
					t.Errorf("it was written to %d times, which undoes a transaction", n-1)
				}
				w.there.set(func() {
					w.there.pending = nil
					if commits {
						want = 20
						// The offset was committed by a producer, not by a member.
						w.there.keep(w.there.state.TakeOver(time.Now(), "g", "", []group.ImportedOffset{{Topic: "orders", Offset: 20, LeaderEpoch: -1}}))
					}
				})
				time.Sleep(mirror.UnstableAgain)
				w.ask(stable(), time.Second)
				time.Sleep(mirror.UnstableAgain)
				w.is(w.ask(stable(), time.Second), fmt.Sprint(want))
				w.is(w.ask(fetch(), time.Second), fmt.Sprint(want))
				time.Sleep(10 * time.Minute)
				w.failsOver()
				w.is(w.ask(stable(), time.Second), fmt.Sprint(want))
				w.upstreamHas(want)
			})
		}
	}
}

// It was used here before, and given back.
func TestGroupRecreatedAsAnotherTypeIsOwnedByUpstream(t *testing.T) {
	for _, other := range []mirror.Occupants{{Type: mirror.ConsumerGroup, Members: nil}, {Type: mirror.ConsumerGroup, Members: []string{"a"}}, {Type: mirror.ShareGroup, Members: nil}} {
		withMirror(t, always, func(w *mirrored) {
			w.is(w.ask(commit("orders", 5), time.Second), "NONE")
			time.Sleep(time.Minute)
			w.restart(func() {
				w.there.mustAsk(t, commit("orders", 8))
				w.there.set(func() { w.there.other = other })
			})
			joined := w.there.times("JoinGroup g")
			for range 3 {
				time.Sleep(time.Minute)
				w.is(w.ask(fetch(), time.Second), "8")
			}
			if again := w.there.times("JoinGroup g"); again != joined {
				t.Errorf("%v: joined %d times", other, again-joined)
			}
		})
	}
}

// After a failover it is asked again for the outcome of transactions.
func TestLocalGroupIsServedWhateverItsUpstreamType(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 7))
		w.there.refuses("g", kerr.CoordinatorNotAvailable.Code, func(req kmsg.Request) bool { _, join := req.(*kmsg.JoinGroupRequest); return join })
		w.is(w.ask(joinOrders(), time.Second), "NONE generation 1")
		w.there.set(func() {
			w.there.rule, w.there.other = nil, mirror.Occupants{Type: mirror.ConsumerGroup, Members: []string{"a"}}
		})
		w.failsOver()
		w.is(w.ask(fetch(), time.Second), "7")
	})
}

func TestPersistentErrorIsLoggedOnce(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() { w.there.fail["OffsetFetch"] = kerr.UnknownServerError.Code })
		for range 100 {
			w.ask(commit("orders", 5), 6*time.Second)
			time.Sleep(mirror.InsistGap)
		}
		if said := strings.Count(w.said.String(), `answers with an error when it is asked for the group: its`); said > 2 { // of the marker, too
			t.Errorf("the log says it %d times", said)
		}
	})
}

func TestReportNamesWhatIsMissing(t *testing.T) {
	for want, says := range map[string]func(e *fakeUpstream){
		"UNKNOWN_SERVER_ERROR":               func(e *fakeUpstream) { e.fail["OffsetFetch"] = kerr.UnknownServerError.Code },
		"(READ)":                             func(e *fakeUpstream) { e.fail["OffsetFetch"] = kerr.GroupAuthorizationFailed.Code },
		"is a share group":                   func(e *fakeUpstream) { e.other = mirror.Occupants{Type: mirror.ShareGroup, Members: nil} },
		"stop the consumers that connect to": func(e *fakeUpstream) { e.other = mirror.Occupants{Type: mirror.ConsumerGroup, Members: []string{"a"}} },
	} {
		modes := always
		if strings.HasPrefix(want, "stop") { // a mirrored one stays at home there
			modes = importing
		}
		withMirror(t, modes, func(w *mirrored) {
			w.there.set(func() { says(w.there) })
			for range 4 {
				w.ask(joinOrders(), 6*time.Second)
			}
			var r *Report
			w.readState(func(*group.State) { r = w.newReport("g") })
			if r.Explain(); len(r.Advice) != 1 || !strings.Contains(r.Advice[0], want) {
				t.Errorf("the advice is %q, want one with %s", r.Advice, want)
			}
		})
	}
}
