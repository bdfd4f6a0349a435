//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// One member stops polling, so that a new member has to wait for the rebalance. Later the new member is killed.
func TestExplainNamesSlowAndKilledMembers(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k)
	name := createTopic(t, k, "explained", partitions)
	produce(t, s.Addr(), name, 0, 10)
	slow := newClient(t, s.Addr(), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name),
		kgo.ClientID("slow"), kgo.Balancers(kgo.RangeBalancer()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.BlockRebalanceOnPoll())
	for fetches := slow.PollFetches(waitContext(t)); fetches.Empty(); fetches = slow.PollFetches(waitContext(t)) {
		slow.AllowRebalance()
	}
	killed := allClients()["sarama"].consume(t, s.Addr(), name, name) // its session timeout is 6s
	t.Cleanup(killed.Kill)
	waitProblemExplained(t, s, name,
		"because sarama at 127.0.0.1 joined. 1 of 2 members joined so far. It is waiting for slow at 127.0.0.1",
		"slow at 127.0.0.1 (leader) has been holding up the rebalance",
		"it still sends heartbeats, so it is probably processing", "slow at 127.0.0.1 polls too rarely")
	slow.AllowRebalance()
	wait.NoError(t, func() error {
		if len(killed.assignment()) == 0 {
			return fmt.Errorf("the new member has no partitions yet: %s", killed.Tail(5))
		}
		return nil
	})
	killed.Kill()
	waitExplained(t, s, name,
		"sarama at 127.0.0.1 sent no heartbeat for 6s", "The group is healthy. It has 1 member")

	binary, err := lab.Binary()
	check(t, err)
	out, err := lab.Run(nil, binary, "doctor", "--upstream", k.Addrs(), "--admin", s.AdminAddr(),
		"--listen", s.Addr(), "--http", "off", "--gossip", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--data-dir", s.Dir)
	if err != nil || !strings.Contains(out, "of the upstream cluster's clock") {
		t.Errorf("%v\n%s", err, out)
	}
}

// waitExplained waits until the output of 'groups explain' contains all of wants, and returns it.
func waitExplained(t *testing.T, s *lab.Sidecar, name string, wants ...string) (out string) {
	t.Helper()
	binary, err := lab.Binary()
	check(t, err)
	wait.NoError(t, func() error {
		out, err = lab.Run(nil, binary, "groups", "explain", name, "--admin", s.AdminAddr())
		for _, want := range wants {
			if err == nil && !strings.Contains(out, want) {
				err = fmt.Errorf("missing %q in:\n%s", want, out)
			}
		}
		return err
	})
	return out
}

// waitProblemExplained is like waitExplained, and checks that the output does not call the group healthy.
func waitProblemExplained(t *testing.T, s *lab.Sidecar, name string, wants ...string) {
	t.Helper()
	if out := waitExplained(t, s, name, wants...); strings.Contains(out, "is healthy") {
		t.Errorf("the group is called healthy:\n%s", out)
	}
}

// librdkafka leaves the group after max.poll.interval.ms without giving a reason.
func TestExplainNamesConsumerThatStopsPolling(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--lag-every", "1s")
	name := createTopic(t, k, "hung", 1)
	produce(t, s.Addr(), name, 0, 100)
	hung, err := lab.StartCommand("hung", pythonScript("librdkafka.py")(t, "hang", s.Addr(), name, name))
	check(t, err)
	t.Cleanup(hung.Kill)
	waitExplained(t, s, name, "hangs at 127.0.0.1 (probably exceeded max.poll.interval.ms of 15s) left",
		"hangs at 127.0.0.1 exceeded its max.poll.interval.ms (now 15s)")
}
