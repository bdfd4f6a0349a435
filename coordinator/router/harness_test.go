package router_test

import (
	"testing"
	"testing/synctest"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
)

// Short names for the most used helpers.
var (
	commit     = coordinatortest.Commit
	errorName  = coordinatortest.ErrorName
	fetch      = coordinatortest.Fetch
	joinOrders = coordinatortest.JoinOrders
)

// sidecar is a coordinator with a mirror, and the fakes around them.
type sidecar struct {
	*coordinator.Coordinator
	*coordinatortest.Sidecar
}

// withSidecar runs a test with a coordinator that is active in term 1.
func withSidecar(t *testing.T, modes mirror.Modes, test func(w *sidecar)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := coordinatortest.NewSidecar(t)
		c := coordinator.New(coordinator.Config{
			Group: coordinatortest.GroupConfig(), Catalog: coordinatortest.Catalog{},
			CommitTimeout: coordinatortest.CommitTimeout, ElectionTimeout: coordinatortest.ElectionTimeout,
		}, s.Log, s.Topics, s.Logger, s.Metrics)
		w := &sidecar{c, s}
		s.RunTest(w, coordinator.NewMirror(c, s.MirrorConfig(modes), s.Upstream), func() { test(w) })
	})
}

// Term implements coordinatortest.Coordinator.
func (w *sidecar) Term() uint64 { return w.Status().Term }

// replayLog calls f with the state that the replicated records describe.
func (w *sidecar) replayLog(f func(*group.State)) {
	synctest.Wait()
	state := group.NewState(coordinatortest.GroupConfig())
	w.Log.Mutex.Lock()
	defer w.Log.Mutex.Unlock()
	for _, r := range w.Log.History {
		state.Apply(group.Record(r))
	}
	f(state)
}
