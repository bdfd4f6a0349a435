package mirror_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// The first active sidecar after a long outage may stop before it has replicated that the claims have lapsed.
func TestUnreplicatedStaleMarkIsRepeated(t *testing.T) {
	for name, first := range map[string]func(w *sidecar){
		"this sidecar": func(w *sidecar) {
			w.Log.FailAppends.Store(true)
			w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
			synctest.Wait()
			w.Log.FailAppends.Store(false)
		},
		"another": func(w *sidecar) {
			w.PeerActiveOnce.Store(true)
			time.Sleep(2 * mirror.PeerCheckInterval)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
				time.Sleep(time.Minute)
				w.Upstream.WithLock(func() { w.Upstream.Down = true })
				w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
				time.Sleep(time.Hour)
				w.Upstream.WithLock(func() { w.Upstream.Down = false })
				w.Upstream.MustRequest(t, commit("orders", 900))
				first(w)
				w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 3})
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
			})
		})
	}
}
