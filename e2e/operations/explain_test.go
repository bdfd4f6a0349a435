//go:build e2e

package operations

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// One member stops polling, so that a new member has to wait for the rebalance. Later the new member is killed.
func TestExplainNamesSlowAndKilledMembers(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	name := rig.CreateTopic(t, k, "explained", rig.Partitions)
	rig.Produce(t, s.Addr(), name, 0, 10)
	slow := rig.NewClient(t, s.Addr(), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name),
		kgo.ClientID("slow"), kgo.Balancers(kgo.RangeBalancer()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.BlockRebalanceOnPoll())
	for fetches := slow.PollFetches(rig.Context(t)); fetches.Empty(); fetches = slow.PollFetches(rig.Context(t)) {
		slow.AllowRebalance()
	}
	killed := rig.AllClients()["sarama"].Consume(t, s.Addr(), name, name) // its session timeout is 6s
	t.Cleanup(killed.Kill)
	rig.WaitProblemExplained(t, s, name,
		"because sarama at 127.0.0.1 joined. 1 of 2 members joined so far. It is waiting for slow at 127.0.0.1",
		"slow at 127.0.0.1 (leader) has been holding up the rebalance",
		"it still sends heartbeats, so it is probably processing", "slow at 127.0.0.1 polls too rarely")
	slow.AllowRebalance()
	wait.NoError(t, func() error {
		if len(killed.Assignment()) == 0 {
			return fmt.Errorf("the new member has no partitions yet: %s", killed.Tail(5))
		}
		return nil
	})
	killed.Kill()
	rig.WaitExplained(t, s, name,
		"sarama at 127.0.0.1 sent no heartbeat for 6s", "Whether the group keeps up is not known yet. It has 1 member")

	binary, err := lab.Binary()
	rig.Check(t, err)
	out, err := lab.Run(nil, binary, "doctor", "--upstream", k.Addrs(), "--admin", s.AdminAddr(),
		"--listen", s.Addr(), "--http", "off", "--gossip", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--data-dir", s.Dir)
	if err != nil || !strings.Contains(out, "of the upstream cluster's clock") {
		t.Errorf("%v\n%s", err, out)
	}
}

// librdkafka leaves the group after max.poll.interval.ms without giving a reason.
func TestExplainNamesConsumerThatStopsPolling(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--lag-every", "1s")
	name := rig.CreateTopic(t, k, "hung", 1)
	rig.Produce(t, s.Addr(), name, 0, 100)
	hung, err := lab.StartCommand("hung", rig.PythonScript("librdkafka.py")(t, "hang", s.Addr(), name, name))
	rig.Check(t, err)
	t.Cleanup(hung.Kill)
	rig.WaitExplained(t, s, name, "hangs at 127.0.0.1 (probably exceeded max.poll.interval.ms of 15s) left",
		"hangs at 127.0.0.1 exceeded its max.poll.interval.ms (now 15s)")
}

func TestDoctorRecognizesRedpanda(t *testing.T) {
	t.Parallel()
	r := rig.StartRedpanda(t, rig.SharedKafka(t, lab.Newest))
	s := rig.NewSidecar(t, r.Addr())
	rig.Check(t, s.Up())
	out, err := rig.TryCLI(t, "doctor", "--upstream", r.Addr(), "--admin", s.AdminAddr(), "--listen", s.Addr(),
		"--http", "off",
		"--gossip", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--data-dir", s.Dir)
	rig.Check(t, err)
	rig.CheckContains(t, out, "Redpanda", "topic ids")
}
