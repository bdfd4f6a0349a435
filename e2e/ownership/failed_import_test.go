//go:build e2e

package ownership

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The cluster hides __consumer_offsets, and its coordinator loads for 50 s. Each library waits, and resumes at 40.
func TestClientsWaitForASlowImport(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes more than a minute")
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "slow-import", 1)
	rig.Produce(t, k.Addrs(), name, 0, 100)
	var loaded atomic.Bool
	relay := &lab.Relay{OnResponse: func(e *lab.Exchange) error {
		if e.Key != kmsg.DescribeGroups || loaded.Load() {
			return nil
		}
		return e.EditResponse(func(r kmsg.Response) {
			r.(*kmsg.DescribeGroupsResponse).Groups[0].ErrorCode = kerr.CoordinatorLoadInProgress.Code
		})
	}}
	rig.Check(t, relay.Start(hideOffsetsTopic(t, k)))
	t.Cleanup(relay.Close)
	s := rig.NewSidecar(t, relay.Addr())
	rig.Check(t, s.Up())
	var members []*rig.Member
	for _, c := range rig.AllClients() {
		rig.SeedOffset(t, rig.NewAdmin(t, k.Addrs()), name, 40, name+"-"+c.Name)
		m := c.Consume(t, s.Addr(), name, name+"-"+c.Name)
		t.Cleanup(m.Kill)
		members = append(members, m)
	}
	time.Sleep(50 * time.Second)
	loaded.Store(true)
	for _, m := range members {
		wait.NoError(t, func() error {
			if got := m.Received(); len(got) != 60 || got[0].Offset != 40 {
				return fmt.Errorf("%s has read %v, want 40 to 99:\n%s", m.Client.Name, got, m.Tail(10))
			}
			return nil
		})
	}
}

// One broker cannot create an offsets topic with three replicas. Groups wait, as they do on Kafka.
func TestGroupsWaitOnABrokerWithoutOffsetsTopic(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it starts a broker")
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Heap: "256m",
		Props: map[string]string{"offsets.topic.replication.factor": "3"}})
	name, s := rig.CreateTopic(t, k, "no-offsets-topic", 1), rig.StartSidecar(t, k)
	consumer := rig.NewClient(t, s.Addr(), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.WithContext(t.Context()))

	const fix = "lower their offsets.topic.replication.factor"
	waitExplained(t, s, name, "cannot serve this group", fix)
	rig.CheckContains(t, s.Tail(100), fix)
	if member, _ := consumer.GroupMetadata(); member != "" {
		t.Errorf("the group has the member %s", member)
	}
}
