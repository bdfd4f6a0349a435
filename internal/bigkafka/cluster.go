package bigkafka

import (
	"context"
	"fmt"
	"net"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// Partitions is the partition count of the other teams' topics.
const Partitions = 10

// Size is what a cluster has besides the topics and groups of the test.
type Size struct {
	Brokers int
	Topics  int // see Topic
	Groups  int // see Group; each is empty, and has offsets in the topic with its number
}

// Large is the size that the manual promises. Its list of all topics has about 10 MB.
var Large = Size{Brokers: 100, Topics: 20_000, Groups: 5_000}

// Topic returns the name of another team's topic.
func Topic(i int) string { return fmt.Sprintf("team-%03d.service.events-%05d", i%200, i) }

// Group returns the name of another team's group.
func Group(i int) string { return fmt.Sprintf("team-%03d.consumer-%05d", i%200, i) }

// Cluster is a running cluster. Its methods may be called from any goroutine.
type Cluster struct {
	*kfake.Cluster
	meter
	host hostnet.Host
}

// New starts a cluster on the test's network, which stops when the test ends. opts can add the test's own topics.
func New(t testing.TB, size Size, opts ...kfake.Opt) *Cluster {
	t.Helper()
	c, err := Start(memnet.Net(t), size, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// Start starts a cluster on a host's loopback interface. The caller closes it.
func Start(host hostnet.Host, size Size, opts ...kfake.Opt) (*Cluster, error) {
	c := &Cluster{host: host}
	listen := func(network, addr string) (net.Listener, error) {
		l, err := host.Listen(network, addr)
		return meteredListener{l, &c.meter}, err
	}

	all := []kfake.Opt{kfake.NumBrokers(size.Brokers), kfake.ListenFn(listen), kfake.SeedTopics(1, "__consumer_offsets")}
	for i := range size.Topics {
		all = append(all, kfake.SeedTopics(Partitions, Topic(i)))
	}

	var err error
	if c.Cluster, err = kfake.NewCluster(append(all, opts...)...); err != nil {
		return nil, err
	}
	if err := c.addGroups(size); err != nil {
		c.Close()
		return nil, err
	}
	c.TakeCounts()
	return c, nil
}

// Addr returns the address of one broker.
func (c *Cluster) Addr() string { return c.ListenAddrs()[0] }

func (c *Cluster) addGroups(size Size) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Addr()), kgo.Dialer(c.host.Connect), kgo.MaxVersions(kversion.V3_0_0()))
	if err != nil {
		return err
	}
	defer client.Close()

	for i := range size.Groups {
		if err := Commit(client.Broker(int(c.CoordinatorFor(Group(i)))), Group(i), Topic(i%size.Topics), Partitions, 0); err != nil {
			return err
		}
	}
	return nil
}

// Commit commits one offset in a topic's first partitions, without joining the group. to must use topic names.
func Commit(to kmsg.Requestor, group, topic string, partitions int, offset int64) error {
	committed := kmsg.OffsetCommitRequestTopic{Topic: topic}
	for p := range int32(partitions) {
		committed.Partitions = append(committed.Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: offset, LeaderEpoch: -1})
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = group
	req.Topics = append(req.Topics, committed)

	resp, err := req.RequestWith(context.Background(), to)
	if err == nil {
		err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("commit for group %s: %w", group, err)
	}
	return nil
}
