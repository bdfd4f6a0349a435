package coordinator

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// A sidecar that becomes active again still has the rebalances that it ran earlier, but not those of other sidecars.
func TestEarlierRebalanceIsNotReportedAsTheLastOne(t *testing.T) {
	withMirror(t, ownership.Modes{}, func(w *mirrored) {
		expectLast := func(want time.Time, knowsCause bool) {
			t.Helper()
			if at := w.ReportAll().Groups[0].LastRebalance; !at.Equal(want) {
				t.Errorf("the last rebalance is listed as %v, want %v", at, want)
			}
			if summary := w.Report().Summary; strings.Contains(summary, "left") != knowsCause {
				t.Errorf("the summary is: %s", summary)
			}
		}
		w.SubmitAndWait(commit("orders", 7), time.Second)
		w.SubmitAndWait(consumerBeat("a", 0), time.Second)
		w.SubmitAndWait(consumerBeat("a", -1), time.Second)
		leftAt := time.Now()
		time.Sleep(time.Second)
		w.Failover()
		expectLast(leftAt, true)

		term := w.Term()
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term})
		elsewhere := replicate.Entry{Term: term + 1, Sequence: 1}
		w.ReplayLog(func(s *group.State) {
			s.Activate(time.Now(), elsewhere.Term)
			for _, epoch := range []int32{0, -1} {
				in := group.Input{Call: 1, Request: consumerBeat("b", epoch), Topics: w.Topics}
				for _, r := range s.Step(time.Now(), in).Records {
					elsewhere.Records = append(elsewhere.Records, replicate.Record(r))
				}
			}
		})
		w.Log.Applied(elsewhere)
		w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term + 2})
		expectLast(time.Now(), false)
	})
}
