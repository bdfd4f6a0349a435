package main

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestTraceNamesTheReplicaThatACommitWaitedFor(t *testing.T) {
	c := startCollector(t)
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3)
		g := newConsumerGroup(t, cluster, classicProtocol)
		active := cluster.Active()
		g.awaitCommit(active, 1)

		frozen := cluster.Except(active)[0]
		cluster.Split(frozen, active)
		g.awaitCommit(active, 2)

		wait := c.await(t, "a long wait", 1, func(s *span) bool {
			return s.Name == "in-sync wait" && time.Duration(s.EndTimeUnixNano-s.StartTimeUnixNano) > time.Second/2
		})[0]
		if wait.get("offset_sidecar.peer") != frozen.Sidecar.Status().NodeID ||
			wait.get("offset_sidecar.peer.pod") != frozen.Name ||
			!strings.Contains(wait.get("offset_sidecar.outcome"), "too slow") {
			t.Errorf("after a wait for %s, the span has %v", frozen.Name, wait.Attributes)
		}
		c.await(t, "its commit", 1, func(s *span) bool {
			return strings.HasPrefix(s.Name, "commit") && string(s.SpanId) == string(wait.ParentSpanId)
		})
	})
}

func TestEachReplacedMemberIsTracedAndLogged(t *testing.T) {
	runStaticMember := map[string]func(*consumerGroup, *sidecartest.Pod){
		"classic": func(g *consumerGroup, pod *sidecartest.Pod) {
			g.joinAll([]*sidecartest.Pod{pod}, kgo.InstanceID("static"))
			g.leave(pod)
		},
		"kip-848": func(g *consumerGroup, pod *sidecartest.Pod) {
			client := pod.Client()
			defer client.Close()

			req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
			req.Group, req.MemberID, req.InstanceID = g.name, rand.Text(), new("static")
			req.RebalanceTimeoutMillis = 60_000
			req.SubscribedTopicNames, req.Topics = []string{g.name}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			for _, req.MemberEpoch = range []int32{0, group.StaticLeaveEpoch} {
				if response, err := req.RequestWith(g.t.Context(), client); err != nil || response.ErrorCode != 0 {
					g.t.Fatalf("got %+v and %v", response, err)
				}
			}
		},
	}

	for _, protocol := range groupProtocols {
		t.Run(protocol.name, func(t *testing.T) {
			c := startCollector(t)
			memnet.Test(t, func(t *testing.T) {
				const restarts = 3
				cluster := program.StartCluster(t, 1)
				pod := cluster.Pods[0]
				g := newConsumerGroup(t, cluster, protocol)
				for range 1 + restarts {
					runStaticMember[protocol.name](g, pod)
				}

				spans := c.await(t, "the replacements", restarts, func(s *span) bool { return s.Name == "member replaced" })
				if spans[0].get("offset_sidecar.member_id") != spans[1].get("offset_sidecar.replaced_member_id") {
					t.Errorf("got %v and then %v", spans[0].Attributes, spans[1].Attributes)
				}
				if lines := strings.Count(pod.Log(), "member replaced by its restarted consumer"); lines != restarts {
					t.Errorf("got %d log lines, want %d", lines, restarts)
				}
			})
		})
	}
}
