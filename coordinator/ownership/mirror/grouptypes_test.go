package mirror_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests with upstream groups of other types, and with upstreams that respond with errors.

// Kafka 3.8 and 3.9 list ConsumerGroupDescribe, and refuse it for each group while the new coordinator is off.
func TestPerGroupErrorMeansGroupDoesNotExist(t *testing.T) {
	for _, code := range []int16{kerr.UnsupportedVersion.Code, kerr.GroupIDNotFound.Code} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.WithLock(func() { w.Upstream.DescribeError = func(kmsg.Request) (int16, bool) { return code, true } })
			w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
			time.Sleep(20 * time.Second)
			w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())
		})
	}
}

func TestGroupTypeMismatchReportsActualType(t *testing.T) {
	for _, other := range []ownership.UpstreamGroup{{Type: api.ConsumerGroup, Members: nil}, {Type: api.ConsumerGroup, Members: []string{"a"}}, {Type: api.ShareGroup, Members: nil}, {Type: api.StreamsGroup, Members: []string{"a"}}} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.MustRequest(t, commit("orders", 7))
			w.Upstream.WithLock(func() { w.Upstream.OtherType = other })
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
			w.Upstream.MustRequest(t, commit("orders", 8))
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "8")
			time.Sleep(5 * time.Minute)
			var used bool
			w.ReplayLog(func(s *group.State) { used = s.Info("g").Exists || s.Lookup(group.ImportRecord, "g") != nil })
			if joined, left := w.Upstream.Count("JoinGroup g"), w.Upstream.Count("LeaveGroup g"); joined+left > 0 || used {
				t.Errorf("%v: joined %d times, left %d times, used here: %v", other, joined, left, used)
			}
		})
	}
}

// A KIP-848 group is served by the sidecars only in import mode. Otherwise it stays upstream (see router's tests).
func TestGroupOfAnotherTypeIsJoinedOnlyIfKafkaAllows(t *testing.T) {
	for _, c := range []struct {
		modes ownership.Modes
		other ownership.UpstreamGroup
		want  string
	}{
		{coordinatortest.Importing, ownership.UpstreamGroup{Type: api.ConsumerGroup, Members: nil}, "NONE generation 1"},
		{coordinatortest.Importing, ownership.UpstreamGroup{Type: api.ConsumerGroup, Members: []string{"a"}}, "INCONSISTENT_GROUP_PROTOCOL generation -1"},
		{coordinatortest.Importing, ownership.UpstreamGroup{Type: api.StreamsGroup, Members: nil}, "INCONSISTENT_GROUP_PROTOCOL generation -1"},
		{coordinatortest.Mirroring, ownership.UpstreamGroup{Type: api.ShareGroup, Members: nil}, "INCONSISTENT_GROUP_PROTOCOL generation -1"},
		{coordinatortest.Mirroring, ownership.UpstreamGroup{Type: api.StreamsGroup, Members: []string{"a"}}, "INCONSISTENT_GROUP_PROTOCOL generation -1"},
	} {
		withSidecar(t, c.modes, func(w *sidecar) {
			w.Upstream.MustRequest(t, commit("orders", 7))
			w.Upstream.WithLock(func() { w.Upstream.OtherType = c.other })
			for range 3 {
				w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), c.want)
				if c.want[0] == 'N' {
					break
				}
				w.Upstream.WithLock(func() { w.Upstream.OtherType.Members = append([]string{"another"}, w.Upstream.OtherType.Members...) })
			}
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
			time.Sleep(5 * time.Minute)
			if joined := w.Upstream.Count("JoinGroup g") > 0; joined != (c.want[0] == 'N') {
				t.Errorf("%v: joined there: %v", c.other, joined)
			}
			if r := w.Report(); c.want[0] != 'N' && !strings.Contains(r.Summary, string(c.other.Type)) {
				t.Errorf("%v: explained as %q", c.other, r.Summary)
			}
			if logged := strings.Count(w.LogOutput.String(), "INCONSISTENT_GROUP_PROTOCOL"); c.want[0] != 'N' && logged != 1 {
				t.Errorf("%v: the log says it %d times", c.other, logged)
			}
		})
	}
}

// A local group that changed its upstream type while unclaimed is left to its upstream members.
func TestGroupThatChangedTypeIsNotClaimed(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.Upstream.Reject("g", kerr.CoordinatorNotAvailable.Code, func(req kmsg.Request) bool { _, join := req.(*kmsg.JoinGroupRequest); return join })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Upstream.WithLock(func() {
			w.Upstream.ErrorFor, w.Upstream.OtherType = nil, ownership.UpstreamGroup{Type: api.StreamsGroup, Members: []string{"a"}}
		})
		joined := w.Upstream.Count("JoinGroup g")
		time.Sleep(10 * time.Minute)
		if again := w.Upstream.Count("JoinGroup g"); again != joined || !strings.Contains(w.LogOutput.String(), "streams group in the upstream cluster") {
			t.Errorf("joined %d times; the log:\n%s", again-joined, w.LogOutput.String())
		}
	})
}

// Whatever error the upstream cluster keeps returning, a group never starts without its offsets. The log and the status
// name the error. The group starts as soon as its offsets can be read.
func TestGroupKeepsItsOffsetsWhateverUpstreamResponds(t *testing.T) {
	selected := tier.Sampler(50, 7)
	for code := int16(-1); code < 200; code++ {
		// GROUP_ID_NOT_FOUND is how some clusters say that there are no offsets.
		if code == 0 || code == kerr.GroupIDNotFound.Code || api.IsDenied(kerr.ErrorForCode(code)) {
			continue
		}
		if !selected() {
			continue
		}
		for what, says := range map[string]func(e *coordinatortest.Upstream){
			"which group": func(e *coordinatortest.Upstream) { e.ErrorCodes["DescribeGroups"] = code },
			"another kind": func(e *coordinatortest.Upstream) {
				e.DescribeError = func(kmsg.Request) (int16, bool) { return code, code != kerr.TopicAuthorizationFailed.Code } // that error confirms the group type
			},
			"offsets": func(e *coordinatortest.Upstream) { e.ErrorCodes["OffsetFetch"] = code },
		} {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				want := "-1"
				if what != "another kind" { // other types are looked for only if there is no classic group
					w.Upstream.MustRequest(t, commit("orders", 40))
					want = "40"
				}
				w.Upstream.WithLock(func() { says(w.Upstream) })
				limit, moving := 2*ownership.RejectionTimeout, api.IsCoordinatorMoving(kerr.ErrorForCode(code))
				if moving {
					limit += ownership.LoadTimeout
				}
				began, got := time.Now(), "NOT_COORDINATOR generation -1" // every client library retries this one
				for got == "NOT_COORDINATOR generation -1" && time.Since(began) < limit {
					got = w.SubmitAndWait(joinOrders(), 6*time.Second)
				}
				if logged := w.LogOutput.String(); time.Since(began) > time.Second && !strings.Contains(logged, errorName(code)) && !strings.Contains(logged, fmt.Sprint(code)) {
					t.Errorf("%s: error %d is not in the log:\n%s", what, code, logged)
				}
				// Two codes are answers to the question whether the group is of another type.
				if what != "another kind" || code != kerr.UnsupportedVersion.Code && code != kerr.TopicAuthorizationFailed.Code {
					if status := w.OffsetsUpstream(); !strings.Contains(status, "1 group waiting") {
						t.Errorf("%s: error %d: the join got %s, and the status is %q", what, code, got, status)
					}
					w.Upstream.WithLock(func() { clear(w.Upstream.ErrorCodes); w.Upstream.DescribeError = nil })
					got = w.SubmitAndWait(joinOrders(), 6*time.Second)
				}
				if offset := w.SubmitAndWait(fetch(), 6*time.Second); got != "NONE generation 1" || offset != want {
					t.Errorf("%s: error %d: the join got %s, and the fetch %s", what, code, got, offset)
				}
			})
		}
	}
}

// A cluster that hides __consumer_offsets has offsets all the same, however long its coordinator is away.
func TestHiddenOffsetsTopicIsNotTakenForNoOffsets(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.CoordinatorLoadInProgress, kerr.CoordinatorNotAvailable} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.MustRequest(t, commit("orders", 40))
			w.Upstream.WithLock(func() { w.Upstream.HidesOffsetsTopic, w.Upstream.ErrorCodes["DescribeGroups"] = true, code.Code })
			for began := time.Now(); time.Since(began) < 2*ownership.LoadTimeout; {
				if got := w.SubmitAndWait(commit("orders", 110), 6*time.Second); got != "COORDINATOR_NOT_AVAILABLE" {
					t.Fatalf("%s: a commit got %s after %v", code.Message, got, time.Since(began))
				}
			}
			w.Upstream.WithLock(func() { clear(w.Upstream.ErrorCodes) })
			w.ExpectEqual(w.SubmitAndWait(fetch(), 6*time.Second), "40")
		})
	}
}

// A cluster with fewer brokers than the replication factor of its offsets topic has no coordinator. The sidecars would
// hold the only copy of a commit, so the group waits, as it does on Kafka.
func TestGroupWaitsUntilUpstreamCanCreateItsOffsetsTopic(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.NoOffsetsTopic = true })
		for began := time.Now(); time.Since(began) < 2*time.Minute; {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
		}
		if logged := w.LogOutput.String(); strings.Count(logged, "offsets.topic.replication.factor") != 1 {
			t.Errorf("the log does not name the cause once:\n%s", logged)
		}

		w.Upstream.WithLock(func() { w.Upstream.NoOffsetsTopic = false })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(6)
	})
}

// If the upstream accepts the placeholder member but no offsets, that is logged once.
func TestPermanentlyRejectedOffsetsAreLoggedOnce(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.Reject("g", kerr.InvalidRequest.Code, coordinatortest.IsCommit)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
		time.Sleep(10 * time.Hour)
		if logged := strings.Count(w.LogOutput.String(), "group=g"); logged > 2 {
			t.Errorf("the log has %d lines on the group:\n%.2000s", logged, w.LogOutput.String())
		}
	})
}

// If __consumer_offsets is hidden, offsets are still imported, and the marker is committed for another topic.
func TestUpstreamThatHidesOffsetsTopicIsMirrored(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, func(c *mirror.Config) { c.Peers = true }, func(w *sidecar) {
		w.Upstream.WithLock(func() {
			w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
				if c, ok := req.(*kmsg.OffsetCommitRequest); ok && c.Topics[0].Topic == group.OffsetsTopic {
					return kerr.UnknownTopicOrPartition.Code
				}
				return 0
			}
		})
		w.Topics.ExtraTopics = map[string]bool{"a": true, "b": true, "c": true}
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 8), time.Second), "NONE")
		for _, name := range []string{"a", "b", "c"} {
			c := commit(name, 8).(*kmsg.OffsetCommitRequest)
			c.Group = name
			w.ExpectEqual(w.SubmitAndWait(c, time.Second), "NONE")
		}
		for range 12 {
			time.Sleep(2 * mirror.MarkEvery)
			w.Failover()
		}
		w.ExpectUpstreamOffset(8)
		if marks, err := w.Upstream.Offsets(t.Context(), w.Mirror.OwnGroup()); err != nil || len(marks) != 1 { // otherwise an old one might be used
			t.Errorf("the marks are %v (%v)", marks, err)
		}
		if last, err := w.Mirror.Marker(t.Context()); err != nil || !last.Active || last.ClusterID != w.Mirror.Config.ClusterID() {
			t.Errorf("the upstream knows of %v (%v)", last, err)
		}
	})
}

func TestLargeMetadataIsWrittenInPieces(t *testing.T) {
	for _, limit := range []int{8_100, 4_100, 3_000} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.WithLock(func() { w.Upstream.MaxMetadata = limit })
			text := strings.Repeat("x", 4000)
			for p := range int32(3) {
				c := commit("orders", 5).(*kmsg.OffsetCommitRequest)
				c.Topics[0].Partitions[0].Partition, c.Topics[0].Partitions[0].Metadata = p, &text
				w.ExpectEqual(w.SubmitAndWait(c, time.Second), "NONE")
			}
			time.Sleep(time.Minute)
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")
			w.ExpectUpstreamOffset(5)
		})
	}
}

// An offset that is pending in a transaction during the import is not lost, and does not block new members.
func TestTransactionThatEndsLaterIsImported(t *testing.T) {
	stable := func() kmsg.Request {
		f := fetch().(*kmsg.OffsetFetchRequest)
		f.RequireStable = true
		return f
	}
	for _, before := range []int64{-1, 7} { // the offset before the transaction ends
		for _, commits := range []bool{true, false} {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				if before >= 0 {
					w.Upstream.MustRequest(t, commit("orders", before))
				}
				w.Upstream.WithLock(func() { w.Upstream.Pending = map[int32]bool{0: true} })
				w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
				for range 20 {
					w.ExpectEqual(w.FetchStable(), "UNSTABLE_OFFSET_COMMIT")
					w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), fmt.Sprint(before))
				}
				want := before
				if n := w.Upstream.Count("OffsetCommit g"); n > 1 {
					t.Errorf("it was written to %d times, which undoes a transaction", n-1)
				}
				w.Upstream.WithLock(func() {
					w.Upstream.Pending = nil
					if commits {
						want = 20
						// The offset was committed by a producer, not by a member.
						w.Upstream.SetOffset(0, 20)
					}
				})
				time.Sleep(ownership.PendingRecheck)
				w.SubmitAndWait(stable(), time.Second)
				time.Sleep(ownership.PendingRecheck)
				w.ExpectEqual(w.SubmitAndWait(stable(), time.Second), fmt.Sprint(want))
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), fmt.Sprint(want))
				time.Sleep(10 * time.Minute)
				w.Failover()
				w.ExpectEqual(w.SubmitAndWait(stable(), time.Second), fmt.Sprint(want))
				w.ExpectUpstreamOffset(want)
			})
		}
	}
}

// The group was served by the sidecars earlier, and then released.
func TestGroupRecreatedAsAnotherTypeIsOwnedByUpstream(t *testing.T) {
	for _, other := range []ownership.UpstreamGroup{{Type: api.ConsumerGroup, Members: nil}, {Type: api.ConsumerGroup, Members: []string{"a"}}, {Type: api.ShareGroup, Members: nil}} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(time.Minute)
			w.Restart(func() {
				w.Upstream.MustRequest(t, commit("orders", 8))
				w.Upstream.WithLock(func() { w.Upstream.OtherType = other })
			})
			joined := w.Upstream.Count("JoinGroup g")
			for range 3 {
				time.Sleep(time.Minute)
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "8")
			}
			if again := w.Upstream.Count("JoinGroup g"); again != joined {
				t.Errorf("%v: joined %d times", other, again-joined)
			}
		})
	}
}

// After a failover, the upstream is asked again for the outcome of transactions.
func TestLocalGroupIsServedWhateverItsUpstreamType(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.Upstream.Reject("g", kerr.CoordinatorNotAvailable.Code, func(req kmsg.Request) bool { _, join := req.(*kmsg.JoinGroupRequest); return join })
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
		w.Upstream.WithLock(func() {
			w.Upstream.ErrorFor, w.Upstream.OtherType = nil, ownership.UpstreamGroup{Type: api.ConsumerGroup, Members: []string{"a"}}
		})
		w.Failover()
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
	})
}

func TestPersistentErrorIsLoggedOnce(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["OffsetFetch"] = kerr.UnknownServerError.Code })
		for range 100 {
			w.SubmitAndWait(commit("orders", 5), 6*time.Second)
			time.Sleep(ownership.ErrorGap)
		}
		if logged := strings.Count(w.LogOutput.String(), `cannot import the group's offsets`); logged > 2 { // includes the marker group
			t.Errorf("the log says it %d times", logged)
		}
	})
}

func TestReportNamesWhatIsMissing(t *testing.T) {
	for want, says := range map[string]func(e *coordinatortest.Upstream){
		"UNKNOWN_SERVER_ERROR": func(e *coordinatortest.Upstream) { e.ErrorCodes["OffsetFetch"] = kerr.UnknownServerError.Code },
		"Read ACL":             func(e *coordinatortest.Upstream) { e.ErrorCodes["OffsetFetch"] = kerr.GroupAuthorizationFailed.Code },
		"is a share group": func(e *coordinatortest.Upstream) {
			e.OtherType = ownership.UpstreamGroup{Type: api.ShareGroup, Members: nil}
		},
		"stop the consumers that connect to": func(e *coordinatortest.Upstream) {
			e.OtherType = ownership.UpstreamGroup{Type: api.ConsumerGroup, Members: []string{"a"}}
		},
	} {
		modes := coordinatortest.Mirroring
		if strings.HasPrefix(want, "stop") { // a mirrored group remains owned by the upstream cluster
			modes = coordinatortest.Importing
		}
		withSidecar(t, modes, func(w *sidecar) {
			w.Upstream.WithLock(func() { says(w.Upstream) })
			for range 4 {
				w.SubmitAndWait(joinOrders(), 6*time.Second)
			}
			if r := w.Report(); len(r.Advice) != 1 || !strings.Contains(r.Advice[0], want) {
				t.Errorf("the advice is %q, want one with %s", r.Advice, want)
			}
		})
	}
}
