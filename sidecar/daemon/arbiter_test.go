package daemon

import (
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// startKafka starts a broker with the topic that the marker needs.
func startKafka(t *testing.T) *devkafka.Kafka {
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	if err := kafka.Cluster.CreateTopic("__consumer_offsets", 1, nil); err != nil {
		t.Fatal(err)
	}
	return kafka
}

// testPod is a sidecar of the cluster "shop", configured as by 'manifest'.
type testPod struct {
	*Sidecar
	t    *testing.T
	log  syncbuf.Buffer
	stop func()
}

// startPod starts a sidecar. extra has further settings, as "name=value".
func startPod(t *testing.T, kafka *devkafka.Kafka, name, join string, extra ...string) *testPod {
	t.Helper()
	values := map[string]string{
		"upstream": kafka.Addrs()[0], "data-dir": t.TempDir(), "cluster": "shop", "join": join,
		"bootstrap-arbiter": "upstream", "auto-recover": "true",
		"join-token": "the token of " + t.Name(), // a parallel test may be given the port of a pod that has stopped
	}
	for _, port := range []string{"listen", "http", "admin", "gossip", "peer"} {
		values[port] = "127.0.0.1:0"
	}
	for _, setting := range extra {
		name, value, _ := strings.Cut(setting, "=")
		values[name] = value
	}
	config, err := settings.Load("run", []settings.Source{settings.MapSource(values)})
	if err != nil {
		t.Fatal(err)
	}
	config.Peers.Pod = name
	config.Net = memnet.Net(t)
	p := &testPod{t: t}
	if p.Sidecar, err = Open(config, slog.New(slog.NewTextHandler(&p.log, nil))); err != nil {
		t.Fatal(err)
	}
	p.stop = sync.OnceFunc(func() { _, _ = p.Leave(), p.Close() })
	t.Cleanup(func() {
		if _ = p.Close(); t.Failed() {
			t.Logf("%s:\n%s", name, p.log.String())
		}
	})
	return p
}

// awaitLease waits until the pod holds the lease in the given group.
func (p *testPod) awaitLease(group string) {
	p.t.Helper()
	wait.For(p.t, p.identity.Pod+" holds the lease in "+group, func() bool {
		m, err := p.mirror().Marker(p.t.Context())
		return err == nil && m.Active && m.Group == group && m.Holder.Pod == p.identity.Pod
	})
}

// awaitSummary waits until the pod's status contains all of the texts.
func (p *testPod) awaitSummary(texts ...string) {
	p.t.Helper()
	for _, text := range texts {
		wait.For(p.t, "the status says: "+text, func() bool { return strings.Contains(p.Status().Summary, text) })
	}
}

// blockedAddr returns a --join address at which a peer may be running, but cannot be reached.
func blockedAddr(t *testing.T) string {
	l, err := memnet.Net(t).Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() }) // connections are never accepted
	return l.Addr().String()
}

func scopedGroup(p *testPod) string { return "__offset_sidecar.shop." + p.identity.Scope() }

func TestSameNameInOtherNamespacesIsIndependent(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		released := startPod(t, kafka, "released", cmdtest.ClosedAddr)
		released.awaitLease("__offset_sidecar.shop")
		for _, p := range []*testPod{
			startPod(t, kafka, "staging", cmdtest.ClosedAddr, "namespace=staging", "kubernetes-ca=east"),
			startPod(t, kafka, "east", cmdtest.ClosedAddr, "namespace=default", "kubernetes-ca=east"),
			startPod(t, kafka, "west", cmdtest.ClosedAddr, "namespace=default", "kubernetes-ca=west"),
		} {
			p.awaitLease(scopedGroup(p))
		}
		released.awaitLease("__offset_sidecar.shop")
	})
}

func TestUpgradeKeepsUnscopedLease(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		old := startPod(t, kafka, "old", cmdtest.ClosedAddr)
		old.awaitLease("__offset_sidecar.shop")

		cutOff := startPod(t, kafka, "cut-off", blockedAddr(t), "namespace=default")
		cutOff.awaitSummary("the cluster name shop is in use by pod old at 127.0.0.1", "check that --join resolves to it")
		cutOff.stop()

		upgraded := startPod(t, kafka, "new", old.node().GossipAddr(), "namespace=default")
		wait.For(t, "the new pod has a replica", func() bool { return upgraded.node().Status().ClusterID != "" })
		old.stop()
		upgraded.awaitLease("__offset_sidecar.shop")
	})
}

func TestScopeOutlivesRotatedCA(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		before := startPod(t, kafka, "before", cmdtest.ClosedAddr, "namespace=default", "kubernetes-ca=one")
		before.awaitLease(scopedGroup(before))
		after := startPod(t, kafka, "after", before.node().GossipAddr(), "namespace=default", "kubernetes-ca=two")
		wait.For(t, "the new pod has a replica", func() bool { return after.node().Status().ClusterID != "" })
		before.stop()
		after.awaitLease(scopedGroup(before))
	})
}

func TestLosersJoinWinnerWithoutDNS(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		a := startPod(t, kafka, "a", cmdtest.ClosedAddr, "namespace=default")
		b := startPod(t, kafka, "b", cmdtest.ClosedAddr, "namespace=default")
		wait.For(t, "both are in one cluster", func() bool {
			id := a.node().Status().ClusterID
			return id != "" && id == b.node().Status().ClusterID
		})
	})
}

func TestRestartAfterCleanStopLogsNoWarning(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		for _, name := range []string{"first", "second"} {
			p := startPod(t, kafka, name, cmdtest.ClosedAddr, "namespace=default")
			p.awaitLease(scopedGroup(p))
			p.stop()
			if log := p.log.String(); strings.Contains(log, "level=WARN") ||
				strings.Contains(log, "previous sidecar cluster was stopped") != (name == "second") {
				t.Errorf("%s: unexpected log", name)
			}
		}
	})
}

// denyScopedNames makes the broker act as if the ACLs had only the names that versions without a scope use.
func denyScopedNames(kafka *devkafka.Kafka) {
	const prefix = "__offset_sidecar.shop."
	kafka.Cluster.Control(func(req kmsg.Request) (kmsg.Response, error, bool) {
		kafka.Cluster.KeepControl()
		switch r := req.(type) {
		case *kmsg.CreateTopicsRequest:
			if name := r.Topics[0].Topic; strings.HasPrefix(name, prefix) {
				resp := r.ResponseKind().(*kmsg.CreateTopicsResponse)
				resp.Topics = []kmsg.CreateTopicsResponseTopic{{Topic: name, ErrorCode: kerr.TopicAuthorizationFailed.Code}}
				return resp, nil, true
			}
		case *kmsg.DescribeGroupsRequest:
			if id := r.Groups[0]; strings.HasPrefix(id, prefix) {
				resp := r.ResponseKind().(*kmsg.DescribeGroupsResponse)
				resp.Groups = []kmsg.DescribeGroupsResponseGroup{
					{Group: id, State: "Empty", AuthorizedOperations: 1 << kmsg.ACLOperationDescribe},
				}
				return resp, nil, true
			}
		}
		return nil, nil, false
	})
}

func TestACLsForUnscopedNamesSuffice(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		denyScopedNames(kafka)
		startPod(t, kafka, "shop-0", cmdtest.ClosedAddr, "namespace=default").awaitLease("__offset_sidecar.shop")
		startPod(t, kafka, "shop-1", cmdtest.ClosedAddr, "namespace=staging").awaitSummary(
			"in use by pod shop-0 in namespace default at 127.0.0.1",
			"grant the ACLs for __offset_sidecar.shop on __offset_sidecar.shop.staging too")
	})
}

func TestLeaseConflictNamesHolder(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		alone := []string{"bootstrap-arbiter=", "bootstrap-expect=1", "namespace=default"}
		startPod(t, kafka, "shop-0", cmdtest.ClosedAddr, alone...).awaitLease("__offset_sidecar.shop.default")
		second := startPod(t, kafka, "shop-1", cmdtest.ClosedAddr, alone...)
		holder := mirror.Identity{Pod: "shop-0", Namespace: "default", Address: "127.0.0.1"}.String()
		wait.For(t, "the status and the log name the holder", func() bool {
			up := second.Status().Upstream
			return strings.Contains(up.Warning, holder) && strings.Contains(up.Hint, "different --cluster") &&
				strings.Contains(second.log.String(), holder)
		})
	})
}
