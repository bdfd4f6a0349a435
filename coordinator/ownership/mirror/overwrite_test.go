package mirror_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group at 40 runs without its ACLs. After the grant its lower commit replaces Kafka's offset, and explain says how to
// get that back. It never suggests --execute, because the command may skip records.
func TestOverwrittenUpstreamOffsetCanBeRestored(t *testing.T) {
	const local = 7
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 40))
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return true })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", local), time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
		time.Sleep(ownership.DeniedFor + time.Minute)
		w.ExpectUpstreamOffset(local)
		w.Failover()

		r := w.Report()
		undo := regexp.MustCompile(`'offset-sidecar groups undo --to (\S+) g'`).FindStringSubmatch(strings.Join(r.Advice, "\n"))
		if undo == nil || !strings.Contains(r.Summary, "orders-0 from 40 to") {
			t.Fatalf("explained as %q, with the advice %q", r.Summary, r.Advice)
		}
		history, err := lag.ReadCommitHistory(w.Log, "g")
		history.AddEvents(r.Events)
		then, _ := time.Parse(time.RFC3339, undo[1])
		if restored := history.AsOf(then); err != nil || len(restored) != 1 || restored[0].Offset != 40 {
			t.Errorf("undo would restore %v (%v), want 40", restored, err)
		}
		time.Sleep(group.OverwriteShownFor)
		if r := w.Report(); len(r.Advice) > 0 {
			t.Errorf("a day later, the advice is %q", r.Advice)
		}
	})
}
