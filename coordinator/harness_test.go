package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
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
func withMirror(t *testing.T, modes ownership.Modes, test func(w *mirrored)) {
	t.Helper()
	withMirrorConfig(t, modes, func(*mirror.Config) {}, test)
}

// withMirrorConfig is like withMirror, but lets configure change the mirror's config first.
func withMirrorConfig(t *testing.T, modes ownership.Modes, configure func(*mirror.Config), test func(w *mirrored)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := coordinatortest.NewSidecar(t)
		c := New(Config{
			Group:         coordinatortest.GroupConfig(),
			CommitTimeout: coordinatortest.CommitTimeout, ElectionTimeout: coordinatortest.ElectionTimeout,
		}, s.Log, &replaceableTopics{s.Topics}, s.Logger, s.Metrics)
		w := &mirrored{c, s}
		config := s.MirrorConfig(modes)
		configure(&config)
		s.RunTest(w, NewMirror(c, config, s.Upstream), func() { test(w) })
	})
}

// Term implements coordinatortest.Coordinator.
func (c *Coordinator) Term() uint64 { return c.Status().Term }

// putOwner stores a group's owner record.
func putOwner(s *group.State, id string, owner ownership.Owner) group.Effects {
	return s.Edit(time.Now(), func(ed group.Editor) { ed.Put(group.OwnerRecord, id, owner.Encode()) })
}

// replaceableTopics lets a test replace the topic cache that all parts of the coordinator use.
type replaceableTopics struct{ Topics }

func (w *mirrored) useTopics(topics Topics) {
	w.readState(func(*group.State) { w.topics.(*replaceableTopics).Topics = topics })
}
