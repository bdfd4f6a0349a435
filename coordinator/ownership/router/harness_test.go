package router_test

import (
	"testing"
	"testing/synctest"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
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
	withConfig(t, modes, func(*group.Config, *mirror.Config) {}, test)
}

// withConfig is like withSidecar, but lets configure change the configuration first.
func withConfig(t *testing.T, modes ownership.Modes, configure func(*group.Config, *mirror.Config),
	test func(w *sidecar)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := coordinatortest.NewSidecar(t)
		groups, config := coordinatortest.GroupConfig(), s.MirrorConfig(modes)
		configure(&groups, &config)
		c := coordinator.New(coordinator.Config{
			Group:         groups,
			CommitTimeout: coordinatortest.CommitTimeout, ElectionTimeout: coordinatortest.ElectionTimeout,
		}, s.Log, s.Topics, s.Logger, s.Metrics)
		w := &sidecar{c, s}
		s.RunTest(w, coordinator.NewMirror(c, config, s.Upstream), func() { test(w) })
	})
}

func rejectDirect(_ *group.Config, c *mirror.Config) { c.RejectDirect = true }

// Term implements coordinatortest.Coordinator.
func (w *sidecar) Term() uint64 { return w.Status().Term }
