package scaletest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The groups that the operations work on. Both have offsets in all of the application's topics.
const (
	StoppedGroup = "stopped"
	RunningGroup = "running"
)

const heartbeatInterval = 2 * time.Second

// Sidecar is the sidecar of a workload.
type Sidecar struct {
	Listen, Admin, HTTP string
	// Command runs the program with these arguments.
	Command func(args []string) (code int, stdout, stderr string)
}

// Workload is an application with its Kafka cluster and its sidecar.
type Workload struct {
	Kafka *bigkafka.Cluster

	size    Size
	host    hostnet.Host
	dir     string // for files that commands write
	topics  []string
	sidecar Sidecar
	began   time.Time // before the first record
	midway  time.Time // in the middle of StoppedGroup's commits

	stopMembers func()
}

// Start starts the Kafka cluster and fills the application's topics. The caller starts a sidecar, calls Load, and finally
// Close.
func Start(host hostnet.Host, size Size, dir string) (*Workload, error) {
	w := &Workload{size: size, host: host, dir: dir, began: time.Now().Add(-time.Second), stopMembers: func() {}}
	for i := range size.Topics {
		w.topics = append(w.topics, fmt.Sprint("orders-", i))
	}

	var err error
	if w.Kafka, err = bigkafka.Start(host, size.Cluster, kfake.SeedTopics(int32(size.Partitions), w.topics...)); err != nil {
		return nil, err
	}
	if err := w.produce(); err != nil {
		w.Close()
		return nil, err
	}
	return w, nil
}

// Close stops the members and the Kafka cluster.
func (w *Workload) Close() {
	w.stopMembers()
	w.Kafka.Close()
}

func (w *Workload) connect(addr string, opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.Dialer(w.host.Connect), kgo.DisableClientMetrics())...)
}

// produce writes a record for each commit, and one more that is left as lag.
func (w *Workload) produce() error {
	var records []*kgo.Record
	for _, topic := range w.topics {
		for partition := range int32(w.size.Partitions) {
			for range w.size.Commits + 1 {
				records = append(records, &kgo.Record{Topic: topic, Partition: partition, Value: []byte("order")})
			}
		}
	}

	client, err := w.connect(w.Kafka.Addr(), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MaxBufferedRecords(len(records)), kgo.ProducerLinger(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer client.Close()
	return client.ProduceSync(context.Background(), records...).FirstErr()
}

// Load creates the application's groups in the sidecar, and starts the members.
func (w *Workload) Load(sidecar Sidecar) error {
	w.sidecar = sidecar
	client, err := w.connect(sidecar.Listen)
	if err != nil {
		return err
	}
	w.stopMembers = client.Close

	for offset := 1; offset <= w.size.Commits; offset++ {
		if err := commit(client, StoppedGroup, w.topics, w.size.Partitions, offset); err != nil {
			return err
		}
		if offset == w.size.Commits/2 {
			// Commands take whole seconds.
			time.Sleep(time.Second)
			w.midway = time.Now()
			time.Sleep(time.Second)
		}
	}
	if err := commit(client, RunningGroup, w.topics, w.size.Partitions, w.size.Commits); err != nil {
		return err
	}

	errs := make([]error, w.size.Groups)
	var commits sync.WaitGroup
	for i := range errs {
		commits.Go(func() { errs[i] = commit(client, fmt.Sprint("other-", i), w.topics[:1], 2, w.size.Commits) })
	}
	commits.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return w.startMembers(client)
}

// commit commits one offset in the first partitions of the topics. It retries, because a first commit waits for an import.
func commit(client *kgo.Client, group string, topics []string, partitions, offset int) error {
	offsets := kadm.Offsets{}
	for _, topic := range topics {
		for partition := range int32(partitions) {
			offsets.AddOffset(topic, partition, int64(offset), -1)
		}
	}
	return wait.Until(func() error { return kadm.NewClient(client).CommitAllOffsets(context.Background(), group, offsets) })
}

// startMembers joins RunningGroup with KIP-848 members that accept every assignment, but do not fetch. They share the
// client, which it closes when they stop.
func (w *Workload) startMembers(client *kgo.Client) error {
	members := make([]*kmsg.ConsumerGroupHeartbeatRequest, w.size.Members)
	for i := range members {
		members[i] = kmsg.NewPtrConsumerGroupHeartbeatRequest()
		members[i].Group = RunningGroup
		members[i].MemberID = fmt.Sprint("member-", i)
	}

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	w.stopMembers = func() {
		cancel()
		running.Wait()
		client.Close()
	}
	running.Go(func() {
		for isRunning := true; isRunning; isRunning = sleep.For(ctx, heartbeatInterval) {
			for _, member := range members {
				w.heartbeat(ctx, client, member)
			}
		}
	})

	return wait.Until(func() error {
		described, err := kadm.NewClient(client).DescribeConsumerGroups(ctx, RunningGroup)
		if g := described[RunningGroup]; err == nil && (g.State != "Stable" || len(g.Members) != len(members)) {
			return fmt.Errorf("the group is %s with %d members", g.State, len(g.Members))
		}
		return err
	})
}

// heartbeat sends a member's heartbeat, and changes it into the next one.
func (w *Workload) heartbeat(ctx context.Context, client *kgo.Client, member *kmsg.ConsumerGroupHeartbeatRequest) {
	if member.MemberEpoch == 0 {
		member.SubscribedTopicNames = w.topics
		member.RebalanceTimeoutMillis = 300_000
		member.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}

	resp, err := member.RequestWith(ctx, client)
	switch {
	case err != nil:
		return
	case resp.ErrorCode == kerr.UnknownMemberID.Code || resp.ErrorCode == kerr.FencedMemberEpoch.Code:
		member.MemberEpoch = 0
		return
	case resp.ErrorCode != 0:
		return
	}

	member.MemberEpoch = resp.MemberEpoch
	member.SubscribedTopicNames = nil
	member.Topics = nil
	if resp.Assignment != nil {
		member.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, t := range resp.Assignment.Topics {
			member.Topics = append(member.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.TopicID, Partitions: t.Partitions})
		}
	}
}
