package coordinator

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// cachedOrders holds the upstream topic "orders" and the upstream client's cached copy, which only Refresh updates.
type cachedOrders struct {
	mu      sync.Mutex
	actual  *api.TopicSnapshot // nil if deleted
	cached  *api.TopicSnapshot
	cluster uint32
	down    bool
	lookups int
}

func (o *cachedOrders) set(f func()) { o.mu.Lock(); defer o.mu.Unlock(); f() }

// create replaces the topic with one whose records start now. An id of 0 means no topic ID.
func (o *cachedOrders) create(cluster string, id byte, records int64) {
	log := &api.LogBounds{First: api.FirstRecord{Timestamp: time.Now().UnixMilli()}, End: records}
	if records == 0 {
		log.First.Timestamp = -1
	}
	o.set(func() {
		o.actual = &api.TopicSnapshot{Cluster: api.HashClusterID(cluster), ID: [16]byte{id}, Logs: []*api.LogBounds{log}}
	})
}

func (o *cachedOrders) Snapshot(name string) (s *api.TopicSnapshot) {
	if name == "orders" {
		o.set(func() { s = o.cached })
	}
	return s
}

func (o *cachedOrders) ClusterHash() (hash uint32) {
	o.set(func() { hash = o.cluster })
	return hash
}

func (o *cachedOrders) Topic(name string) ([16]byte, int32, bool) {
	if s := o.Snapshot(name); s != nil {
		return s.ID, 1, true
	}
	return [16]byte{}, 0, false
}

func (o *cachedOrders) TopicName([16]byte) (string, bool) { return "", false }

func (o *cachedOrders) IsHidden(string, [16]byte) bool { return false }

func (o *cachedOrders) Fresh(name string, within time.Duration) bool {
	s := o.Snapshot(name)
	return s == nil || time.Since(time.UnixMilli(s.Time)) < within
}

func (o *cachedOrders) Refresh(_ []string, _ [][16]byte, done func(error)) {
	var err error
	o.set(func() {
		switch o.lookups++; {
		case o.down:
			err = errDown
		case o.actual == nil:
			o.cached = nil
		default:
			snapshot := *o.actual
			snapshot.Time = time.Now().UnixMilli()
			o.cached, o.cluster = &snapshot, snapshot.Cluster
		}
	})
	done(err)
}

// withOrders runs a test after group g has committed 100 in orders, on a connection whose commits no longer wait for
// the upstream.
func withOrders(t *testing.T, mode ownership.Mode, id byte, test func(w *mirrored, orders *cachedOrders, commits func(offset int64))) {
	t.Helper()
	withMirror(t, ownership.Modes{Other: mode}, func(w *mirrored) {
		orders := &cachedOrders{}
		orders.create("one", id, 100)
		w.useTopics(orders)
		w.readState(func(s *group.State) { s.UseSnapshots(orders) })
		conn := newSession(w.Coordinator, 200)
		commits := func(offset int64) {
			w.T.Helper()
			conn.Submit(commit("orders", offset)).Expect(w.T, "NONE")
			synctest.Wait()
		}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 1), time.Second), "NONE")
		for offset := int64(95); offset <= 100; offset++ {
			time.Sleep(time.Second)
			commits(offset)
		}
		time.Sleep(time.Millisecond)
		test(w, orders, commits)
	})
}

// withAndWithoutIDs passes the topic's first and second id.
func withAndWithoutIDs(t *testing.T, test func(t *testing.T, first, second byte)) {
	t.Run("ids", func(t *testing.T) { test(t, 1, 2) })
	t.Run("no ids", func(t *testing.T) { test(t, 0, 0) })
}

func TestRecreatedTopicHasNoOffsets(t *testing.T) {
	withAndWithoutIDs(t, func(t *testing.T, first, second byte) {
		for _, mode := range []ownership.Mode{ownership.Off, ownership.ImportOffsets, ownership.MirrorOffsets} {
			for _, records := range []int64{0, 50, 150} {
				withOrders(t, mode, first, func(w *mirrored, orders *cachedOrders, _ func(int64)) {
					orders.create("one", second, records)
					w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
				})
			}
		}
	})
}

func TestFetchAfterRebalanceIgnoresRecentSnapshot(t *testing.T) {
	withAndWithoutIDs(t, func(t *testing.T, first, second byte) {
		withOrders(t, ownership.Off, first, func(w *mirrored, orders *cachedOrders, _ func(int64)) {
			conn := newSession(w.Coordinator, 201)
			for range 5 {
				conn.Submit(fetch()).Expect(t, "100")
			}
			w.ExpectEqual(w.SubmitAndWait(join(), time.Second), "NONE generation 1")
			time.Sleep(100 * time.Millisecond)
			orders.create("one", second, 150)
			conn.Submit(fetch()).Expect(t, "-1")
		})
	})
}

func TestCommitRightAfterRecreationIsKept(t *testing.T) {
	withAndWithoutIDs(t, func(t *testing.T, first, second byte) {
		for _, records := range []int64{0, 150} {
			withOrders(t, ownership.MirrorOffsets, first, func(w *mirrored, orders *cachedOrders, commits func(int64)) {
				orders.create("one", second, records)
				commits(120)
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "120")
				time.Sleep(20 * time.Second)
				w.ExpectUpstreamOffset(120)
			})
		}
	})
}

// A steady stream of commits is verified with a delay, in which the topic may be recreated.
func TestUnverifiedCommitIsJudgedByTheFirstRecord(t *testing.T) {
	withAndWithoutIDs(t, func(t *testing.T, first, second byte) {
		for commitsAfter, want := range map[bool]string{false: "-1", true: "120"} {
			withOrders(t, ownership.Off, first, func(w *mirrored, orders *cachedOrders, commits func(int64)) {
				for range 2 * verifyBurst {
					time.Sleep(time.Millisecond)
					commits(100)
				}
				time.Sleep(50 * time.Millisecond)
				if orders.create("one", second, 150); commitsAfter {
					commits(120)
				}
				time.Sleep(50 * time.Millisecond)
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), want)
			})
		}
	})
}

func TestFirstRecordIsStoredOnceTheLeaderAnswers(t *testing.T) {
	withOrders(t, ownership.Off, 0, func(w *mirrored, orders *cachedOrders, commits func(int64)) {
		topic := orders.actual
		orders.set(func() { orders.actual = &api.TopicSnapshot{Cluster: topic.Cluster, Logs: []*api.LogBounds{nil}} })
		time.Sleep(time.Minute)
		commits(100)
		time.Sleep(5 * time.Second)
		orders.set(func() { orders.actual = topic })
		time.Sleep(5 * time.Second)
		orders.create("one", 0, 150)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

func TestVerificationIsRateLimited(t *testing.T) {
	withOrders(t, ownership.Off, 1, func(w *mirrored, orders *cachedOrders, commits func(int64)) {
		orders.set(func() { orders.lookups = 0 })
		for range 1000 {
			time.Sleep(10 * time.Millisecond)
			commits(100)
		}
		time.Sleep(time.Hour)
		orders.set(func() {
			if limit := int(10*time.Second/verifyInterval) + verifyBurst + 2; orders.lookups > limit {
				w.T.Errorf("%d lookups, want at most %d", orders.lookups, limit)
			}
		})
	})
}

func TestCommitDuringOutage(t *testing.T) {
	withAndWithoutIDs(t, func(t *testing.T, first, second byte) {
		for cluster, want := range map[string]string{"": "110", "one": "-1", "two": "-1"} { // "": the topic stays
			withOrders(t, ownership.Off, first, func(w *mirrored, orders *cachedOrders, commits func(int64)) {
				orders.set(func() { orders.down = true })
				time.Sleep(time.Minute)
				commits(110)
				time.Sleep(time.Second)
				if cluster != "" {
					orders.create(cluster, second, 150)
				}
				orders.set(func() { orders.down = false })
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), want)
			})
		}
	})
}

func TestOffsetOfReplacedTopicIsNotMirrored(t *testing.T) {
	withAndWithoutIDs(t, func(t *testing.T, first, second byte) {
		withOrders(t, ownership.MirrorOffsets, first, func(w *mirrored, orders *cachedOrders, commits func(int64)) {
			commits(101)
			time.Sleep(300 * time.Millisecond)
			orders.create("one", second, 150)
			w.Upstream.DeleteOffset()
			w.Restart(func() { w.ExpectUpstreamOffset(-1) })
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
		})
	})
}

func TestOffsetWithoutStampIsHiddenInAnotherCluster(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		orders := &cachedOrders{}
		orders.create("one", 0, 100)
		w.useTopics(orders) // without snapshots, like an earlier version
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 100), time.Second), "NONE")
		w.Restart(func() {
			w.readState(func(s *group.State) { s.UseSnapshots(orders) })
			w.Upstream.DeleteOffset()
			w.UpstreamID.Store(new("two"))
			orders.create("two", 0, 150)
		})
		w.ExpectEqual(w.SubmitAndWait(commit("other", 1), time.Second), "UNKNOWN_TOPIC_OR_PARTITION") // this imports the group
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

// The first record stays the same here, as when a topic is refilled from a file with timestamps.
func TestOffsetThatVanishesUpstream(t *testing.T) {
	deleteTopic := func(orders *cachedOrders) { orders.set(func() { orders.actual = nil }) }
	for name, c := range map[string]struct {
		event func(w *mirrored, orders *cachedOrders)
		want  string
	}{
		"recreated":             {func(w *mirrored, _ *cachedOrders) { w.Upstream.DeleteOffset() }, "-1"},
		"broker lacks metadata": {func(_ *mirrored, o *cachedOrders) { deleteTopic(o) }, "100"},
		"no ACL": {func(w *mirrored, o *cachedOrders) {
			deleteTopic(o)
			w.Upstream.WithLock(func() { w.Upstream.HideTopics = true })
		}, "100"},
		"coordinator is loading": {func(w *mirrored, _ *cachedOrders) {
			w.Upstream.Reject("g", kerr.CoordinatorLoadInProgress.Code, func(kmsg.Request) bool { return true })
		}, "100"},
		"upstream lost its groups": {func(w *mirrored, _ *cachedOrders) { w.loseUpstreamGroups() }, "-1"},
	} {
		t.Run(name, func(t *testing.T) {
			withOrders(t, ownership.MirrorOffsets, 0, func(w *mirrored, orders *cachedOrders, commits func(int64)) {
				time.Sleep(10 * time.Second) // until the import has ended
				commits(100)
				time.Sleep(20 * time.Second)
				w.ExpectUpstreamOffset(100)
				topic := orders.actual
				c.event(w, orders)
				time.Sleep(coordinatortest.IdleAfter) // the group is compared before it is released
				orders.set(func() { orders.actual = topic })
				w.Upstream.WithLock(func() { w.Upstream.HideTopics, w.Upstream.ErrorFor = false, nil })
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), c.want)
			})
		})
	}
}

// loseUpstreamGroups makes the upstream forget all groups.
func (w *mirrored) loseUpstreamGroups() {
	w.Upstream.WithLock(func() {
		w.Upstream.State = group.NewState(group.DefaultConfig())
		w.Upstream.State.Activate(time.Now(), 1)
	})
}
