package coordinator

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group owned by the upstream cluster gets a status like any other, based on the upstream's data.
func TestUpstreamOwnedGroupGetsStatus(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.Upstream.MustRequest(t, commit("orders", 5))
		w.onLoop(func() {
			w.applyEffects(time.Now(), 0, putOwner(w.state, "g", ownership.Owner{Phase: ownership.Upstream, Reason: ownership.Transactions}))
		})
		ctx, stop := context.WithCancel(w.T.Context())
		defer stop()
		upstream := growingLogs{w.Upstream, &steadyUpstream{since: time.Now().Add(-time.Hour)}}
		go NewLag(w.Coordinator, lag.Config{Every: 10 * time.Second, MaxPartitions: 100}, upstream).Run(ctx)
		status := ""
		for range 14 {
			time.Sleep(10 * time.Second)
			if listed := w.ReportAll().Groups; len(listed) == 1 {
				status += listed[0].Status + " "
			}
		}
		if words := strings.Fields(status); len(words) == 0 || words[0] != "unread" {
			t.Errorf("in the list it is %q", status)
		}
		if r := w.Report(); r.Status != "unread" || !strings.Contains(r.Summary, "owned by the upstream cluster") || !strings.Contains(r.StatusWhy, "but it has no members") {
			t.Errorf("%s: %s %s", r.Summary, r.Status, r.StatusWhy)
		}
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		time.Sleep(20 * time.Second)
		if groups := w.lagResults.Latest().Groups.Groups; len(groups) != 0 {
			t.Errorf("the upstream is down, but the metrics have %+v", groups)
		}
	})
}

// growingLogs is an upstream that takes its log offsets from a steadyUpstream.
type growingLogs struct {
	api.Upstream
	logs *steadyUpstream
}

func (u growingLogs) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if req.Key() == int16(kmsg.ListOffsets) {
		return u.logs.Request(ctx, req)
	}
	return u.Upstream.Request(ctx, req)
}
