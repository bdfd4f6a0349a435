//go:build e2e

package operations

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// expectGroups runs a 'groups' subcommand, checks its exit status and its output, and returns the output.
func expectGroups(t *testing.T, addr, command string, status int, wants ...string) string {
	t.Helper()
	start := time.Now()
	out, err := rig.TryCLI(t, strings.Fields("groups "+command+" --bootstrap "+addr)...)
	t.Logf("groups %s took %v:\n%s", command, time.Since(start), out)

	if status == 0 && err != nil {
		t.Error(err)
	} else if status != 0 {
		rig.CheckContains(t, fmt.Sprint(err), fmt.Sprint("exit status ", status))
	}
	rig.CheckContains(t, out, wants...)
	return out
}

// logKafkasTool logs what kafka-consumer-groups does in the same situation, in the long form of a test.
func logKafkasTool(t *testing.T, addr, args string) {
	t.Helper()
	if !rig.Long {
		return
	}
	start := time.Now()
	tool := strings.Fields(rig.GroupsTool + " --bootstrap-server " + addr + " " + args)
	out, err := lab.Run(nil, "java", rig.Paths(t).Java(lab.Newest, "96m", tool...)...)
	t.Logf("kafka-consumer-groups %s took %v (%v):\n%.500s", args, time.Since(start), err, out)
}

// splitCluster is two brokers, each with the only replica of some groups and of one partition of topic t.
type splitCluster struct {
	*lab.Kafka
	good, bad *lab.Broker
	groups    map[int][]string // by broker
	partition int32            // on the good broker
}

func startSplitCluster(t *testing.T, version string) *splitCluster {
	// The second broker is no controller, and the cluster does not notice for a while that it hangs.
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Version: version, Props: map[string]string{
		"broker.session.timeout.ms": "120000", "zookeeper.session.timeout.ms": "10000",
		"controlled.shutdown.max.retries": "1",
	}})
	bad, err := k.Add()
	rig.Check(t, err)
	c := &splitCluster{Kafka: k, good: k.Brokers[0], bad: bad, groups: map[int][]string{}}

	admin := rig.NewAdmin(t, c.good.Addr())
	_, err = admin.CreateTopic(rig.Context(t), 2, 1, nil, "t")
	rig.Check(t, err)
	rig.Produce(t, c.good.Addr(), "t", 0, 100)
	topics, err := admin.ListTopics(rig.Context(t), "t")
	rig.Check(t, err)
	if int(topics["t"].Partitions[1].Leader) == c.good.ID {
		c.partition = 1
	}

	for i := range 30 {
		id := fmt.Sprintf("g%02d", i)
		rig.SeedOffset(t, admin, "t", 20, id)
		found := admin.FindGroupCoordinators(rig.Context(t), id)[id]
		rig.Check(t, found.Err)
		c.groups[int(found.NodeID)] = append(c.groups[int(found.NodeID)], id)
	}
	return c
}

func TestGroupsCommandsOnHalfBrokenCluster(t *testing.T) {
	t.Parallel()
	for _, version := range []string{lab.Newest, lab.Oldest} {
		t.Run(version, func(t *testing.T) {
			if version == lab.Oldest {
				rig.LongOnly(t, "it starts a second cluster")
			}
			c := startSplitCluster(t, version)
			t.Run("hung", c.testHungBroker)
			t.Run("leaderless", c.testLeaderlessGroups)
		})
	}
}

func (c *splitCluster) testHungBroker(t *testing.T) {
	rig.Check(t, c.bad.Signal(syscall.SIGSTOP))
	defer func() { rig.Check(t, c.bad.Signal(syscall.SIGCONT)) }()

	seeds := c.bad.Addr() + "," + c.good.Addr()
	target := fmt.Sprintf("%s --topic t:%d", c.groups[c.good.ID][0], c.partition)
	for offset := range 10 {
		expectGroups(t, seeds, fmt.Sprint("seek ", target, " --execute --to ", offset), 0, "1 offset changed")
	}
	expectGroups(t, seeds, "undo "+target+" --to 0s", 0, "1 already correct")
	expectGroups(t, seeds, "export", 3, c.groups[c.good.ID][1]+",t,0,20")
	logKafkasTool(t, seeds, "--reset-offsets --to-earliest --execute --group "+target)
}

func (c *splitCluster) testLeaderlessGroups(t *testing.T) {
	rig.Check(t, c.Ready())
	addr := c.good.Addr()
	kept := c.groups[c.good.ID][1]
	lost := c.groups[c.bad.ID][0]

	s := rig.StartSidecar(t, c.Kafka)
	rig.SeedOffset(t, rig.NewAdmin(t, s.Addr()), "t", 20, slices.Concat(c.groups[c.good.ID], c.groups[c.bad.ID])...)
	rig.RunCLI(t, []string{"handover", lost, "--execute", "--bootstrap", s.Addr()})

	rig.Check(t, c.bad.Signal(syscall.SIGTERM))
	_, err := c.bad.Wait()
	rig.Check(t, err)
	wait.For(t, "the broker has left the cluster", func() bool {
		metadata, err := rig.FetchMetadata(addr, "t")
		return err == nil && len(metadata.Brokers) == 1
	})

	expectGroups(t, addr, "list", 3, kept, "groups in __consumer_offsets-", "no leader")
	expectGroups(t, addr, "export", 3, kept+",t,0,20", "groups in __consumer_offsets-")
	expectGroups(t, addr, "export --group "+kept, 0, kept+",t,0,20")
	logKafkasTool(t, addr, "--list")

	// Each of these waits for a coordinator.
	var commands sync.WaitGroup
	commands.Go(func() { expectGroups(t, addr, "describe "+lost, 1, "it has no coordinator") })
	commands.Go(func() { expectGroups(t, addr, "delete "+lost, 1, "it has no coordinator") })
	commands.Go(func() {
		out := expectGroups(t, s.Addr(), "export", 3, lost+": ")
		for _, id := range c.groups[c.good.ID] {
			rig.CheckContains(t, out, id+",t,0,20")
		}
	})
	commands.Wait()
}

func TestGroupsCommandsNameABadAdvertisedAddress(t *testing.T) {
	t.Parallel()
	closed, err := loopback.Reserve(1)
	rig.Check(t, err)
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{
		"advertised.listeners": fmt.Sprint("PLAINTEXT://127.0.0.1:", closed), "broker.session.timeout.ms": "60000",
	}})

	out := expectGroups(t, k.Addrs(), "list", 1, "advertised.listeners", fmt.Sprint(closed))
	if strings.Contains(out, "port-forward") {
		t.Error("a broker is taken for a sidecar")
	}
	logKafkasTool(t, k.Addrs(), "--list --timeout 5000")
}

func TestDescribeNamesADeniedTopic(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "secret", 1)
	client := rig.NewClient(t, k.Addrs())
	join := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	join.Group = name
	join.MemberID = "reader"
	join.RebalanceTimeoutMillis = 60_000
	join.SubscribedTopicNames = []string{name}
	join.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	wait.For(t, "the member has the partition", func() bool {
		resp, err := join.RequestWith(rig.Context(t), client)
		return err == nil && resp.Assignment != nil && len(resp.Assignment.Topics) > 0
	})
	expectGroups(t, k.Addrs(), "list -o csv --topic "+name, 0, "secret,Stable,1,")

	deny := kadm.NewACLs().Topics(name).ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(kadm.OpAll).Deny("User:ANONYMOUS").DenyHosts()
	_, err := kadm.NewClient(client).CreateACLs(rig.Context(t), deny)
	rig.Check(t, err)
	wait.For(t, "the topic is denied", func() bool {
		metadata, err := rig.FetchMetadata(k.Addrs(), name)
		return err == nil && metadata.Topics[0].ErrorCode == kerr.TopicAuthorizationFailed.Code
	})

	expectGroups(t, k.Addrs(), "describe "+name, 1, "grant Describe", "TOPIC_AUTHORIZATION_FAILED")
	expectGroups(t, k.Addrs(), "delete "+name, 1, "grant Describe")
	expectGroups(t, k.Addrs(), "list -o csv", 0, "secret,Stable,,", "grant Describe")
	logKafkasTool(t, k.Addrs(), "--describe --group "+name)
}
