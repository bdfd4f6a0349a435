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
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// kindOf is what a Kafka calls a group: "classic", "consumer", "share" or "streams"; "" if it has none of that name.
func kindOf(t *testing.T, cl *kgo.Client, id string) string {
	t.Helper()
	for _, shard := range cl.RequestSharded(within(t, 10*time.Second), kmsg.NewPtrListGroupsRequest()) {
		check(t, shard.Err)
		for _, g := range shard.Resp.(*kmsg.ListGroupsResponse).Groups {
			if g.Group == id {
				return strings.ToLower(g.GroupType)
			}
		}
	}
	return ""
}

// looked has a sidecar asked for what a group has committed, and waits until that sidecar has done what it does with a group
// that it has been asked for: it has taken a later one.
func looked(t *testing.T, k *lab.Kafka, s *lab.Sidecar, group, topic string) (int64, error) {
	t.Helper()
	offset, err := dialRaw(t, s.Addr()).committed(group, topic)
	later := "after-" + group
	check(t, dialRaw(t, s.Addr()).simpleCommit(later, topic, 1))
	claimed(t, admin(t, k.Addrs()), later, "default", s)
	return offset, err
}

// TestWhoLooksAtAGroupLeavesItAlone: a group that its consumers use past the sidecar, with another protocol than the classic one,
// stays what it is when somebody asks a sidecar for its offsets.
func TestWhoLooksAtAGroupLeavesItAlone(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, mirroring...)
	there := franz(t, k.Addrs())
	name := topic(t, k, "looked-at", partitions)

	t.Run("consumer", func(t *testing.T) {
		l := &life{client: strangers()["java-kip848"], addr: k.Addrs(), topic: name, group: "looked-at-consumer", adm: kadm.NewClient(there)}
		t.Cleanup(l.end)
		l.a = l.join(t)
		l.more(t, false)
		l.a.leaves(t)
		want, err := dialRaw(t, k.Addrs()).committed(l.group, name)
		check(t, err)
		if have, err := looked(t, k, s, l.group, name); err != nil || have != want {
			t.Errorf("the sidecar gives the offset %d (%v), the Kafka %d", have, err, want)
		}
		if kind := kindOf(t, there, l.group); kind != "consumer" {
			t.Errorf("the group was of the kind consumer, and is %q", kind)
		}
		l.a = l.join(t)
		l.more(t, false)
	})
	for kind, begin := range newKinds(name) {
		t.Run(kind, func(t *testing.T) {
			id := "looked-at-" + kind
			begin(t, there, id)
			if have, err := looked(t, k, s, id, name); err != nil || have != -1 {
				t.Errorf("the sidecar gives the offset %d (%v)", have, err)
			}
			if now := kindOf(t, there, id); now != kind {
				t.Errorf("the group was of the kind %s, and is %q", kind, now)
			}
		})
	}
}

// newKinds begin a group of a kind that has no offsets to take over, with one member.
func newKinds(topic string) map[string]func(t *testing.T, cl *kgo.Client, id string) {
	ask := func(t *testing.T, cl *kgo.Client, req kmsg.Request, code func(kmsg.Response) int16) {
		t.Helper()
		check(t, lab.Eventually(20*time.Second, func() error { // its coordinator may have to create a topic first
			resp, err := cl.Broker(1).Request(within(t, 10*time.Second), req) // the only one, so that the client need not know whom to ask
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(code(resp))
		}))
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
				Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{SubtopologyID: "0", SourceTopics: []string{topic}}},
			}
			ask(t, cl, req, func(r kmsg.Response) int16 { return r.(*kmsg.StreamsGroupHeartbeatResponse).ErrorCode })
		},
	}
}

// TestAGroupOfAnotherKindIsNotJoined: a classic consumer gets from a sidecar what Kafka would tell it of a group of another kind,
// and the log says why. A group that has group.protocol=consumer at Kafka stays there, and the classic consumer joins it there.
func TestAGroupOfAnotherKindIsNotJoined(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, mirroring...)
	there := franz(t, k.Addrs())
	name := topic(t, k, "other-kinds", partitions)
	refused := func(t *testing.T, id string) {
		t.Helper()
		join := refusals(name, id)["join"]
		join.want = kerr.InconsistentGroupProtocol
		join.comes(t, s)
		m := clients()["franz-go"].consume(t, s.Addr(), name, id)
		defer m.Kill()
		m.isRefused(t)
		if said := complaints(s, id); len(said) != 1 || !strings.Contains(said[0], strings.TrimPrefix(id, "other-kind-")) {
			t.Errorf("the log says %q of the group", said)
		}
	}
	for kind, begin := range newKinds(name) {
		t.Run(kind, func(t *testing.T) {
			begin(t, there, "other-kind-"+kind)
			refused(t, "other-kind-"+kind)
			if now := kindOf(t, there, "other-kind-"+kind); now != kind {
				t.Errorf("the group is of the kind %q now", now)
			}
		})
	}
	t.Run("consumer", func(t *testing.T) {
		g := newCrew(t, k, speakers()["java"], k.Addrs(), "other-kind-consumer")
		g.a = g.join(t)
		g.more(t, false)
		g.b = g.joinAs(t, clients()["franz-go"], s.Addr())
		g.rests(t, "consumer", g.a, g.b) // as Kafka itself says
		g.more(t, false)
		g.a.leaves(t)
		g.rests(t, "classic", g.b)
		g.more(t, false)
		isExplained(t, s, g.group, patience, "it had group.protocol=consumer there")
	})
}

// pending commits offsets of partition 0 in a transaction at a Kafka that stays open until the function is called that it gives.
func pending(t *testing.T, k *lab.Kafka, group, topic string, offset int64) func(commit bool) {
	t.Helper()
	cl := franz(t, k.Addrs(), kgo.MaxVersions(kversion.V2_8_0())) // later ones leave a step out
	id := "transaction-" + group
	ask := func(req kmsg.Request, code func(kmsg.Response) int16) kmsg.Response {
		t.Helper()
		var resp kmsg.Response
		check(t, lab.Eventually(20*time.Second, func() (err error) { // its coordinator may have to create a topic first
			if resp, err = cl.Request(within(t, 10*time.Second), req); err == nil {
				err = kerr.ErrorForCode(code(resp))
			}
			return err
		}))
		return resp
	}
	init := kmsg.NewPtrInitProducerIDRequest()
	init.TransactionalID, init.TransactionTimeoutMillis = &id, 120_000
	producer := ask(init, func(r kmsg.Response) int16 { return r.(*kmsg.InitProducerIDResponse).ErrorCode }).(*kmsg.InitProducerIDResponse)
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID, add.ProducerID, add.ProducerEpoch, add.Group = id, producer.ProducerID, producer.ProducerEpoch, group
	ask(add, func(r kmsg.Response) int16 { return r.(*kmsg.AddOffsetsToTxnResponse).ErrorCode })
	commit := kmsg.NewPtrTxnOffsetCommitRequest()
	commit.TransactionalID, commit.ProducerID, commit.ProducerEpoch, commit.Group = id, producer.ProducerID, producer.ProducerEpoch, group
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	p.Offset = offset
	commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{p}}}
	ask(commit, func(r kmsg.Response) int16 {
		return r.(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
	})
	return func(commits bool) {
		t.Helper()
		end := kmsg.NewPtrEndTxnRequest()
		end.TransactionalID, end.ProducerID, end.ProducerEpoch, end.Commit = id, producer.ProducerID, producer.ProducerEpoch, commits
		ask(end, func(r kmsg.Response) int16 { return r.(*kmsg.EndTxnResponse).ErrorCode })
	}
}

// TestAnOpenTransactionIsWaitedFor: a group comes behind a sidecar while an offset of it is pending in a transaction at the Kafka,
// with or without one that was committed before. Its consumer joins at once, and reads that partition once the transaction has
// ended, from where that leaves it. The sidecar is killed in between.
func TestAnOpenTransactionIsWaitedFor(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, mirroring...)
	there := admin(t, k.Addrs())
	const older, newer, all = 5, 15, 25
	cases := []*struct {
		name          string
		before, after int64 // the offset in partition 0; 0 is none
		commits       bool
		group         string
		end           func(commit bool)
		reads         *member
	}{
		{name: "the first commits", after: newer, commits: true},
		{name: "the first is aborted"},
		{name: "a later one commits", before: older, after: newer, commits: true},
		{name: "a later one is aborted", before: older, after: older},
	}
	for _, c := range cases {
		c.group = topic(t, k, "transaction-"+strings.ReplaceAll(c.name, " ", "-"), 2)
		produce(t, k.Addrs(), c.group, 0, 2*all)
		if c.before > 0 {
			seed(t, there, c.group, c.before, c.group)
		}
		c.end = pending(t, k, c.group, c.group, newer)
		c.reads = clients()["franz-go"].consume(t, s.Addr(), c.group, c.group)
		t.Cleanup(c.reads.Kill)
	}
	for _, c := range cases {
		if err := lab.Eventually(15*time.Second, func() error {
			if len(c.reads.owns()) != 2 {
				return errors.New("the consumer is given nothing while the transaction is open")
			}
			return nil
		}); err != nil {
			t.Errorf("%s: %v\n%s", c.name, err, c.reads.Tail(10))
		}
	}
	check(t, dialRaw(t, s.Addr()).simpleCommit("after-transactions", cases[0].group, 1))
	soon(t, there, "after-transactions", cases[0].group, 1) // what was to be written of the groups is by now, too: it would win over a transaction
	s.Kill()
	check(t, s.Up())
	for _, c := range cases {
		c.end(c.commits)
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			var read []int64
			err := lab.Eventually(20*time.Second, func() error {
				read = nil
				for _, p := range c.reads.got() {
					if p.partition == 0 {
						read = append(read, p.offset)
					}
				}
				if len(read) == 0 || slices.Max(read) < all-1 {
					return errors.New("partition 0 is not read to its end")
				}
				return nil
			})
			if err != nil || read[0] != c.after || len(read) != int(all-c.after) {
				t.Errorf("of partition 0 the offsets %v were read, not those from %d on (%v):\n%s", read, c.after, err, c.reads.Tail(10))
			}
		})
	}
}

// TestLargeMetadataArrives: what is committed here in parts is written to the Kafka in requests that it takes.
func TestLargeMetadataArrives(t *testing.T) {
	const many, each = 400, 40
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, mirroring...)
	name := topic(t, k, "large-metadata", many)
	here, there := admin(t, s.Addr()), admin(t, k.Addrs())
	note := func(p int32) string { return strings.Repeat(fmt.Sprintf("%04d", p), 1024) } // 4 KB, all that Kafka takes by default
	for from := int32(0); from < many; from += each {
		var some kadm.Offsets
		for p := from; p < from+each; p++ {
			some.Add(kadm.Offset{Topic: name, Partition: p, At: int64(p) + 1, LeaderEpoch: -1, Metadata: note(p)})
		}
		check(t, here.CommitAllOffsets(within(t, 20*time.Second), name, some))
	}
	check(t, lab.Eventually(20*time.Second, func() error {
		all, err := there.FetchOffsets(within(t, 10*time.Second), name)
		if err != nil {
			return err
		}
		arrived := 0
		for p := range int32(many) {
			if o, ok := all.Lookup(name, p); ok && o.At == int64(p)+1 && o.Metadata == note(p) {
				arrived++
			}
		}
		if arrived < many {
			return fmt.Errorf("%d of %d offsets have arrived with their metadata", arrived, many)
		}
		return nil
	}))
	if said := complaints(s, name); len(said) > 0 {
		t.Errorf("the log says %q", said)
	}
}
