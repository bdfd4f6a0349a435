//go:build e2e

package migration

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// latestConsumer is a cooperative member with auto.offset.reset=latest, which commits only what it has read.
type latestConsumer struct {
	*kgo.Client
	mu   sync.Mutex
	read map[int32]int // records by partition
}

func consumeFromLatest(t *testing.T, addr, name string, options ...kgo.Opt) *latestConsumer {
	var polling sync.WaitGroup
	t.Cleanup(polling.Wait)
	c := &latestConsumer{read: map[int32]int{}}
	c.Client = rig.NewClient(t, addr, slices.Concat([]kgo.Opt{
		kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		kgo.FetchMaxWait(100 * time.Millisecond), kgo.HeartbeatInterval(time.Second),
	}, options)...)

	polling.Go(func() {
		for t.Context().Err() == nil {
			fetches := c.PollFetches(t.Context())
			if fetches.IsClientClosed() {
				return
			}
			c.mu.Lock()
			fetches.EachRecord(func(r *kgo.Record) { c.read[r.Partition]++ })
			c.mu.Unlock()
		}
	})
	return c
}

func (c *latestConsumer) hasRead(partition int32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.read[partition] > 0
}

// waitUntilReading produces to partition 0 until the consumer reads it.
func (c *latestConsumer) waitUntilReading(t *testing.T, producer *kgo.Client) {
	t.Helper()
	c.mu.Lock()
	delete(c.read, 0)
	c.mu.Unlock()
	wait.For(t, "the consumer to read", func() bool {
		produceTo(t, producer, 0)
		return c.hasRead(0)
	})
}

func newProducer(t *testing.T, k *lab.Kafka, topic string) *kgo.Client {
	return rig.NewClient(t, k.Addrs(), kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))
}

func produceTo(t *testing.T, producer *kgo.Client, partition int32) {
	t.Helper()
	rig.Check(t, producer.ProduceSync(rig.Context(t), &kgo.Record{Partition: partition}).FirstErr())
}

// relayThrough starts a consumer at a sidecar, in a group that Kafka owns because it had a direct member.
func relayThrough(t *testing.T, k *lab.Kafka, s *lab.Sidecar, name string, options ...kgo.Opt) *latestConsumer {
	direct := consumeFromLatest(t, k.Addrs(), name, options...)
	upstream := rig.NewAdmin(t, k.Addrs())
	waitMembers := func(n int) {
		wait.For(t, fmt.Sprint(n, " members in Kafka"), func() bool {
			members, _ := rig.MemberClientIDs(t, upstream, name)
			return len(members) == n
		})
	}

	waitMembers(1)
	c := consumeFromLatest(t, s.Addr(), name, options...)
	waitMembers(2)
	direct.Close()
	return c
}

// Partition 1 gets its first record while its consumer has given it up.
func TestMigrationsSkipNoFirstRecord(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	kip848 := []kgo.Opt{kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer())}

	type story struct {
		isRelayed bool
		command   string
		options   []kgo.Opt
	}
	stories := map[string]story{
		"automatic-adoption": {isRelayed: true},
		"adopt":              {isRelayed: true, command: "adopt"},
		"adopt-kip848":       {command: "adopt", options: kip848},
		"handover":           {command: "handover"},
		"handover-kip848":    {command: "handover", options: kip848},
	}
	rig.RunEach(t, stories, len(stories), func(t *testing.T, name string, story story) {
		name = rig.CreateTopic(t, k, "first-record-"+name, 2)
		producer := newProducer(t, k, name)
		isArmed := make(chan struct{})
		produceFirst := sync.OnceFunc(func() { producer.ProduceSync(t.Context(), &kgo.Record{Partition: 1}) })

		options := append(story.options, kgo.OnPartitionsRevoked(func(ctx context.Context, cl *kgo.Client, lost map[string][]int32) {
			_ = cl.CommitUncommittedOffsets(ctx)
			select {
			case <-isArmed:
				if slices.Contains(lost[name], 1) {
					produceFirst()
				}
			default:
			}
		}))

		var c *latestConsumer
		if story.isRelayed {
			c = relayThrough(t, k, s, name, options...)
		} else {
			if story.command == "adopt" {
				rig.SeedOffset(t, rig.NewAdmin(t, k.Addrs()), name, 0, name)
				rig.RunCLI(t, []string{"handover", name, "--execute", "--bootstrap", s.Addr()})
			}
			c = consumeFromLatest(t, s.Addr(), name, options...)
		}
		wait.For(t, "a stable group with one member", func() bool {
			out, _ := rig.TryCLI(t, "groups", "describe", name, "--admin", s.AdminAddr(), "-o", "json")
			var r report.Report
			return json.Unmarshal([]byte(out), &r) == nil && r.State == "Stable" && len(r.Members) == 1 &&
				len(r.Members[0].Partitions) == 1 && len(r.Members[0].Partitions[0].Partitions) == 2
		})
		c.waitUntilReading(t, producer)

		close(isArmed)
		if story.command == "" {
			rig.WaitOwner(t, s, name, "here", "")
		} else {
			rig.RunCLI(t, []string{story.command, name, "--execute", "--bootstrap", s.Addr()})
		}
		c.waitUntilReading(t, producer)
		wait.For(t, "the first record of partition 1", func() bool { return c.hasRead(1) })
	})
}

func TestOldRecordInQuietPartitionDoesNotHoldUpTheAdoption(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	name := rig.CreateTopic(t, k, "old-record", 2)
	producer := newProducer(t, k, name)
	produceTo(t, producer, 1)
	c := relayThrough(t, k, s, name)
	c.waitUntilReading(t, producer)

	rig.WaitOwner(t, s, name, "here", "")
	offsets, err := rig.NewAdmin(t, s.Addr()).FetchOffsets(rig.Context(t), name)
	rig.Check(t, err)
	if o, _ := offsets.Lookup(name, 1); o.At != 1 {
		t.Errorf("the quiet partition has the offset %d, want 1, where its consumer began", o.At)
	}
}

// The consumer never fetches from partition 1, so it could have auto.offset.reset=earliest, and a backlog there.
func TestAutomaticAdoptionWaitsForAnOffsetInAPartitionWithRecords(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	name := rig.CreateTopic(t, k, "unstarted", 2)
	producer := newProducer(t, k, name)
	produceTo(t, producer, 1)
	pauseFetching := func(_ context.Context, client *kgo.Client, _ map[string][]int32) {
		client.PauseFetchPartitions(map[string][]int32{name: {1}})
	}
	c := relayThrough(t, k, s, name, kgo.OnPartitionsAssigned(pauseFetching))
	c.waitUntilReading(t, producer)

	rig.WaitExplained(t, s, name, "do not adopt the group while it has no offset in unstarted-1", "--execute unstarted")
	rig.CheckOwner(t, s, name, "upstream", "members")
	for _, flags := range [][]string{nil, {"--execute"}} {
		out, err := rig.TryCLI(t, append([]string{"adopt", name, "--bootstrap", s.Addr()}, flags...)...)
		rig.Check(t, err)
		rig.CheckContains(t, out, "no offset in unstarted-1")
	}

	rig.CheckOwner(t, s, name, "here", "")
	offsets, err := rig.NewAdmin(t, s.Addr()).FetchOffsets(rig.Context(t), name)
	rig.Check(t, err)
	if o, exists := offsets.Lookup(name, 1); exists {
		t.Errorf("the adoption has guessed the offset %d", o.At)
	}
}
