package mirror_test

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The check of the lease ends between a client's request for a member id and its join with that id.
func TestFirstClaimHasTheSubscriptionOfTheFirstMember(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() {
			w.Upstream.ResponseDelay = func(req kmsg.Request) time.Duration {
				if slices.Contains(api.GroupsOf(req), w.Mirror.OwnGroup()) {
					return 100 * time.Microsecond
				}
				return 0
			}
		})

		join := joinOrders()
		join.Version = 4
		first := w.Session(100).Submit(join)
		time.Sleep(5 * time.Millisecond)
		first.Expect(w.T, "MEMBER_ID_REQUIRED generation -1")

		join.MemberID = first.Response.(*kmsg.JoinGroupResponse).MemberID
		w.ExpectEqual(w.SubmitAndWait(join, time.Second), "NONE generation 1")
		time.Sleep(5 * time.Second)
		if joins := w.Upstream.Count("JoinGroup g"); joins != 2 {
			t.Errorf("the placeholder sent %d joins, want the 2 of a first claim", joins)
		}
	})
}
