package groups_test

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// editMetadata makes a broker respond to Metadata with itself and topic a, as changed by edit.
func editMetadata(t *testing.T, kafka *kfake.Cluster, edit func(*kmsg.MetadataResponse)) {
	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("a")}}}
	original, err := req.RequestWith(t.Context(), cmdtest.Client(t, kafka.ListenAddrs()[0]))
	if err != nil {
		t.Fatal(err)
	}
	edit(original)
	kafka.ControlKey(kmsg.Metadata.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		kafka.KeepControl()
		requested := req.(*kmsg.MetadataRequest).Topics
		resp := *original
		resp.Version = req.GetVersion()
		resp.Topics = slices.DeleteFunc(slices.Clone(resp.Topics), func(known kmsg.MetadataResponseTopic) bool {
			return !slices.ContainsFunc(requested, func(wanted kmsg.MetadataRequestTopic) bool {
				return *wanted.Topic == *known.Topic
			})
		})
		return &resp, nil, true
	})
}

func TestHungBrokersFailOnlyWhatNeedsThem(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		hung, err := memnet.Net(t).Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer hung.Close()
		kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(4, "a"))
		addr := kafka.ListenAddrs()[0]
		cmdtest.FillTopic(t, addr, "a")
		cmdtest.Commit(t, addr, "a", 5, "g")
		editMetadata(t, kafka, func(resp *kmsg.MetadataResponse) {
			port := int32(hung.Addr().(*net.TCPAddr).Port)
			for id := range int32(9) {
				broker := kmsg.MetadataResponseBroker{NodeID: 1 + id, Host: "127.0.0.1", Port: port}
				resp.Brokers = append(resp.Brokers, broker)
			}
			for i, p := range resp.Topics[0].Partitions {
				if p.Partition == 3 {
					resp.Topics[0].Partitions[i].Leader = 1
				}
			}
		})

		g := &liveGroup{t: t}
		at := fmt.Sprintf(" --bootstrap %s,%s", hung.Addr(), addr)
		g.expect("seek g --topic a:0 --to earliest --execute"+at, exit.OK, "1 offset changed")
		g.expect("seek g --topic a:1 --to 0s --execute"+at, exit.OK, "g +a +1 +5 +10")
		g.expect("describe g -o csv"+at, exit.OK, "g,a,0,0,10,10")
		g.expect("peek g --topic a:0"+at, exit.OK)
		g.expect("export --group g"+at, exit.OK, "g,a,1,10")
		g.expect("delete g --execute"+at, exit.OK, "Deleted group")
		g.expect("delete g"+at, exit.Failed, "has no group")
	})
}

func TestListAndExportSayWhatIsMissing(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		const closedPort = 1
		for want, edit := range map[string]func(*kmsg.MetadataResponse){
			"groups on broker 1: .*advertised.listeners": func(resp *kmsg.MetadataResponse) {
				broker := kmsg.MetadataResponseBroker{NodeID: 1, Host: "127.0.0.1", Port: closedPort}
				resp.Brokers = append(resp.Brokers, broker)
			},
			"groups in __consumer_offsets-1: there is no leader": func(resp *kmsg.MetadataResponse) {
				resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{
					Topic:      new(group.OffsetsTopic),
					Partitions: []kmsg.MetadataResponseTopicPartition{{}, {Partition: 1, Leader: -1}},
				})
			},
			"groups in some partitions of __consumer_offsets": func(resp *kmsg.MetadataResponse) {
				resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{
					Topic: new(group.OffsetsTopic), ErrorCode: kerr.TopicAuthorizationFailed.Code,
				})
			},
		} {
			kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(2, "a"))
			addr := kafka.ListenAddrs()[0]
			cmdtest.Commit(t, addr, "a", 0, "g")
			editMetadata(t, kafka, edit)
			kafka.ControlKey(kmsg.FindCoordinator.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				kafka.KeepControl()
				resp := req.ResponseKind().(*kmsg.FindCoordinatorResponse)
				resp.Coordinators = []kmsg.FindCoordinatorResponseCoordinator{
					{ErrorCode: kerr.CoordinatorNotAvailable.Code},
				}
				return resp, nil, group.PartitionOf(req.(*kmsg.FindCoordinatorRequest).CoordinatorKeys[0]) == 1
			})

			g := &liveGroup{t: t}
			g.expect("list --bootstrap "+addr, exit.Partial, "g +Empty", want)
			g.expect("export --bootstrap "+addr, exit.Partial, "g,a,1,0", want)
			g.expect("export --group g --bootstrap "+addr, exit.OK, "g,a,1,0")
		}
	})
}

// With tiered storage, a broker may take 30 s to find a time.
func TestSeekWaitsForSlowLookupOfATime(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t)
		addr := kafka.ListenAddrs()[0]
		cmdtest.Produce(t, addr, "t", 0, 10)
		kafka.ControlKey(kmsg.ListOffsets.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			if req.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0].Timestamp >= 0 {
				kafka.SleepControl(func() { time.Sleep(29 * time.Second) })
			}
			return nil, nil, false
		})
		(&liveGroup{t: t}).expect("seek g --topic t --to 1h --execute --bootstrap "+addr, exit.OK, `g +t +0 +- +0\n`)
	})
}
