package replicate

import (
	"log/slog"
	"testing"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer/peertest"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

var clusterA, clusterB = uuid.MustParse("aaaaaaaa-0000-4000-8000-000000000000"), uuid.MustParse("bbbbbbbb-0000-4000-8000-000000000000")

// testPeer is a peer port that records its logs and metrics.
type testPeer struct {
	*peer.Port
	t       *testing.T
	config  peer.Config
	id      peer.Identity
	metrics *tracing.Metrics
	log     *syncbuf.Buffer
}

// openTestPeer opens a peer port in the cluster "orders" and adds it to d.
func openTestPeer(t *testing.T, d *peertest.Directory, change func(*peer.Config, *peer.Identity)) *testPeer {
	t.Helper()
	p := &testPeer{t: t, metrics: new(tracing.Metrics), log: new(syncbuf.Buffer)}
	p.id = peer.Identity{Cluster: "orders", ClusterID: clusterA, Node: uuid.NewV4().String()}
	p.config = peer.Config{
		Bind: "127.0.0.1:0", Resolve: d.Resolve, Identity: func() peer.Identity { return p.id },
		Metrics: p.metrics, Logger: slog.New(slog.NewTextHandler(p.log, nil)),
	}
	if change != nil {
		change(&p.config, &p.id)
	}
	var err error
	if p.Port, err = peer.Open(p.config); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	d.Set(p.id.Node, p.Addr().String())
	return p
}
