package router_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// describe returns the state and member count of each group.
func (w *sidecar) describe(clientID string, ids ...string) string {
	return w.describeWithin(4*time.Second, clientID, ids...)
}

func (w *sidecar) describeWithin(within time.Duration, clientID string, ids ...string) (text string) {
	w.LastSession++
	session := w.Session(w.LastSession)
	session.Client.ID = clientID
	result := session.Submit(&kmsg.DescribeGroupsRequest{Version: 5, Groups: ids})
	time.Sleep(within)
	if result.Parked() {
		return "no response"
	}
	for _, g := range result.Response.(*kmsg.DescribeGroupsResponse).Groups {
		text += fmt.Sprintf("[%s %s %d]", g.Group, g.State, len(g.Members))
	}
	return text
}

// An application can outlive its sidecar's data directory. Iceberg's sink then describes its group before it rejoins,
// and fails if the group does not exist.
func TestUnimportedGroupIsDescribedUpstream(t *testing.T) {
	for member, want := range map[string]string{
		"":                    "[g Empty 0]",
		"offset-sidecar/lost": "[g Empty 0]",
		"direct":              "[g CompletingRebalance 1]",
	} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.WithLock(func() { w.Upstream.SetOffset(0, 10) })
			if member != "" {
				join := coordinatortest.JoinOrders()
				join.Version, join.InstanceID, join.RebalanceTimeoutMillis = 5, new("static"), 60_000
				if _, err := w.Upstream.Relay(t.Context(), member, "g", join, time.Time{}); err != nil {
					t.Fatal(err)
				}
			}
			w.ExpectEqual(w.describe("app", "g"), want)
			w.ExpectEqual(w.describe("app", "other", "g"), "[other Dead 0]"+want)
			w.ExpectEqual(w.describe(api.CommandClientID, "g"), "[g Dead 0]")
		})
	}
}

func TestUnimportedGroupIsDeadUnlessUpstreamDescribesIt(t *testing.T) {
	for name, fault := range map[string]func(*coordinatortest.Upstream){
		"down":  func(u *coordinatortest.Upstream) { u.Down = true },
		"hangs": func(u *coordinatortest.Upstream) { u.RequestDelay = map[string]time.Duration{"relayed": time.Hour} },
		"no ACL": func(u *coordinatortest.Upstream) {
			u.ErrorCodes = map[string]int16{"relayed": kerr.GroupAuthorizationFailed.Code}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.Upstream.WithLock(func() {
					w.Upstream.SetOffset(0, 10)
					fault(w.Upstream)
				})
				w.ExpectEqual(w.describe("app", "g"), "[g Dead 0]")
			})
		})
	}
}

func manyGroups() (ids []string) {
	for i := range 500 {
		ids = append(ids, fmt.Sprint("group-", i))
	}
	return ids
}

func TestLargeDescriptionIsRelayedToTheEnd(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() {
			w.Upstream.SetOffset(0, 10)
			w.Upstream.RequestDelay = map[string]time.Duration{"relayed": time.Second}
		})
		got := w.describeWithin(time.Minute, "app", append(manyGroups(), "g")...)
		if !strings.HasSuffix(got, "[g Empty 0]") {
			t.Error(got)
		}
	})
}

func TestLargeDescriptionWaitsOnlyOnceForUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"relayed": time.Hour} })
		ids := manyGroups()
		if got := w.describe("app", ids...); strings.Count(got, " Dead 0]") != len(ids) {
			t.Error(got)
		}
	})
}

func TestDeletedGroupIsNotDescribedUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"DeleteGroups": 20 * time.Second} })
		w.ExpectEqual(w.SubmitAsCommand(coordinatortest.DeleteGroup(), time.Second), "NONE")
		w.ExpectEqual(w.describe("app", "g"), "[g Dead 0]")
	})
}
