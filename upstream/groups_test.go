package upstream_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The last sidecar to stop can run out of time with thousands of groups left. Looking up all their coordinators would
// exhaust its memory.
func TestRequestWithCanceledContextSendsNothing(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		var searches atomic.Int32
		w.kafka.ControlKey(int16(kmsg.FindCoordinator), func(kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			searches.Add(1)
			return nil, nil, false
		})
		leave := func(ctx context.Context, id int) error {
			req := kmsg.NewPtrLeaveGroupRequest()
			req.Group = fmt.Sprint("group-", id)
			_, err := w.client.Request(ctx, req)
			return err
		}
		ctx, cancel := context.WithCancel(w.t.Context())
		if err := leave(ctx, 0); err != nil {
			w.t.Fatal(err)
		}
		cancel()
		for id := range 100 {
			if err := leave(ctx, 1+id); !errors.Is(err, context.Canceled) {
				w.t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		if n := searches.Load(); n != 1 {
			w.t.Errorf("%d coordinator lookups were sent", n)
		}
	})
}
