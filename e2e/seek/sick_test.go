//go:build e2e

package seek

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// succeeds is like expect for a command that must exit with 0.
func (h history) succeeds(addr, command string, wants ...string) {
	h.Helper()
	if out := h.expect(addr, command, wants...); strings.Contains(out, "exit status") {
		h.Errorf("%s failed, want exit status 0", command)
	}
}

// checkCommands inspects a group that is at offset 90, and restores the offset 20 that it had then.
func (h history) checkCommands(broker, then string) {
	rig.RunCLI(h.T, []string{"groups", "list", "--bootstrap", broker}, h.name)
	rig.RunCLI(h.T, []string{"groups", "list", "--observe", "10s", "--bootstrap", broker}, h.name, "STATUS")
	h.succeeds(broker, "describe", h.name+" 0 90 100 10")
	h.succeeds(broker, "explain", "of commits and members from __consumer_offsets")
	h.succeeds(broker, "undo --reason test --execute --to "+then, h.name+" 0 90 20", "only sidecars")
}

func TestCommandsWorkWithOneOfThreeBrokersStopped(t *testing.T) {
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Brokers: 3})
	h := history{t, k, rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, "one-stopped", 1)}
	rig.Produce(t, k.Addrs(), h.name, 0, 100)
	then := h.commit(20)
	h.commit(90)

	coordinator := h.admin.FindGroupCoordinators(rig.Context(t), h.name)[h.name]
	rig.Check(t, coordinator.Err)
	k.Brokers[coordinator.NodeID-1].Kill()
	wait.For(t, "the cluster to notice", func() bool {
		brokers, _ := h.admin.ListBrokers(rig.Context(t))
		return len(brokers) == 2
	})
	rig.WaitOffset(t, h.admin, h.name, h.name, 90)
	h.checkCommands(k.Addrs(), then)
}

func TestCommandsNeedNoController(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{"broker.session.timeout.ms": "60000"}})
	broker, err := k.Add()
	rig.Check(t, err)
	controller := k.Brokers[0]

	// The first node stays the controller. Everything that the group needs goes to the second.
	h := history{t, k, rig.NewAdmin(t, broker.Addr()), rig.CreateTopic(t, k, "no-controller", 1)}
	rig.Produce(t, k.Addrs(), h.name, 0, 100)
	then := h.commit(20)
	h.commit(90)
	wait.NoError(t, func() error { return moveAllTo(t, h.admin, int32(broker.ID)) })
	rig.WaitOffset(t, h.admin, h.name, h.name, 90)

	rig.Check(t, controller.Signal(syscall.SIGSTOP))
	defer controller.Kill()
	h.succeeds(broker.Addr(), "describe", "no-controller 0 90 100 10")
	h.succeeds(broker.Addr(), "explain", "of commits and members from __consumer_offsets")
	h.succeeds(broker.Addr(), "undo --reason test --execute --to "+then, "no-controller 0 90 20", "only sidecars")

	// The list is partial, because the suspended node is also a broker.
	out, _ := rig.TryCLI(t, "groups", "list", "--bootstrap", broker.Addr())
	rig.CheckContains(t, out, h.name)
}

// moveAllTo reassigns every partition to one broker. It returns an error until all have arrived.
func moveAllTo(t *testing.T, admin *kadm.Client, broker int32) error {
	topics, err := admin.ListTopicsWithInternal(rig.Context(t))
	if err != nil {
		return err
	}
	var moves kadm.AlterPartitionAssignmentsReq
	topics.EachPartition(func(p kadm.PartitionDetail) {
		if p.Leader != broker || len(p.Replicas) > 1 {
			moves.Assign(p.Topic, p.Partition, []int32{broker})
		}
	})
	if len(moves) == 0 {
		return nil
	}
	_, err = admin.AlterPartitionAssignments(rig.Context(t), moves)
	return fmt.Errorf("%v have yet to move: %w", moves, err)
}

func TestPeekWaitsForQuota(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafka(t, lab.Newest)
	h := history{t, k, rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, "throttled", 1)}
	_, err := h.admin.AlterClientQuotas(rig.Context(t), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id"}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 1e6}},
	}})
	rig.Check(t, err)

	var records []*kgo.Record
	for range 1600 {
		records = append(records, &kgo.Record{Topic: h.name, Value: make([]byte, 10_000)})
	}
	produce(t, rig.NewClient(t, k.Addrs(), kgo.ProducerBatchCompression(kgo.NoCompression())), records...)
	h.commit(0)

	rig.RunCLI(t, []string{"groups", "peek", h.name, "--count", "1500", "--bootstrap", k.Addrs()},
		"waiting for its quota", " 1499 ", "--offset 1500 --count 100")
}

func TestCommandsIgnoreRetiredTopic(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	h := history{t, k, rig.NewAdmin(t, s.Addr()), rig.CreateTopic(t, k, "still-read", 1)}
	retired := rig.CreateTopic(t, k, "retired", 1)
	rig.Produce(t, k.Addrs(), h.name, 0, 100)
	rig.SeedOffset(t, h.admin, retired, 0, h.name)
	rig.WaitOffset(t, rig.NewAdmin(t, k.Addrs()), h.name, retired, 0)

	rig.HideTopic(t, k, retired)
	rig.TerminateCleanly(t, s)
	rig.Check(t, s.Up())
	then := h.commit(20)
	h.commit(90)

	h.succeeds(s.Addr(), "explain")
	h.succeeds(s.Addr(), "undo --execute --to "+then, "still-read 0 90 20")
	h.succeeds(s.Addr(), "seek --all-topics --execute --to 30", "still-read 0 20 30")
	rig.CheckContains(t, rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", s.Addr(), "--describe", "--group", h.name),
		"CURRENT-OFFSET")
	rig.RunCLI(t, []string{"handover", h.name, "--execute", "--bootstrap", s.Addr()}, "owned by the upstream cluster")
}

// The member commits while the seek waits for it.
func TestForwardSeekShowsNoRewind(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g := rig.NewLiveGroup(t, k, s.Addr(), "no-false-rewind")
	g.Start(t, rig.AllWorkers()["franz-go-eager-batch"])
	g.WaitCommitted(t)
	g.Append(t, 0, 20_000, "record")
	g.Run(t, "seek", g.SeekFlags(0, "latest")...)

	h := history{T: t, name: g.Name}
	for _, command := range []string{"history", "history --since 1h"} {
		if out := h.expect(s.Addr(), command+" --topic "+g.Name+":0", " seek "); strings.Contains(out, " rewind") {
			t.Errorf("%s shows a rewind, want none", command)
		}
	}
}
