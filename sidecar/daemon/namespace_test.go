package daemon

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func (p *testPod) awaitReplicaOf(other *testPod) {
	p.t.Helper()
	wait.For(p.t, p.identity.Pod+" has a replica of the cluster of "+other.identity.Pod, func() bool {
		id := p.node().Status().ClusterID
		return id != "" && id == other.node().Status().ClusterID
	})
}

// Production keeps dialing the address of its dead pod, which a pod with the same cluster name and token now has.
func TestPodAtReusedAddressStaysInItsNamespace(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		inProduction := []string{"namespace=production", "kubernetes-ca=east"}
		production := startPod(t, kafka, "production", cmdtest.ClosedAddr, inProduction...)
		production.awaitLease(scopedGroup(production))
		dead := startPod(t, kafka, "dead", production.node().GossipAddr(), inProduction...)
		dead.awaitReplicaOf(production)
		gossip, peer := dead.node().GossipAddr(), dead.node().PeerAddr()
		_ = dead.Close()

		// It waits for a second pod, and so has no cluster ID for as long as production needs to find it.
		inStaging := []string{"namespace=staging", "kubernetes-ca=east", "bootstrap-arbiter=", "bootstrap-expect=2"}
		staging := startPod(t, kafka, "staging", cmdtest.ClosedAddr, append(inStaging, "gossip="+gossip, "peer="+peer)...)
		wait.For(t, "production to dial that address", func() bool {
			return staging.node().KnownClusterID() != "" || strings.Contains(staging.log.String(), "namespace production")
		})
		time.Sleep(time.Minute)
		if id := staging.node().KnownClusterID(); id != "" || len(staging.node().Members()) != 1 {
			t.Fatalf("the staging pod has joined production's cluster %s", id)
		}

		second := startPod(t, kafka, "second", gossip, inStaging...)
		second.awaitReplicaOf(staging)
		if staging.node().KnownClusterID() == production.node().KnownClusterID() {
			t.Error("staging and production have one cluster")
		}
	})
}

func TestJoinToOtherNamespaceCreatesNoSecondCluster(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		app := startPod(t, kafka, "app", cmdtest.ClosedAddr, "namespace=shop", "kubernetes-ca=east")
		app.awaitLease(scopedGroup(app))
		join := app.node().GossipAddr()
		startPod(t, kafka, "same-namespace", join, "namespace=shop", "kubernetes-ca=west").awaitReplicaOf(app)
		startPod(t, kafka, "no-namespace", join).awaitReplicaOf(app)

		waiting := []*testPod{
			startPod(t, kafka, "elects", join, "namespace=tools"),
			startPod(t, kafka, "counts", join, "namespace=tools", "bootstrap-arbiter=", "bootstrap-expect=1"),
		}
		time.Sleep(2 * time.Minute)
		for _, p := range waiting {
			p.awaitSummary("in another namespace (shop)", "set --namespace to theirs")
			if check := p.checkJoined(); p.node().KnownClusterID() != "" || check.OK {
				t.Errorf("%s has a cluster, or is ready: %+v", p.identity.Pod, check)
			}
		}
	})
}

// Its data directory proves that a sidecar belongs to the cluster.
func TestMemberKeepsItsClusterInOtherNamespace(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka, dir := startKafka(t), "data-dir="+t.TempDir()
		app := startPod(t, kafka, "app", cmdtest.ClosedAddr, "namespace=shop")
		app.awaitLease(scopedGroup(app))
		member := startPod(t, kafka, "member", app.node().GossipAddr(), dir)
		member.awaitReplicaOf(app)
		_ = member.Close()

		member = startPod(t, kafka, "member", app.node().GossipAddr(), dir, "namespace=tools")
		wait.For(t, "the member follows the active sidecar", func() bool {
			return member.node().HasActive() && member.node().Scope() == "shop"
		})
	})
}
