package router_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	pausesGroup = "__offset_sidecar.shop.pauses:g"
	ownTopic    = "__offset_sidecar.shop"
	wholeGroup  = `{"pauses":[{"topic":"","partition":-1}]}`
)

// withoutErrors lets the test's own requests pass, until its result is called.
func withoutErrors(w *sidecar) (restore func()) {
	var errorFor func(kmsg.Request) int16
	w.Upstream.WithLock(func() { errorFor, w.Upstream.ErrorFor = w.Upstream.ErrorFor, nil })
	return func() { w.Upstream.WithLock(func() { w.Upstream.ErrorFor = errorFor }) }
}

// upstreamPauses returns the copy of group g's pauses.
func upstreamPauses(w *sidecar) string {
	defer withoutErrors(w)()
	saved, err := lookup.FetchPauses(w.T.Context(), w.Upstream, "shop", "g")
	if err != nil {
		w.T.Fatal(err)
	}
	return string(saved.Pauses)
}

func expectCopy(w *sidecar, after time.Duration, want bool) {
	w.T.Helper()
	time.Sleep(after)
	if got := upstreamPauses(w); (got != "") != want {
		w.T.Errorf("the upstream copy is %q", got)
	}
}

func expectPaused(w *sidecar, want bool) {
	w.T.Helper()
	if control := w.Report().Control; (control != nil && len(control.Pauses) > 0) != want {
		w.T.Errorf("the group has the control %+v, want a pause: %v", control, want)
	}
}

// savePauses writes the copy, as an earlier cluster would have.
func savePauses(w *sidecar, pauses string) {
	req := commit(ownTopic, 0).(*kmsg.OffsetCommitRequest)
	req.Group = pausesGroup
	req.Topics[0].Partitions[0].Metadata = new(fmt.Sprintf(`{"saved_at":%q,"control":%s}`, time.Now().Format(time.RFC3339Nano), pauses))
	w.Upstream.MustRequest(w.T, req)
}

// writeRow stores pauses as 0.9.0 does.
func writeRow(w *sidecar, pauses string) {
	req := commit(group.OffsetsTopic, -1).(*kmsg.OffsetCommitRequest)
	req.Topics[0].Partitions[0].Metadata = &pauses
	w.Upstream.MustRequest(w.T, req)
}

// upstreamRows returns the topic of each of a group's upstream offsets, with "+" if it has metadata.
func upstreamRows(w *sidecar, id string) string {
	defer withoutErrors(w)()
	offsets, err := w.Upstream.Offsets(w.T.Context(), id)
	if err != nil {
		w.T.Fatal(err)
	}

	var rows []string
	for _, o := range offsets {
		rows = append(rows, o.Topic+strings.Repeat("+", min(len(o.Metadata), 1)))
	}
	slices.Sort(rows)
	return strings.Join(rows, " ")
}

// The group has been released when it is paused, and its coordinator changes before it is resumed.
func TestPausesAreCopiedUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(3 * time.Hour)
		w.ExpectEqual(upstreamRows(w, pausesGroup), "")

		expectCommand(w, group.PauseAction, "NONE", `"pending":true`)
		expectCopy(w, 5*time.Second, true)
		w.ExpectEqual(upstreamRows(w, "g"), "orders")
		w.ExpectEqual(upstreamRows(w, pausesGroup), ownTopic+"+")

		w.Failover()
		expectCommand(w, group.ResumeAction, "NONE", "")
		expectCopy(w, 5*time.Second, false)
		w.ExpectUpstreamOffset(5)
	})
}

func TestResumeIsCopiedAfterAFailover(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		expectCommand(w, group.PauseAction, "NONE", "")
		expectCopy(w, 5*time.Second, true)

		w.Upstream.Reject(pausesGroup, kerr.CoordinatorNotAvailable.Code, func(kmsg.Request) bool { return true })
		expectCommand(w, group.ResumeAction, "NONE", `"pending":true`)
		w.Failover()
		expectCommand(w, group.ResumeAction, "NONE", `"pending":true`)

		// That group's coordinator does not hold up the offsets.
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 2), time.Second), "NONE")
		expectCopy(w, 0, true)

		w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
		expectCopy(w, time.Minute, false)
	})
}

func TestRejectedCopyOfPausesIsReportedAndRetried(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		grantedAt := time.Now().Add(90 * time.Second)
		w.Upstream.Reject(pausesGroup, kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool {
			return time.Now().Before(grantedAt)
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)

		expectCommand(w, group.PauseAction, "NONE", "")
		expectCopy(w, time.Second, false)
		expectCommand(w, group.SeekAction, "NONE", "lack the Read ACL on the group "+pausesGroup)
		expectCopy(w, 10*time.Second, false)
		w.ExpectUpstreamOffset(2)
		expectCopy(w, time.Minute, true)
	})
}

func TestPausesNameTheApplicationsTopicIfTheSidecarsHaveNone(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.Reject(pausesGroup, kerr.TopicAuthorizationFailed.Code, func(req kmsg.Request) bool {
			c, isCommit := req.(*kmsg.OffsetCommitRequest)
			return isCommit && c.Topics[0].Topic == ownTopic
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		expectCommand(w, group.PauseAction, "NONE", "")
		expectCopy(w, 5*time.Second, true)
		w.ExpectEqual(upstreamRows(w, pausesGroup), "orders+")
	})
}

// The group was paused before its first commit, so it has nothing else to import.
func TestPausesAreImportedWithNewGroup(t *testing.T) {
	for copied, want := range map[string]bool{
		wholeGroup: true,
		`{"pauses":[{"topic":"","partition":-1,"until":"1999-01-01T00:00:00Z"}]}`: false,
		`not JSON`: false,
	} {
		for _, store := range []func(*sidecar, string){savePauses, writeRow} {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				store(w, copied)
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
				w.Failover()
				expectPaused(w, want)
				expectCopy(w, time.Minute, want)
				w.ExpectEqual(upstreamRows(w, "g"), "orders")
			})
		}
	}
}

func TestNewGroupWaitsUntilItsPausesCanBeRead(t *testing.T) {
	for _, failure := range []*kerr.Error{kerr.CoordinatorLoadInProgress, kerr.UnknownServerError} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			savePauses(w, wholeGroup)
			w.Upstream.Reject(pausesGroup, failure.Code, func(kmsg.Request) bool { return true })
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")

			w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			expectPaused(w, true)
		})
	}
}

func TestHungCoordinatorOfThePausesDoesNotHoldUpAKnownGroup(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 100), time.Second), "NONE")
		w.Upstream.WithLock(func() {
			w.Upstream.Hangs = func(req kmsg.Request) bool { return slices.Contains(api.GroupsOf(req), pausesGroup) }
		})
		w.StartFailover()
		for offset := int64(99); offset > 50; offset-- {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), 2*time.Second), "NONE")
			time.Sleep(time.Second)
		}
	})
}

func TestResumeIsNotConfirmedWhileTheRowHasThePause(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		writeRow(w, `{"pauses":[{"topic":"orders","partition":0}]}`)
		w.Upstream.Reject(pausesGroup, kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return true })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)

		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["OffsetCommit"] = kerr.RequestTimedOut.Code })
		expectCommand(w, group.ResumeAction, "NONE", "")
		time.Sleep(time.Second)
		expectCommand(w, group.ResumeAction, "NONE", `"pending":true`)

		w.Upstream.WithLock(func() { clear(w.Upstream.ErrorCodes) })
		time.Sleep(10 * time.Second)
		w.ExpectEqual(upstreamRows(w, "g"), "orders")
	})
}

// The row stays if its pause cannot be saved, and is emptied if it cannot be deleted.
func TestRowOfAnEarlierVersionIsRemovedAsFarAsACLsAllow(t *testing.T) {
	for name, c := range map[string]struct {
		isDenied func(kmsg.Request) bool
		want     string
	}{
		"no Delete":    {func(req kmsg.Request) bool { return req.Key() == kmsg.OffsetDelete.Int16() }, group.OffsetsTopic + " orders"},
		"no own group": {func(req kmsg.Request) bool { return slices.Contains(api.GroupsOf(req), pausesGroup) }, group.OffsetsTopic + "+ orders"},
	} {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				writeRow(w, `{"pauses":[{"topic":"orders","partition":0}]}`)
				w.Upstream.WithLock(func() {
					w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
						if c.isDenied(req) {
							return kerr.GroupAuthorizationFailed.Code
						}
						return 0
					}
				})
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
				time.Sleep(time.Minute)
				expectPaused(w, true)
				w.ExpectEqual(upstreamRows(w, "g"), c.want)

				expectCommand(w, group.ResumeAction, "NONE", "")
				time.Sleep(time.Minute)
				expectCommand(w, group.ResumeAction, "NONE", `"pause_copy":{}`)
				if rows := upstreamRows(w, "g"); strings.Contains(rows, "+") {
					t.Errorf("the resumed group has the rows %s", rows)
				}
			})
		})
	}
}

// The sidecars may describe __consumer_offsets, but no longer read it, so the row stays. Or they were rolled back.
func TestRowCountsOnlyIfItsPauseIsNewerThanTheCopy(t *testing.T) {
	for age, want := range map[time.Duration]bool{time.Minute: false, -time.Minute: true} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			savePauses(w, "{}")
			writeRow(w, fmt.Sprintf(`{"pauses":[{"topic":"","partition":-1,"since":%q}]}`, time.Now().Add(-age).Format(time.RFC3339)))
			time.Sleep(2 * time.Minute)
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			expectPaused(w, want)
		})
	}
}
