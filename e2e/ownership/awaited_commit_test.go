//go:build e2e

package ownership

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The sidecar mirrors once a minute, and is killed as soon as the member's commit has returned.
func TestMembersFirstCommitOrRewindIsInKafkaWhenItReturns(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	for name, offsets := range map[string][]int64{"member-first": {1000}, "member-rewind": {1000, 100}} {
		t.Run(name, func(t *testing.T) {
			topic, upstream := rig.CreateTopic(t, k, name, 1), rig.NewAdmin(t, k.Addrs())
			s := rig.StartSidecar(t, k, "--mirror-every", "1m", "--cluster", name)
			member := rig.NewClient(t, s.Addr(), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
			wait.For(t, "the member to join", func() bool { _, generation := member.GroupMetadata(); return generation > 0 })

			for i, offset := range offsets {
				if i > 0 {
					rig.WaitOffset(t, upstream, topic, topic, offsets[i-1])
				}
				wait.NoError(t, func() error { // the member may not have synced yet
					return member.CommitRecords(rig.Context(t), &kgo.Record{Topic: topic, Offset: offset - 1, LeaderEpoch: -1})
				})
			}
			s.Kill()
			rig.Check(t, rig.VerifyOffset(t, upstream, topic, topic, offsets[len(offsets)-1]))
		})
	}
}

// The relay delays each request, and those behind it on its connection. The unit tests count the round trips.
func TestRequestsThatWaitForKafkaSurviveASlowBroker(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "slow-broker", 1)

	var delay atomic.Int64
	relay := &lab.Relay{OnRequest: func(*lab.Exchange) error {
		time.Sleep(time.Duration(delay.Load()))
		return nil
	}}
	rig.Check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	s := rig.NewSidecar(t, relay.Addr())
	rig.Check(t, s.Up())
	offset := int64(1000)
	rig.CommitEventually(t, s, name, name, offset)

	conn := rig.DialRaw(t, s.Addr())
	for _, d := range []time.Duration{500 * time.Millisecond, 800 * time.Millisecond, 2500 * time.Millisecond} {
		delay.Store(int64(d))
		for range 4 {
			offset--
			start := time.Now()
			rig.Check(t, rig.CommitError(conn.MustCall(t, rig.CommitRequest(name, name, offset))))
			committed := time.Now()
			fetched := conn.MustCall(t, &kmsg.OffsetFetchRequest{Version: 5, Group: name}).(*kmsg.OffsetFetchResponse)
			if fetched.ErrorCode != 0 || fetched.Topics[0].Partitions[0].Offset != offset {
				t.Errorf("with a delay of %v, a fetch returned %+v, want %d", d, fetched, offset)
			}
			t.Logf("with a delay of %v, a rewind took %.1f delays and a fetch %.1f", d,
				float64(committed.Sub(start))/float64(d), float64(time.Since(committed))/float64(d))
		}
	}
}
