package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// The first sidecar to be active after a long time may end before anybody else knows that others may have used the groups.
func TestUnreplicatedStaleMarkIsRepeated(t *testing.T) {
	for name, first := range map[string]func(w *mirrored){
		"this sidecar": func(w *mirrored) {
			w.log.fails.Store(true)
			w.log.event(replicate.Event{Kind: replicate.Active, Term: 2})
			synctest.Wait()
			w.log.fails.Store(false)
		},
		"another": func(w *mirrored) {
			w.glimpsed.Store(true)
			time.Sleep(2 * mirror.LooksForOthers)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMirror(t, always, func(w *mirrored) {
				w.is(w.ask(commit("orders", 500), time.Second), "NONE")
				time.Sleep(time.Minute)
				w.there.set(func() { w.there.down = true })
				w.log.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
				time.Sleep(time.Hour)
				w.there.set(func() { w.there.down = false })
				w.there.mustAsk(t, commit("orders", 900))
				first(w)
				w.log.event(replicate.Event{Kind: replicate.Active, Term: 3})
				w.is(w.ask(fetch(), time.Second), "900")
			})
		})
	}
}
