//go:build e2e

package limits

import (
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// container is a sidecar with default settings and memoryLimit, in front of the large cluster.
type container struct {
	*lab.Sidecar
	t      *testing.T
	cgroup *lab.MemoryLimit
}

func startContainer(t *testing.T, kafka *bigkafka.Cluster) container {
	t.Helper()
	cgroup, err := lab.NewMemoryLimit("large", memoryLimit)
	rig.Check(t, err)
	t.Cleanup(cgroup.Remove)

	s := rig.NewSidecar(t, kafka.Addr())
	s.Port, err = loopback.Reserve(1 + bigkafka.Large.Brokers)
	rig.Check(t, err)
	cgroup.Confine(s)
	rig.Check(t, s.Up())
	return container{s, t, cgroup}
}

// exec runs a command in the container, and returns its output.
func (c container) exec(args ...string) string {
	c.t.Helper()
	binary, err := lab.Binary()
	rig.Check(c.t, err)
	cmd := exec.CommandContext(c.t.Context(), binary, args...)
	c.cgroup.Enter(cmd)
	out, _ := cmd.CombinedOutput()
	return string(out)
}

// checkMemory checks that the sidecar has survived, and that the container has needed at most this many MiB.
func (c container) checkMemory(most int64) {
	c.t.Helper()
	rig.Check(c.t, c.cgroup.Check())
	peak, _ := c.cgroup.PeakPinned()
	c.t.Logf("the container's peak was %d MiB", peak>>20)
	if !c.Alive() || peak>>20 > most {
		c.t.Errorf("the sidecar is alive: %v; want it to stay within %d MiB", c.Alive(), most)
	}
}

func TestLargeClusterFitsInLittleMemory(t *testing.T) {
	kafka := bigkafka.New(t, bigkafka.Large, kfake.SeedTopics(4, "orders"))

	t.Run("a KIP-848 consumer with a regex", func(t *testing.T) {
		c := startContainer(t, kafka)
		kafka.DelayLists(2 * time.Second)
		defer kafka.SetDelay(nil)

		// franz-go would match the regex itself.
		client := cmdtest.Client(t, c.Addr())
		heartbeat := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		heartbeat.Group, heartbeat.MemberID, heartbeat.SubscribedTopicRegex = "regex", "member", new("ord.*")
		heartbeat.RebalanceTimeoutMillis, heartbeat.Topics = 60_000, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		wait.For(t, "an assignment", func() bool {
			rig.Check(t, c.cgroup.Check())
			resp, err := heartbeat.RequestWith(rig.Context(t), client)
			if err != nil || resp.ErrorCode != 0 {
				return false
			}
			heartbeat.MemberEpoch = resp.MemberEpoch
			return resp.Assignment != nil && len(resp.Assignment.Topics) == 1
		})
		c.checkMemory(64)
	})

	t.Run("32 sarama clients start together", func(t *testing.T) {
		c := startContainer(t, kafka)
		config := sarama.NewConfig()
		config.Net.ReadTimeout = 5 * time.Minute // the fake brokers share one core
		var clients sync.WaitGroup
		for range 32 {
			clients.Go(func() {
				client, err := sarama.NewClient([]string{c.Addr()}, config)
				if err != nil {
					t.Error(err)
					return
				}
				defer client.Close()
				topics, _ := client.Topics()
				topics = slices.DeleteFunc(topics, func(name string) bool { return strings.HasPrefix(name, lookup.OwnPrefix) })
				if len(topics) != bigkafka.Large.Topics+2 { // with "orders" and __consumer_offsets
					t.Errorf("got %d topics, want all", len(topics))
				}
			})
		}
		clients.Wait()
		c.checkMemory(96)
	})

	t.Run("commands", func(t *testing.T) {
		c := startContainer(t, kafka)
		cmdtest.Produce(t, kafka.Addr(), "orders", 0, 1)
		cmdtest.CommitAndFetch(t, c.Addr(), "app", "orders", 0, kgo.ClientID("app"))
		for want, args := range map[string][]string{
			"did you mean orders?": {"groups", "seek", "app", "--topic", "ordres", "--to", "earliest", "--bootstrap", c.Addr()},
			"topics, all readable": {"doctor", "--upstream", kafka.Addr(), "--data-dir", rig.TempDir(t, "doctor")},
			bigkafka.Group(4999):   {"groups", "list", "--bootstrap", kafka.Addr()},
		} {
			output := c.exec(args...)
			if !strings.Contains(output, want) {
				t.Errorf("%v: want %q in:\n%s", args, want, output[max(0, len(output)-2000):])
			}
		}
		c.checkMemory(128)
	})
}
