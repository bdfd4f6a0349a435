package daemon

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/recovery"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

type disconnects struct{ atomic.Int32 }

func (d *disconnects) OnBrokerDisconnect(kgo.BrokerMetadata, net.Conn) { d.Add(1) }

// The sidecar recovers from its replica or, if that is stale, from the upstream offsets.
func TestRecoveryKeepsConnectionsAndAddresses(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		addr := "127.0.0.1:0"
		p := startPod(t, startKafka(t), "a", cmdtest.ClosedAddr, "namespace=default", "gossip="+addr, "peer="+addr)
		p.awaitLease(scopedGroup(p))
		p.stopWatcher()
		cmdtest.Produce(t, p.Addr(), "numbers", 0, 1)
		cmdtest.CommitAndFetch(t, p.Addr(), "readers", "numbers", 3)
		var closed disconnects
		client := cmdtest.Client(t, p.Addr(), kgo.WithHooks(&closed), kgo.ConnIdleTimeout(wait.Timeout))
		use := func() {
			wait.NoError(t, func() error {
				offsets, err := kadm.NewClient(client).FetchOffsets(t.Context(), "readers")
				if o, _ := offsets.Lookup("numbers", 0); err == nil && o.At != 3 {
					t.Fatalf("the offsets are %+v", offsets)
				}
				return err
			})
			if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "numbers"}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		use()
		for i, source := range []string{"local replica", "upstream offsets"} {
			staleBefore := []time.Time{{}, time.Now().Add(time.Hour)}[i]
			before, topicID := p.node().Status(), p.offsetsTopic.ID()
			plan := recovery.Plan{Action: recovery.RecoverReplica, Ancestor: before.ClusterID, StaleBefore: staleBefore}
			if err := p.replaceCore(recovery.Order{Plan: plan, Deadline: time.Now().Add(time.Hour)}); err != nil {
				t.Fatal(err)
			}
			use()
			after := p.node().Status()
			if after.GossipAddr != before.GossipAddr || after.PeerAddr != before.PeerAddr ||
				!replicate.Supersedes(after.ClusterID, before.ClusterID) || p.offsetsTopic.ID() == topicID {
				t.Errorf("%s: the node has changed from %+v to %+v", source, before, after)
			}
			if strings.Count(p.log.String(), "recovering from the "+source) != 1 || closed.Load() > 0 {
				t.Errorf("%s: unexpected log, or %d closed connections", source, closed.Load())
			}
			wait.For(t, "the broker ports are saved again", func() bool {
				saved, _ := p.node().Local().Get("proxy/brokers")
				return saved != nil
			})
		}
	})
}

func TestSessionsCountFromTheLatestSignOfTheLostCluster(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	for name, c := range map[string]struct {
		report        *coordinator.SilenceReport
		renewed, want time.Time
	}{
		"its last report":                {&coordinator.SilenceReport{At: at(200)}, at(199), at(200)},
		"its lease, after a partition":   {&coordinator.SilenceReport{At: at(200)}, at(300), at(300)},
		"the start of this process":      {nil, time.Time{}, at(100)},
		"its lease, if that lasted more": {nil, at(150), at(150)},
	} {
		if got := silenceAtLoss(c.report, at(100), c.renewed); !got.At.Equal(c.want) {
			t.Errorf("%s: got %v", name, got.At.Unix())
		}
	}
}
