//go:build e2e

package migration

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The brokers allow more than Kafka's defaults. One sidecar may read their limits, and another may not.
func TestGroupsKeepWorkingWithinTheBrokersLimits(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{
		"group.min.session.timeout.ms": "4000", "group.max.session.timeout.ms": "2400000",
		"offset.metadata.max.bytes": "8192", "group.consumer.max.session.timeout.ms": "120000",
	}})
	informed := rig.StartSidecar(t, k, "--cluster", "informed")
	uninformed := rig.NewSidecar(t, hideBrokerConfigs(t, k), "--cluster", "uninformed")
	rig.Check(t, uninformed.Up())

	type need struct {
		option kgo.Opt
		flag   string
	}
	needs := map[string]need{
		"short":    {kgo.SessionTimeout(4 * time.Second), "--group-min-session-timeout 4s"},
		"long":     {kgo.SessionTimeout(35 * time.Minute), "--group-max-session-timeout 35m"},
		"metadata": {kgo.WithContext(withMetadata(t.Context(), 6000)), "--offset-metadata-max-bytes"},
	}
	keepsWorking := func(t *testing.T, c *latestConsumer, name string) {
		c.waitUntilReading(t, newProducer(t, k, name))
		rig.WaitCaughtUp(t, rig.NewAdmin(t, k.Addrs()), name, name)
	}

	rig.RunEach(t, needs, len(needs), func(t *testing.T, name string, need need) {
		adopted := rig.CreateTopic(t, k, name+"-adopted", 1)
		relayed := rig.CreateTopic(t, k, name+"-relayed", 1)
		a := relayThrough(t, k, informed, adopted, need.option)
		r := relayThrough(t, k, uninformed, relayed, need.option)
		keepsWorking(t, a, adopted)
		keepsWorking(t, r, relayed)

		rig.WaitOwner(t, informed, adopted, "here", "")
		keepsWorking(t, a, adopted)

		rig.WaitExplained(t, uninformed, relayed, "cannot be adopted", need.flag, "DescribeConfigs")
		out, err := rig.TryCLI(t, "adopt", relayed, "--execute", "--bootstrap", uninformed.Addr())
		if err == nil || !strings.Contains(out+err.Error(), need.flag) {
			t.Errorf("adopt has returned %v:\n%s", err, out)
		}
		rig.CheckOwner(t, uninformed, relayed, "upstream", "members")
		keepsWorking(t, r, relayed)
	})

	t.Run("a KIP-848 session", func(t *testing.T) {
		local := rig.NewClient(t, informed.Addr())
		setSessionTimeout(t, local, "patient", "90000")
		waitSessionTimeout(t, local, "patient", "90000")
	})

	t.Run("a new group", func(t *testing.T) {
		name := rig.CreateTopic(t, k, "new", 1)
		keepsWorking(t, consumeFromLatest(t, uninformed.Addr(), name, needs["short"].option), name)
	})

	t.Run("the advice works", func(t *testing.T) {
		name := rig.CreateTopic(t, k, "advised", 1)
		s := rig.NewSidecar(t, hideBrokerConfigs(t, k), "--cluster", "advised", "--group-min-session-timeout", "4s")
		rig.Check(t, s.Up())
		keepsWorking(t, consumeFromLatest(t, s.Addr(), name, needs["short"].option), name)
		rig.CheckOwner(t, s, name, "here", "")
	})

	t.Run("more is still refused", func(t *testing.T) {
		join := &kmsg.JoinGroupRequest{Group: "hasty", SessionTimeoutMillis: 3000, ProtocolType: "consumer"}
		cl := rig.NewClient(t, informed.Addr())
		wait.For(t, "a refusal", func() bool {
			resp, err := join.RequestWith(rig.Context(t), cl)
			return err == nil && errors.Is(kerr.ErrorForCode(resp.ErrorCode), kerr.InvalidSessionTimeout)
		})
	})
}

// withMetadata makes a client with this context commit n bytes of metadata.
func withMetadata(ctx context.Context, n int) context.Context {
	return kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
		for _, topic := range req.Topics {
			for i := range topic.Partitions {
				topic.Partitions[i].Metadata = new(strings.Repeat("x", n))
			}
		}
		return nil
	})
}

// hideBrokerConfigs returns an address of k at which the login lacks DescribeConfigs on the cluster.
func hideBrokerConfigs(t *testing.T, k *lab.Kafka) string {
	relay := &lab.Relay{OnResponse: func(e *lab.Exchange) error {
		if e.Key != kmsg.DescribeConfigs {
			return nil
		}
		return e.EditResponse(func(response kmsg.Response) {
			resources := response.(*kmsg.DescribeConfigsResponse).Resources
			for i := range resources {
				if resources[i].ResourceType == kmsg.ConfigResourceTypeBroker {
					resources[i].ErrorCode = kerr.ClusterAuthorizationFailed.Code
					resources[i].Configs = nil
				}
			}
		})
	}}
	rig.Check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	return relay.Addr()
}
