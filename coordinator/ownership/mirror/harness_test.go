package mirror_test

import (
	"testing"
	"testing/synctest"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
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
func withSidecar(t *testing.T, modes ownership.Modes, test func(w *sidecar)) {
	t.Helper()
	withConfig(t, modes, func(*mirror.Config) {}, test)
}

// withConfig is like withSidecar, but lets configure change the mirror's config first.
func withConfig(t *testing.T, modes ownership.Modes, configure func(*mirror.Config), test func(w *sidecar)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := coordinatortest.NewSidecar(t)
		c := coordinator.New(coordinator.Config{
			Group:         coordinatortest.GroupConfig(),
			CommitTimeout: coordinatortest.CommitTimeout, ElectionTimeout: coordinatortest.ElectionTimeout,
		}, s.Log, s.Topics, s.Logger, s.Metrics)
		w := &sidecar{c, s}
		config := s.MirrorConfig(modes)
		configure(&config)
		s.RunTest(w, coordinator.NewMirror(c, config, s.Upstream), func() { test(w) })
	})
}

// rejectDirect makes claims exclusive. It also lets a test get a claim with a plain commit, without members.
func rejectDirect(c *mirror.Config) { c.RejectDirect = true }

// Term implements coordinatortest.Coordinator.
func (w *sidecar) Term() uint64 { return w.Status().Term }
