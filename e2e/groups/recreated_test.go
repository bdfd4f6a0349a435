//go:build e2e

package groups

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A group reads 100 records, and then all 150 of a new topic with the same name.
func TestRecreatedTopicIsDetectedWithoutTopicIDs(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	recreateInEachMode(t, k, rig.StartRedpanda(t, k).Addr())
}

// Kafka 2.8 with an older inter-broker protocol leaves topic ids empty.
func TestRecreatedTopicIsDetectedWithOldBrokerProtocol(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it starts a Kafka cluster of its own")
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Version: lab.Oldest,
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
		"mirror": {"mirror", nil}, "mirror-stopped": {"mirror", rig.TerminateCleanly}, "mirror-killed": {"mirror", kill},
		"import": {"import", nil}, "off": {"off", nil}, "off-stopped": {"off", rig.TerminateCleanly},
	}
	rig.RunPhase(t, "each", scenarios, func(t *testing.T, c scenario) {
		name := rig.CreateTopic(t, k, "no-ids-"+t.Name()[strings.LastIndex(t.Name(), "/")+1:], 1)
		s := rig.NewSidecar(t, upstream, "--cluster", name, "--upstream-offsets", c.mode)
		rig.Check(t, s.Up())
		rig.Produce(t, k.Addrs(), name, 0, 100)
		rig.ConsumeRange(t, s.Addr(), name, 0, 100)
		if c.restart != nil {
			c.restart(t, s)
		}
		rig.RecreateTopic(t, k, name)
		rig.Produce(t, k.Addrs(), name, 0, 150)
		if c.restart != nil {
			rig.Check(t, s.Up())
		}
		rig.ConsumeRange(t, s.Addr(), name, 0, 150)

		// The new offsets are valid, also after a restart and after the first records are gone.
		rig.TerminateCleanly(t, s)
		adm := rig.NewAdmin(t, k.Addrs())
		ends, err := adm.ListEndOffsets(rig.Context(t), name)
		rig.Check(t, err)
		rig.Produce(t, k.Addrs(), name, 150, 160)
		rig.Check(t, s.Up())
		rig.ConsumeRange(t, s.Addr(), name, 150, 160)
		_, err = adm.DeleteRecords(rig.Context(t), ends.Offsets())
		rig.Check(t, err)
		rig.Produce(t, k.Addrs(), name, 160, 170)
		rig.ConsumeRange(t, s.Addr(), name, 160, 170)
	})
}

// An existing connection commits to a recreated topic before the sidecar has noticed the recreation.
func TestCommitRightAfterRecreationIsKept(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	rig.RunPhase(t, "each", map[string]string{"ids": k.Addrs(), "no-ids": rig.StartRedpanda(t, k).Addr()},
		func(t *testing.T, upstream string) {
			name := rig.CreateTopic(t, k, "commit-after-"+t.Name()[strings.LastIndex(t.Name(), "/")+1:], 1)
			s := rig.NewSidecar(t, upstream, append([]string{"--cluster", name}, rig.FastMirrorFlags...)...)
			rig.Check(t, s.Up())
			rig.Produce(t, k.Addrs(), name, 0, 100)
			conn := rig.DialRaw(t, s.Addr())
			for offset := int64(95); offset <= 100; offset++ { // only a connection's first commits wait for the upstream
				wait.NoError(t, func() error { return conn.SimpleCommit(name, name, offset) })
			}
			rig.WaitOffset(t, rig.NewAdmin(t, k.Addrs()), name, name, 100)
			rig.RecreateTopic(t, k, name)
			rig.Produce(t, k.Addrs(), name, 0, 150)
			rig.Check(t, conn.SimpleCommit(name, name, 120))
			if upstream != k.Addrs() {
				// Without topic ids, a fetch that finds no offset in Kafka starts the partition at its first record.
				rig.WaitOffset(t, rig.NewAdmin(t, k.Addrs()), name, name, 120)
			}
			rig.ConsumeRange(t, s.Addr(), name, 120, 150)
		})
}

// A Redpanda cluster that replaces its initial placeholder id is still the same cluster. One whose id only shares a
// prefix is not.
func TestRedpandaClusterIDChangesAreToldApart(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	k := rig.SharedKafka(t, lab.Newest)
	r := rig.StartRedpanda(t, k)
	r.SetClusterID(lab.InitializingRedpanda)
	name := rig.CreateTopic(t, k, "redpanda-ids", 1)
	s := rig.NewSidecar(t, r.Addr(), "--cluster", name)
	rig.Check(t, s.Up())
	rig.Produce(t, k.Addrs(), name, 0, 100)
	rig.ConsumeRange(t, s.Addr(), name, 0, 100)
	warned := func() bool {
		return slices.ContainsFunc(s.Lines(), func(line string) bool {
			return strings.Contains(line, "upstream cluster id changed")
		})
	}

	r.SetClusterID(lab.RedpandaID)
	rig.Produce(t, k.Addrs(), name, 100, 110)
	rig.ConsumeRange(t, s.Addr(), name, 100, 110)
	if warned() {
		t.Error("the end of the initialization was logged as another cluster")
	}

	rig.RecreateTopic(t, k, name)
	r.SetClusterID(lab.OtherRedpandaID)
	rig.Produce(t, k.Addrs(), name, 0, 150)
	rig.ConsumeRange(t, s.Addr(), name, 0, 150)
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
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{})
	r := rig.StartRedpanda(t, k)
	type scenario struct {
		name    string
		stopped bool
		*lab.Sidecar
	}
	scenarios := map[string]scenario{}
	for kind, upstream := range map[string]string{"ids": k.Addrs(), "no-ids": r.Addr()} {
		for _, stopped := range []bool{false, true} {
			name := fmt.Sprintf("%s-stopped-%v", kind, stopped)
			scenarios[name] = scenario{name, stopped, rig.NewSidecar(t, upstream, "--cluster", name)}
		}
	}
	scenarios = rig.RunPhase(t, "first cluster", scenarios, func(t *testing.T, c scenario) {
		rig.Check(t, c.Up())
		rig.Produce(t, k.Addrs(), rig.CreateTopic(t, k, c.name, 1), 0, 100)
		rig.ConsumeRange(t, c.Addr(), c.name, 0, 100)
		if c.stopped {
			rig.TerminateCleanly(t, c.Sidecar)
		}
	})
	k.Brokers[0].Kill()
	for _, c := range scenarios {
		if !c.stopped { // a commit that the upstream cannot confirm
			rig.Check(t, rig.DialRaw(t, c.Addr()).SimpleCommit(c.name, c.name, 100))
		}
	}
	r.SetClusterID(lab.OtherRedpandaID)
	rig.Check(t, k.Recreate("YW5vdGhlci1jbHVzdGVyLQ"))
	rig.RunPhase(t, "second cluster", scenarios, func(t *testing.T, c scenario) {
		rig.Produce(t, k.Addrs(), rig.CreateTopic(t, k, c.name, 1), 0, 150)
		if c.stopped {
			rig.Check(t, c.Up())
		}
		rig.ConsumeRange(t, c.Addr(), c.name, 0, 150)
	})
}

// A running member that notices the deletion continues as it would without a sidecar.
func TestRunningConsumerSeesRecreatedTopic(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.NewSidecar(t, rig.StartRedpanda(t, k).Addr(), "--cluster", "running-consumer")
	rig.Check(t, s.Up())
	adm := rig.NewAdmin(t, s.Addr())
	name := rig.CreateTopic(t, k, "running-consumer", 1)
	m := rig.AllClients()["java"].Consume(t, s.Addr(), name, name)
	defer m.Kill()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(m.Tail(10))
		}
	})
	rig.Produce(t, k.Addrs(), name, 0, 100)
	rig.WaitCaughtUp(t, adm, name, name)

	_, err := rig.NewAdmin(t, k.Addrs()).DeleteTopic(rig.Context(t), name)
	rig.Check(t, err)
	wait.For(t, "the member to lose its partition", func() bool { return len(m.Assignment()) == 0 })
	rig.Produce(t, k.Addrs(), rig.CreateTopic(t, k, name, 1), 0, 150)
	wait.For(t, "the member to read 250 records", func() bool { return len(m.Received()) == 250 })
	rig.WaitCaughtUp(t, adm, name, name)
}
