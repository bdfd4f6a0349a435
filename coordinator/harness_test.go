package coordinator

import (
	"testing"
	"testing/synctest"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
)

// Short names for the most used helpers.
type (
	answer        = coordinatortest.Result
	manualLog     = coordinatortest.Log
	onlyOrders    = coordinatortest.Topics
	ordersCatalog = coordinatortest.Catalog
	sent          = coordinatortest.SentRequest
	session       = coordinatortest.Session
)

const (
	sessionConfig = coordinatortest.SessionConfig
)

var (
	altering      = coordinatortest.AlterConfigs
	always        = coordinatortest.Mirroring
	commit        = coordinatortest.Commit
	commitWide    = coordinatortest.CommitWide
	consumerBeat  = coordinatortest.ConsumerHeartbeat
	deleteGroup   = coordinatortest.DeleteGroup
	errDown       = coordinatortest.ErrDown
	errorName     = coordinatortest.ErrorName
	fetch         = coordinatortest.Fetch
	joinOrders    = coordinatortest.JoinOrders
	newSession    = coordinatortest.NewSession
	owning        = coordinatortest.OwnedPartitions
	partitionsIn  = coordinatortest.PartitionsIn
	shareBeat     = coordinatortest.ShareHeartbeat
	shortBeat     = coordinatortest.ShortHeartbeat
	streamsBeat   = coordinatortest.StreamsHeartbeat
	transactional = coordinatortest.TxnCommit
)

// mirrored is a coordinator with a mirror, and the fakes around them.
type mirrored struct {
	*Coordinator
	*coordinatortest.Sidecar
}

// withMirror runs a test with a coordinator that is active in term 1.
func withMirror(t *testing.T, modes mirror.Modes, test func(w *mirrored)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := coordinatortest.NewSidecar(t)
		c := New(Config{
			Group: coordinatortest.GroupConfig(), Catalog: coordinatortest.Catalog{},
			CommitTimeout: coordinatortest.CommitTimeout, ElectionTimeout: coordinatortest.ElectionTimeout,
		}, s.Log, s.Topics, s.Logger, s.Metrics)
		w := &mirrored{c, s}
		s.RunTest(w, NewMirror(c, s.MirrorConfig(modes), s.Upstream), func() { test(w) })
	})
}

// Term implements coordinatortest.Coordinator.
func (c *Coordinator) Term() uint64 { return c.Status().Term }
