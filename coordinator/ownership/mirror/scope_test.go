package mirror_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestIdentitySurvivesClientID(t *testing.T) {
	full := mirror.Identity{
		Cluster: "shop", Admin: "[::1]:19091", Pod: "shop-0", Namespace: "staging", Kubernetes: "0a1b2c3d", Address: "10.0.0.7",
	}
	if got := mirror.ParseIdentity(full.ClientID()+";future=1", "/192.0.2.1"); got != full {
		t.Errorf("got %#v", got)
	}
	released := mirror.ParseIdentity("offset-sidecar/shop@127.0.0.1:19091", "/10.0.0.8")
	if got := released.String(); got != "a sidecar at 10.0.0.8" || released.Scope() != "" {
		t.Errorf("got %q in scope %q", got, released.Scope())
	}
}

// placeUnscoped adds the placeholder of a cluster without a scope to an upstream group. The placeholders of
// 0.2.0 have no cluster id.
func placeUnscoped(w *sidecar, id string, session time.Duration, withID bool) {
	instance, clusterID := w.Mirror.Instance(), "6a1f2c3d-90a4-4e5b-8f53-1c7a1b2d3e4f"
	if id == w.Mirror.OwnGroup() {
		w.Upstream.MustRequest(w.T, &kmsg.OffsetCommitRequest{
			Group: id, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic:      group.OffsetsTopic,
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1, Metadata: new(clusterID)}},
			}},
		})
	}
	if !withID {
		clusterID = ""
	}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.InstanceID = id, "consumer", &instance
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = int32(session.Milliseconds()), 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{
		{Name: instance, Metadata: mirror.Subscription([]string{"orders"}, clusterID)},
	}
	joined := w.Upstream.MustRequest(w.T, join).(*kmsg.JoinGroupResponse)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation, sync.InstanceID = id, joined.MemberID, joined.Generation, &instance
	sync.ProtocolType, sync.Protocol = &join.ProtocolType, &instance
	w.ExpectEqual(errorName(w.Upstream.MustRequest(w.T, sync).(*kmsg.SyncGroupResponse).ErrorCode), "NONE")
}

// A cluster without a scope has claimed a group. Its claim is replaced if it was killed, as before an upgrade, and
// respected if it is running, as in another namespace.
func TestClaimOfUnscopedCluster(t *testing.T) {
	scoped := func(c *mirror.Config) { c.Scope = func() string { return "default" } }
	for _, c := range []struct{ killed, withID bool }{{true, true}, {true, false}, {false, true}, {false, false}} {
		leaseLasts, want := 10*time.Minute, "COORDINATOR_NOT_AVAILABLE"
		if c.killed {
			leaseLasts, want = mirror.LeaseSession, "NONE"
		}
		withConfig(t, coordinatortest.Mirroring, scoped, func(w *sidecar) {
			placeUnscoped(w, "g", 10*time.Minute, c.withID)
			placeUnscoped(w, w.Mirror.OwnGroup(), leaseLasts, c.withID)
			time.Sleep(mirror.LeaseSession + time.Second)
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), 6*time.Second), want)
			if want == "NONE" {
				return
			}
			advice := strings.Join(w.Report().Advice, "\n")
			for _, text := range []string{advice, w.LogOutput.String()} {
				if !strings.Contains(text, "manifest --share-sidecars shop") || strings.Contains(text, "stop them") {
					t.Errorf("got advice %q", text)
				}
			}
		})
	}
}

func TestCleanStopIsRecordedSoonAfterFailover(t *testing.T) {
	for _, activeFor := range []time.Duration{10 * time.Millisecond, 2 * time.Second, time.Minute} {
		withConfig(t, coordinatortest.Mirroring, func(c *mirror.Config) { c.Peers = true }, func(w *sidecar) {
			time.Sleep(10 * time.Second)
			w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
			w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
			time.Sleep(activeFor)
			if last, err := w.Mirror.Marker(w.T.Context()); err != nil || last.Stopped {
				t.Errorf("while active: %+v, %v", last, err)
			}
			w.StopMirror()
			<-w.MirrorDone
			if last, err := w.Mirror.Marker(w.T.Context()); err != nil || last.Active || !last.Stopped {
				t.Errorf("stopped after %v: %+v, %v", activeFor, last, err)
			}
		})
	}
}

// A lease lasts longer if the brokers reject the usual session timeout. Its successor must wait that long before it
// reports another running cluster.
func TestLongLeaseOfALostClusterIsNoConflict(t *testing.T) {
	var replaced atomic.Bool
	clusterID := func() string {
		if replaced.Load() {
			return "6a1f2c3d-90a4-4e5b-8f53-1c7a1b2d3e4f"
		}
		return "0f5a3c1e-90a4-4e5b-8f53-1c7a1b2d3e4f"
	}
	withConfig(t, coordinatortest.Mirroring, func(c *mirror.Config) { c.ClusterID = clusterID }, func(w *sidecar) {
		w.Upstream.Reject(w.Mirror.OwnGroup(), kerr.InvalidSessionTimeout.Code, func(req kmsg.Request) bool {
			join, joins := req.(*kmsg.JoinGroupRequest)
			return joins && join.SessionTimeoutMillis < 10000
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(2 * time.Minute)
		w.Crash(time.Second, func() { replaced.Store(true) })
		time.Sleep(2 * time.Minute)
		log := w.LogOutput.String()
		if strings.Contains(log, "same name") || strings.Count(log, "cluster was lost") != 1 {
			t.Errorf("want one lost cluster and no conflict in the log:\n%s", log)
		}
	})
}

func TestMarkerFollowsTheEndOfItsPartition(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		for _, end := range []int64{7, 5000} {
			w.Upstream.WithLock(func() { w.Upstream.LogEnd = end })
			time.Sleep(15 * time.Second)
			got, err := w.Upstream.Offsets(t.Context(), w.Mirror.OwnGroup())
			if err != nil || len(got) != 1 || got[0].Offset != end {
				t.Errorf("the partition ends at %d, and the group has %+v: %v", end, got, err)
			}
		}
	})
}
