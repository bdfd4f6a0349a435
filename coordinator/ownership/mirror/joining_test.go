package mirror_test

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests of the 3 s in which a placeholder is joining. Kafka then shows its client id, but not its subscription.

const otherClusterID = "6a1f2c3d-90a4-4e5b-8f53-1c7a1b2d3e4f"

// startOtherJoin starts the join of another cluster's placeholder, and returns a function that waits for its result.
func startOtherJoin(w *sidecar, id, clientID string) (result func() string) {
	instance, done := w.Mirror.Instance(), make(chan string, 1)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.InstanceID = id, "consumer", &instance
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 30000, 30000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: instance, Metadata: mirror.Subscription(nil, otherClusterID)}}
	go func() {
		response, _ := w.Upstream.Request(api.WithClientID(w.T.Context(), clientID), join)
		done <- errorName(api.FirstError(response))
	}()
	return func() string { return <-done }
}

func TestOwnJoiningPlaceholderIsRecognizedDespiteRival(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		placeUnscoped(w, w.Mirror.OwnGroup(), 10*time.Minute, true)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Second)
		w.Crash(time.Second, func() {})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), 6*time.Second), "NONE")
		time.Sleep(15 * time.Second)
		w.ExpectUpstreamOffset(6)
	})
}

// Two sidecars that have not joined each other start within 3 s, so neither has written a marker yet.
func TestJoiningPlaceholderOfAnotherClusterIsLeftAlone(t *testing.T) {
	withID := mirror.Identity{Cluster: "shop", ClusterID: otherClusterID}.ClientID()
	for name, otherHasLease := range map[string]bool{"it started first": true, "it started second": false} {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				clientID := withID
				if otherHasLease {
					defer startOtherJoin(w, w.Mirror.OwnGroup(), withID)()
					clientID = mirror.Identity{Cluster: "shop"}.ClientID()
				}
				result := startOtherJoin(w, "g", clientID)
				time.Sleep(500 * time.Millisecond)
				w.ExpectEqual(w.SubmitAndWait(joinOrders(), 6*time.Second), "COORDINATOR_NOT_AVAILABLE generation -1")
				w.ExpectEqual(result(), "NONE")
			})
		})
	}
}

// The two clusters have different leases, so neither knows of the other.
func TestJoiningPlaceholderFromANamespaceIsLeftAlone(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		result := startOtherJoin(w, "g", mirror.Identity{Cluster: "shop", Pod: "shop-0", Namespace: "prod"}.ClientID())
		time.Sleep(500 * time.Millisecond)
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), 6*time.Second), "COORDINATOR_NOT_AVAILABLE generation -1")
		w.ExpectEqual(result(), "NONE")
	})
}

// Its active sidecar changes, or the group's coordinator does, so its lease is free for a moment.
func TestRunningRivalKeepsItsClaimsDuringAGapInItsLease(t *testing.T) {
	for _, gap := range []time.Duration{1100 * time.Millisecond, 4 * time.Second} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			own := w.Mirror.OwnGroup()
			placeUnscoped(w, own, 10*time.Minute, true)
			placeUnscoped(w, "g", 10*time.Minute, true)
			time.Sleep(10 * time.Second)
			w.Upstream.MustRequest(t, &kmsg.LeaveGroupRequest{
				Group: own, Members: []kmsg.LeaveGroupRequestMember{{InstanceID: new(w.Mirror.Instance())}},
			})
			w.Upstream.Reject(own, kerr.NotCoordinator.Code, func(req kmsg.Request) bool { return req.Key() == kmsg.JoinGroup.Int16() })
			time.Sleep(gap)
			w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
			defer startOtherJoin(w, own, mirror.Identity{Cluster: "shop", ClusterID: otherClusterID}.ClientID())()
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
		})
	}
}

// The lease has expired by then, and Kafka's error for that is not a lasting one.
func TestLeaseIsRenewedAfterItsCoordinatorWasUnavailable(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down, w.Upstream.DownError = true, kerr.CoordinatorNotAvailable })
		time.Sleep(15 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		time.Sleep(10 * time.Second)
		if lease, err := w.Mirror.Marker(t.Context()); err != nil || !lease.Active {
			t.Errorf("the lease is %+v (%v)", lease, err)
		}
	})
}

// The marker still names the previous cluster.
func TestOwnJoiningLeaseIsNotARival(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, &kmsg.OffsetCommitRequest{
			Group: w.Mirror.OwnGroup(), Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic:      group.OffsetsTopic,
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1, Metadata: new(otherClusterID)}},
			}},
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(500 * time.Millisecond)
		w.Crash(100*time.Millisecond, func() {})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), 6*time.Second), "NONE")
		time.Sleep(15 * time.Second)
		if logs := w.LogOutput.String(); strings.Contains(logs, "same name") {
			t.Error(logs)
		}
	})
}

// A member that replaces another keeps its client id, so only the subscription shows who holds the lease.
func TestLeaseThatWasTakenOverIsARivals(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Crash(100*time.Millisecond, func() { placeUnscoped(w, w.Mirror.OwnGroup(), time.Minute, true) })
		time.Sleep(5 * time.Second) // less than its session
		if lease, err := w.Mirror.Marker(t.Context()); err != nil || lease.Holder.ClusterID != otherClusterID {
			t.Errorf("the lease is held by %q (%v)", lease.Holder.ClusterID, err)
		}
	})
}

// The members keep their partitions until this check, so it must not wait for their group's backoff.
func TestLapsedGroupIsCheckedSoonAfterAnOutage(t *testing.T) {
	for outage := 40 * time.Second; outage < 45*time.Second; outage += time.Second {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.joinWithHiddenTopic()(false)
			time.Sleep(10 * time.Second)
			w.Upstream.WithLock(func() { w.Upstream.Down = true })
			time.Sleep(outage)
			imports := w.Mirror.Status().Imports
			w.Upstream.WithLock(func() { w.Upstream.Down = false })
			time.Sleep(2100 * time.Millisecond)
			if w.Mirror.Status().Imports == imports {
				t.Errorf("the group was not read within 2 s of an outage of %v", outage)
			}
		})
	}
}
