package main

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests of what happens to whole nodes. e2e/kubernetes has them with real ones.

func TestStatusAndDoctorSayThatOneMachineHoldsTheQuorum(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3, "--machine", "shared")
		pod := cluster.Active()
		const note = "one machine holds the quorum (shared has 3 of 3 voters)"
		if out := pod.Output("status"); !strings.Contains(out, note) {
			t.Errorf("status does not say %q:\n%s", note, out)
		}

		doctor := pod.Command("doctor")
		doctor.Wait(t)
		isWarning := func(line string) bool {
			return strings.HasPrefix(strings.ToLower(line), "warn") && strings.Contains(line, note)
		}
		if out := doctor.Stdout.String(); !slices.ContainsFunc(strings.Split(out, "\n"), isWarning) {
			t.Errorf("doctor does not warn of %q:\n%s", note, out)
		}
	})
}

// The consumer is made by hand, because franz-go would give up its partitions during the cut. Java's does not.
func TestRecordsWaitAfterACutUntilTheMemberKnowsOfItsLoss(t *testing.T) {
	t.Parallel()
	for name, podsOnNode := range map[string]int{"a minority": 1, "the quorum": 2} {
		runOnCluster(t, name, func(t *testing.T, cluster *sidecartest.Cluster) {
			g := newConsumerGroup(t, cluster, classicProtocol)
			active := cluster.Active()
			node := append(cluster.Except(active)[:1], active)[:podsOnNode]
			member := startStubbornMember(t, node[0], g.name)
			time.Sleep(heartbeatTime)

			setKafkaLink := func(pod *sidecartest.Pod, link memnet.Link) {
				cluster.Network.SetLink(pod.Host, cluster.KafkaHost, link)
				cluster.Network.SetLink(cluster.KafkaHost, pod.Host, link)
			}
			for _, pod := range node {
				cluster.Split(pod, cluster.Except(node...)...)
				setKafkaLink(pod, memnet.Link{Cut: true})
			}
			time.Sleep(2 * sessionTimeout)

			// The member's own sidecar is the first to get through to Kafka.
			healedAt := time.Now()
			setKafkaLink(node[0], memnet.Link{})
			time.Sleep(6 * time.Second)
			cluster.Network.Heal()
			time.Sleep(15 * time.Second)

			fetchedAt, lostAt := member.firstAfter(healedAt)
			if lostAt.IsZero() || fetchedAt.Before(lostAt) {
				t.Errorf("a fetch was answered %v after the cut, but the heartbeat that shows the loss after %v",
					fetchedAt.Sub(healedAt), lostAt.Sub(healedAt))
			}
		})
	}
}

// stubbornMember joins a group once, and then keeps fetching and sending heartbeats whatever the responses are.
type stubbornMember struct {
	mu      sync.Mutex
	fetches []time.Time
	lostAt  time.Time // when it was first told that it is no member
}

func startStubbornMember(t *testing.T, pod *sidecartest.Pod, name string) *stubbornMember {
	client := pod.Client(kgo.RequestRetries(0))
	t.Cleanup(client.Close)
	heartbeat := joinAlone(t, pod, name)

	m := &stubbornMember{}
	repeat := func(interval time.Duration, send func(context.Context) bool, record func()) {
		t.Cleanup(goUntilStopped(func(ctx context.Context) {
			for ; ctx.Err() == nil; time.Sleep(interval) {
				if send(ctx) {
					m.mu.Lock()
					record()
					m.mu.Unlock()
				}
			}
		}))
	}
	repeat(3*time.Second, func(ctx context.Context) bool {
		resp, err := heartbeat.RequestWith(ctx, client)
		return err == nil && resp.ErrorCode == kerr.UnknownMemberID.Code
	}, func() {
		if m.lostAt.IsZero() {
			m.lostAt = time.Now()
		}
	})

	fetcher := pod.Client(kgo.RequestRetries(0), kgo.RequestTimeoutOverhead(30*time.Second))
	t.Cleanup(fetcher.Close)
	repeat(500*time.Millisecond, func(ctx context.Context) bool {
		_, err := fetcher.Broker(0).Request(ctx, kmsg.NewPtrFetchRequest())
		return err == nil
	}, func() { m.fetches = append(m.fetches, time.Now()) })
	return m
}

// firstAfter returns when the member got its first Fetch response after a time, and when it learned of its loss.
func (m *stubbornMember) firstAfter(at time.Time) (fetchedAt, lostAt time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i, _ := slices.BinarySearchFunc(m.fetches, at, time.Time.Compare); i < len(m.fetches) {
		fetchedAt = m.fetches[i]
	}
	return fetchedAt, m.lostAt
}

// joinAlone adds the first member to a group, and returns its heartbeat.
func joinAlone(t *testing.T, pod *sidecartest.Pod, name string) *kmsg.HeartbeatRequest {
	t.Helper()
	client := pod.Client()
	defer client.Close()

	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{name}}
	join := &kmsg.JoinGroupRequest{
		Group: name, ProtocolType: "consumer",
		SessionTimeoutMillis:   int32(sessionTimeout.Milliseconds()),
		RebalanceTimeoutMillis: int32(time.Minute.Milliseconds()),
		Protocols:              []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
	}
	joined, err := join.RequestWith(t.Context(), client)
	if err == nil && joined.ErrorCode == kerr.MemberIDRequired.Code {
		join.MemberID = joined.MemberID
		joined, err = join.RequestWith(t.Context(), client)
	}
	if err != nil || joined.ErrorCode != 0 {
		t.Fatalf("joining: %+v, %v", joined, err)
	}

	sync := &kmsg.SyncGroupRequest{
		Group: name, MemberID: joined.MemberID, Generation: joined.Generation,
		ProtocolType: joined.ProtocolType, Protocol: joined.Protocol,
	}
	if synced, err := sync.RequestWith(t.Context(), client); err != nil || synced.ErrorCode != 0 {
		t.Fatalf("syncing: %+v, %v", synced, err)
	}
	return &kmsg.HeartbeatRequest{Group: name, MemberID: joined.MemberID, Generation: joined.Generation}
}
