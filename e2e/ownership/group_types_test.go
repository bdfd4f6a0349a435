//go:build e2e

package ownership

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// fetchViaSidecar fetches a group's offset through a sidecar. To be sure that any background work on that group has
// finished, it then waits until the sidecar has mirrored a newer group.
func fetchViaSidecar(t *testing.T, k *lab.Kafka, s *lab.Sidecar, group, topic string) (int64, error) {
	t.Helper()
	offset, err := rig.DialRaw(t, s.Addr()).Committed(group, topic)
	later := "after-" + group
	rig.Check(t, rig.DialRaw(t, s.Addr()).SimpleCommit(later, topic, 1))
	rig.WaitOffset(t, rig.NewAdmin(t, k.Addrs()), later, topic, 1)
	return offset, err
}

// Fetching the offsets of a non-classic upstream group through a sidecar does not change that group.
func TestClientThatOnlyLooksAtGroupLeavesItsTypeUnchanged(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	upstream := rig.NewClient(t, k.Addrs())
	name := rig.CreateTopic(t, k, "looked-at", rig.Partitions)

	t.Run("consumer", func(t *testing.T) {
		g := &rig.Group{Client: directConsumers()["java-kip848"], Addr: k.Addrs(), Topic: name,
			GroupID: "looked-at-consumer", Admin: kadm.NewClient(upstream)}
		t.Cleanup(g.KillMembers)
		g.A = g.Join(t)
		g.ProduceAndConsume(t, false)
		g.A.Leave(t)
		want, err := rig.DialRaw(t, k.Addrs()).Committed(g.GroupID, name)
		rig.Check(t, err)
		if got, err := fetchViaSidecar(t, k, s, g.GroupID, name); err != nil || got != want {
			t.Errorf("the sidecar returned offset %d (%v), Kafka %d", got, err, want)
		}
		if groupType := rig.GroupTypeOf(t, upstream, g.GroupID); groupType != "consumer" {
			t.Errorf("the group's type changed from consumer to %q", groupType)
		}
		g.A = g.Join(t)
		g.ProduceAndConsume(t, false)
	})
	for groupType, create := range nonConsumerGroups(name) {
		t.Run(groupType, func(t *testing.T) {
			id := "looked-at-" + groupType
			create(t, upstream, id)
			if got, err := fetchViaSidecar(t, k, s, id, name); err != nil || got != -1 {
				t.Errorf("the sidecar returned offset %d (%v), want -1", got, err)
			}
			if now := rig.GroupTypeOf(t, upstream, id); now != groupType {
				t.Errorf("the group's type changed from %s to %q", groupType, now)
			}
		})
	}
}

// nonConsumerGroups returns, by type, functions that create a group with one member and no offsets to import.
func nonConsumerGroups(topic string) map[string]func(t *testing.T, cl *kgo.Client, id string) {
	ask := func(t *testing.T, cl *kgo.Client, req kmsg.Request, code func(kmsg.Response) int16) {
		t.Helper()
		wait.NoError(t, func() error { // the coordinator may have to create its topic first
			resp, err := cl.Broker(1).Request(rig.Context(t), req) // the only broker, so no coordinator lookup is needed
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(code(resp))
		})
	}
	const member = "AAAAAAAAAAAAAAAAAAAAAQ"
	return map[string]func(t *testing.T, cl *kgo.Client, id string){
		"share": func(t *testing.T, cl *kgo.Client, id string) {
			req := kmsg.NewPtrShareGroupHeartbeatRequest()
			req.GroupID, req.MemberID, req.SubscribedTopicNames = id, member, []string{topic}
			ask(t, cl, req, func(r kmsg.Response) int16 { return r.(*kmsg.ShareGroupHeartbeatResponse).ErrorCode })
		},
		"streams": func(t *testing.T, cl *kgo.Client, id string) {
			req, process := kmsg.NewPtrStreamsGroupHeartbeatRequest(), "one"
			req.Group, req.MemberID, req.ProcessID, req.RebalanceTimeoutMillis = id, member, &process, 10000
			req.ActiveTasks, req.StandbyTasks, req.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
			req.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
				Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{SubtopologyID: "0",
					SourceTopics: []string{topic}}},
			}
			ask(t, cl, req, func(r kmsg.Response) int16 { return r.(*kmsg.StreamsGroupHeartbeatResponse).ErrorCode })
		},
	}
}

// A classic consumer that joins a share or streams group gets the same error as from Kafka, and the log says why. An
// upstream KIP-848 group stays upstream, and the classic consumer joins it there.
func TestClassicConsumerCannotJoinGroupOfAnotherType(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	upstream := rig.NewClient(t, k.Addrs())
	name := rig.CreateTopic(t, k, "other-kinds", rig.Partitions)
	refused := func(t *testing.T, id string) {
		t.Helper()
		join := rejections(name, id)["join"]
		join.want = kerr.InconsistentGroupProtocol
		join.expect(t, s)
		m := rig.AllClients()["franz-go"].Consume(t, s.Addr(), name, id)
		defer m.Kill()
		m.ExpectRefused(t)
		if warnings := rig.GroupWarnings(s, id); len(warnings) != 1 ||
			!strings.Contains(warnings[0], strings.TrimPrefix(id, "other-kind-")) {
			t.Errorf("warnings about the group: %q, want one that names its type", warnings)
		}
	}
	for groupType, create := range nonConsumerGroups(name) {
		t.Run(groupType, func(t *testing.T) {
			create(t, upstream, "other-kind-"+groupType)
			refused(t, "other-kind-"+groupType)
			if now := rig.GroupTypeOf(t, upstream, "other-kind-"+groupType); now != groupType {
				t.Errorf("the group's type changed to %q", now)
			}
		})
	}
	t.Run("consumer", func(t *testing.T) {
		g := rig.NewTrackedGroup(t, k, rig.KIP848Clients()["java"], k.Addrs(), "other-kind-consumer")
		g.A = g.Join(t)
		g.ProduceAndConsume(t, false)
		g.B = g.JoinAs(t, rig.AllClients()["franz-go"], s.Addr())
		g.WaitStable(t, "consumer", g.A, g.B) // according to the upstream coordinator
		g.ProduceAndConsume(t, false)
		g.A.Leave(t)
		g.WaitStable(t, "classic", g.B)
		g.ProduceAndConsume(t, false)
		rig.WaitExplained(t, s, g.GroupID, "it used group.protocol=consumer upstream")
	})
}

// openTransaction commits an offset for partition 0 in an upstream transaction. The returned function commits or
// aborts it.
func openTransaction(t *testing.T, k *lab.Kafka, group, topic string, offset int64) func(commit bool) {
	t.Helper()
	cl := rig.NewClient(t, k.Addrs(), kgo.MaxVersions(kversion.V2_8_0())) // later versions skip AddOffsetsToTxn
	id := "transaction-" + group
	ask := func(req kmsg.Request, code func(kmsg.Response) int16) kmsg.Response {
		t.Helper()
		var resp kmsg.Response
		wait.NoError(t, func() (err error) { // the coordinator may have to create its topic first
			if resp, err = cl.Request(rig.Context(t), req); err == nil {
				err = kerr.ErrorForCode(code(resp))
			}
			return err
		})
		return resp
	}
	init := kmsg.NewPtrInitProducerIDRequest()
	init.TransactionalID, init.TransactionTimeoutMillis = &id, int32(rig.LongSession.Milliseconds())
	producer := ask(init, func(r kmsg.Response) int16 {
		return r.(*kmsg.InitProducerIDResponse).ErrorCode
	}).(*kmsg.InitProducerIDResponse)
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID, add.ProducerID, add.ProducerEpoch, add.Group = id, producer.ProducerID,
		producer.ProducerEpoch, group
	ask(add, func(r kmsg.Response) int16 { return r.(*kmsg.AddOffsetsToTxnResponse).ErrorCode })
	commit := kmsg.NewPtrTxnOffsetCommitRequest()
	commit.TransactionalID, commit.ProducerID, commit.ProducerEpoch, commit.Group = id, producer.ProducerID,
		producer.ProducerEpoch, group
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	p.Offset = offset
	commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic,
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{p}}}
	ask(commit, func(r kmsg.Response) int16 {
		return r.(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
	})
	return func(commits bool) {
		t.Helper()
		end := kmsg.NewPtrEndTxnRequest()
		end.TransactionalID, end.ProducerID, end.ProducerEpoch, end.Commit = id, producer.ProducerID,
			producer.ProducerEpoch, commits
		ask(end, func(r kmsg.Response) int16 { return r.(*kmsg.EndTxnResponse).ErrorCode })
	}
}

// A group switches to a sidecar while one of its offsets is pending in an upstream transaction, with or without an
// earlier commit. Its consumer joins at once, but reads that partition only after the transaction has ended, from the
// resulting offset. The sidecar is killed in between.
func TestImportWaitsForOpenTransaction(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	upstream := rig.NewAdmin(t, k.Addrs())
	const older, newer, all = 5, 15, 25
	cases := []*struct {
		name          string
		before, after int64 // the offset in partition 0; 0 is none
		commits       bool
		group         string
		end           func(commit bool)
		consumer      *rig.Member
	}{
		{name: "the first commits", after: newer, commits: true},
		{name: "the first is aborted"},
		{name: "a later one commits", before: older, after: newer, commits: true},
		{name: "a later one is aborted", before: older, after: older},
	}
	for _, c := range cases {
		c.group = rig.CreateTopic(t, k, "transaction-"+strings.ReplaceAll(c.name, " ", "-"), 2)
		rig.Produce(t, k.Addrs(), c.group, 0, 2*all)
		if c.before > 0 {
			rig.SeedOffset(t, upstream, c.group, c.before, c.group)
		}
		c.end = openTransaction(t, k, c.group, c.group, newer)
		c.consumer = rig.AllClients()["franz-go"].Consume(t, s.Addr(), c.group, c.group)
		t.Cleanup(c.consumer.Kill)
	}
	for _, c := range cases {
		if err := wait.Until(func() error {
			if len(c.consumer.Assignment()) != 2 {
				return errors.New("the consumer has no assignment while the transaction is open")
			}
			return nil
		}); err != nil {
			t.Errorf("%s: %v\n%s", c.name, err, c.consumer.Tail(10))
		}
	}
	rig.Check(t, rig.DialRaw(t, s.Addr()).SimpleCommit("after-transactions", cases[0].group, 1))
	rig.WaitOffset(t, upstream, "after-transactions", cases[0].group, 1) // any mirroring of the other groups, which would override the transaction, is done now
	s.Kill()
	rig.Check(t, s.Up())
	for _, c := range cases {
		c.end(c.commits)
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			var read []int64
			err := wait.Until(func() error {
				read = nil
				for _, p := range c.consumer.Received() {
					if p.Partition == 0 {
						read = append(read, p.Offset)
					}
				}
				if len(read) == 0 || slices.Max(read) < all-1 {
					return errors.New("partition 0 is not read to its end")
				}
				return nil
			})
			if err != nil || read[0] != c.after || len(read) != int(all-c.after) {
				t.Errorf("partition 0: read offsets %v, want all from %d (%v):\n%s", read, c.after, err,
					c.consumer.Tail(10))
			}
		})
	}
}

// Offsets that were committed in many requests are mirrored in requests small enough for Kafka to accept.
func TestLargeOffsetMetadataIsMirrored(t *testing.T) {
	t.Parallel()
	const total, perRequest = 400, 40
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	name := rig.CreateTopic(t, k, "large-metadata", total)
	local, upstream := rig.NewAdmin(t, s.Addr()), rig.NewAdmin(t, k.Addrs())
	metadata := func(p int32) string { return strings.Repeat(fmt.Sprintf("%04d", p), 1024) } // 4 KB, Kafka's default limit
	for from := int32(0); from < total; from += perRequest {
		var offsets kadm.Offsets
		for p := from; p < from+perRequest; p++ {
			offsets.Add(kadm.Offset{Topic: name, Partition: p, At: int64(p) + 1, LeaderEpoch: -1, Metadata: metadata(p)})
		}
		rig.Check(t, local.CommitAllOffsets(rig.Context(t), name, offsets))
	}
	wait.NoError(t, func() error {
		all, err := upstream.FetchOffsets(rig.Context(t), name)
		if err != nil {
			return err
		}
		arrived := 0
		for p := range int32(total) {
			if o, ok := all.Lookup(name, p); ok && o.At == int64(p)+1 && o.Metadata == metadata(p) {
				arrived++
			}
		}
		if arrived < total {
			return fmt.Errorf("%d of %d offsets have arrived with their metadata", arrived, total)
		}
		return nil
	})
	if warnings := rig.GroupWarnings(s, name); len(warnings) > 0 {
		t.Errorf("unexpected warnings: %q", warnings)
	}
}
