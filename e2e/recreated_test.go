//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// startRedpanda starts the Redpanda stand-in in front of a cluster.
func startRedpanda(t *testing.T, k *lab.Kafka) *lab.Redpanda {
	t.Helper()
	r, err := lab.StartRedpanda(k.Brokers[0].Addr())
	check(t, err)
	t.Cleanup(r.Close)
	return r
}

// recreateTopic deletes a topic of one partition and creates it again as soon as Kafka allows.
func recreateTopic(t *testing.T, k *lab.Kafka, name string) {
	t.Helper()
	adm := newAdmin(t, k.Addrs())
	_, err := adm.DeleteTopic(waitContext(t), name)
	check(t, err)
	var created kadm.CreateTopicResponse
	wait.NoError(t, func() (err error) {
		created, err = adm.CreateTopic(waitContext(t), 1, -1, nil, name)
		return err
	})
	// The controller responds before the broker has applied the change, and a producer fails if it sees the old topic id.
	cl := newClient(t, k.Addrs())
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	wait.NoError(t, func() error {
		resp, err := req.RequestWith(waitContext(t), cl.SeedBrokers()[0])
		if err != nil {
			return err
		}
		if got := resp.Topics[0]; got.ErrorCode != 0 || got.TopicID != created.ID {
			return fmt.Errorf("the broker does not have the new topic yet (error code %d)", got.ErrorCode)
		}
		return nil
	})
}

// consumeRange joins the group with the same name as the topic, checks that it reads exactly the offsets from to
// to-1, commits and leaves.
func consumeRange(t *testing.T, addr, name string, from, to int64) {
	t.Helper()
	cl := newClient(t, addr, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.DisableAutoCommit(),
		kgo.FetchMaxWait(100*time.Millisecond))
	ctx := waitContext(t)
	for next := from; next < to; {
		fetches := cl.PollFetches(ctx)
		check(t, ctx.Err())
		for _, r := range fetches.Records() {
			if r.Offset != next {
				t.Fatalf("read offset %d, want %d", r.Offset, next)
			}
			next++
		}
	}
	check(t, cl.CommitUncommittedOffsets(ctx))
	cl.Close()
}

// A group reads 100 records, and then all 150 of a new topic with the same name.
func TestRecreatedTopicIsDetectedWithoutTopicIDs(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	recreateInEachMode(t, k, startRedpanda(t, k).Addr())
}

// Kafka 2.8 with an older inter-broker protocol leaves topic ids empty.
func TestRecreatedTopicIsDetectedWithOldBrokerProtocol(t *testing.T) {
	t.Parallel()
	longOnly(t, "it starts a Kafka cluster of its own")
	k := dedicatedKafka(t, lab.KafkaConfig{Version: lab.Oldest,
		Props: map[string]string{"inter.broker.protocol.version": "2.7"}})
	recreateInEachMode(t, k, k.Addrs())
}

func recreateInEachMode(t *testing.T, k *lab.Kafka, upstream string) {
	type scenario struct {
		mode    string
		restart func(t *testing.T, s *lab.Sidecar) // stops the sidecar while the topic is recreated
	}
	kill := func(_ *testing.T, s *lab.Sidecar) { s.Kill() }
	scenarios := map[string]scenario{
		"mirror": {"mirror", nil}, "mirror-stopped": {"mirror", terminateCleanly}, "mirror-killed": {"mirror", kill},
		"import": {"import", nil}, "off": {"off", nil}, "off-stopped": {"off", terminateCleanly},
	}
	runPhase(t, "each", scenarios, func(t *testing.T, c scenario) {
		name := createTopic(t, k, "no-ids-"+t.Name()[strings.LastIndex(t.Name(), "/")+1:], 1)
		s := newSidecar(t, upstream, "--cluster", name, "--upstream-offsets", c.mode)
		check(t, s.Up())
		produce(t, k.Addrs(), name, 0, 100)
		consumeRange(t, s.Addr(), name, 0, 100)
		if c.restart != nil {
			c.restart(t, s)
		}
		recreateTopic(t, k, name)
		produce(t, k.Addrs(), name, 0, 150)
		if c.restart != nil {
			check(t, s.Up())
		}
		consumeRange(t, s.Addr(), name, 0, 150)

		// The new offsets are valid, also after a restart and after the first records are gone.
		terminateCleanly(t, s)
		adm := newAdmin(t, k.Addrs())
		ends, err := adm.ListEndOffsets(waitContext(t), name)
		check(t, err)
		produce(t, k.Addrs(), name, 150, 160)
		check(t, s.Up())
		consumeRange(t, s.Addr(), name, 150, 160)
		_, err = adm.DeleteRecords(waitContext(t), ends.Offsets())
		check(t, err)
		produce(t, k.Addrs(), name, 160, 170)
		consumeRange(t, s.Addr(), name, 160, 170)
	})
}

// An existing connection commits to a recreated topic before the sidecar has noticed the recreation.
func TestCommitRightAfterRecreationIsKept(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	runPhase(t, "each", map[string]string{"ids": k.Addrs(), "no-ids": startRedpanda(t, k).Addr()}, func(t *testing.T, upstream string) {
		name := createTopic(t, k, "commit-after-"+t.Name()[strings.LastIndex(t.Name(), "/")+1:], 1)
		s := newSidecar(t, upstream, append([]string{"--cluster", name}, fastMirrorFlags...)...)
		check(t, s.Up())
		produce(t, k.Addrs(), name, 0, 100)
		conn := dialRaw(t, s.Addr())
		for offset := int64(95); offset <= 100; offset++ { // only a connection's first commits wait for the upstream
			wait.NoError(t, func() error { return conn.simpleCommit(name, name, offset) })
		}
		waitOffset(t, newAdmin(t, k.Addrs()), name, name, 100)
		recreateTopic(t, k, name)
		produce(t, k.Addrs(), name, 0, 150)
		check(t, conn.simpleCommit(name, name, 120))
		consumeRange(t, s.Addr(), name, 120, 150)
	})
}

// A Redpanda cluster that replaces its initial placeholder id is still the same cluster. One whose id only shares a
// prefix is not.
func TestRedpandaClusterIDChangesAreToldApart(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes half a minute")
	k := sharedKafka(t, lab.Newest)
	r := startRedpanda(t, k)
	r.SetClusterID(lab.InitializingRedpanda)
	name := createTopic(t, k, "redpanda-ids", 1)
	s := newSidecar(t, r.Addr(), "--cluster", name)
	check(t, s.Up())
	produce(t, k.Addrs(), name, 0, 100)
	consumeRange(t, s.Addr(), name, 0, 100)
	warned := func() bool {
		return slices.ContainsFunc(s.Lines(), func(line string) bool { return strings.Contains(line, "upstream cluster id changed") })
	}

	r.SetClusterID(lab.RedpandaID)
	produce(t, k.Addrs(), name, 100, 110)
	consumeRange(t, s.Addr(), name, 100, 110)
	if warned() {
		t.Error("the end of the initialization was logged as another cluster")
	}

	recreateTopic(t, k, name)
	r.SetClusterID(lab.OtherRedpandaID)
	produce(t, k.Addrs(), name, 0, 150)
	consumeRange(t, s.Addr(), name, 0, 150)
	wait.NoError(t, func() error {
		if !warned() {
			return errors.New("the other cluster was not logged")
		}
		return nil
	})
}

// The broker loses its disk and comes back with another cluster id, as after a "docker compose down" that keeps only
// the sidecar's volume.
func TestRecreatedUpstreamClusterIsDetected(t *testing.T) {
	t.Parallel()
	k := dedicatedKafka(t, lab.KafkaConfig{})
	r := startRedpanda(t, k)
	type scenario struct {
		name    string
		stopped bool
		*lab.Sidecar
	}
	scenarios := map[string]scenario{}
	for kind, upstream := range map[string]string{"ids": k.Addrs(), "no-ids": r.Addr()} {
		for _, stopped := range []bool{false, true} {
			name := fmt.Sprintf("%s-stopped-%v", kind, stopped)
			scenarios[name] = scenario{name, stopped, newSidecar(t, upstream, "--cluster", name)}
		}
	}
	scenarios = runPhase(t, "first cluster", scenarios, func(t *testing.T, c scenario) {
		check(t, c.Up())
		produce(t, k.Addrs(), createTopic(t, k, c.name, 1), 0, 100)
		consumeRange(t, c.Addr(), c.name, 0, 100)
		if c.stopped {
			terminateCleanly(t, c.Sidecar)
		}
	})
	k.Brokers[0].Kill()
	for _, c := range scenarios {
		if !c.stopped { // a commit that the upstream cannot confirm
			check(t, dialRaw(t, c.Addr()).simpleCommit(c.name, c.name, 100))
		}
	}
	r.SetClusterID(lab.OtherRedpandaID)
	check(t, k.Recreate("YW5vdGhlci1jbHVzdGVyLQ"))
	runPhase(t, "second cluster", scenarios, func(t *testing.T, c scenario) {
		produce(t, k.Addrs(), createTopic(t, k, c.name, 1), 0, 150)
		if c.stopped {
			check(t, c.Up())
		}
		consumeRange(t, c.Addr(), c.name, 0, 150)
	})
}

// A running member that notices the deletion continues as it would without a sidecar.
func TestRunningConsumerSeesRecreatedTopic(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := newSidecar(t, startRedpanda(t, k).Addr(), "--cluster", "running-consumer")
	check(t, s.Up())
	adm := newAdmin(t, s.Addr())
	name := createTopic(t, k, "running-consumer", 1)
	m := allClients()["java"].consume(t, s.Addr(), name, name)
	defer m.Kill()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(m.Tail(10))
		}
	})
	produce(t, k.Addrs(), name, 0, 100)
	waitCaughtUp(t, adm, name, name)

	_, err := newAdmin(t, k.Addrs()).DeleteTopic(waitContext(t), name)
	check(t, err)
	wait.For(t, "the member to lose its partition", func() bool { return len(m.assignment()) == 0 })
	produce(t, k.Addrs(), createTopic(t, k, name, 1), 0, 150)
	wait.For(t, "the member to read 250 records", func() bool { return len(m.received()) == 250 })
	waitCaughtUp(t, adm, name, name)
}
