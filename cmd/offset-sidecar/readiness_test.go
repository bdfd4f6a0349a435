package main

import (
	"context"
	"crypto/rand"
	"os"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// startForReadiness starts three pods, and creates the topic "orders" with one partition.
func startForReadiness(t *testing.T) *sidecartest.Cluster {
	t.Helper()
	cluster := program.StartCluster(t, 3, "--http", ":19090")
	if _, err := kadm.NewClient(cluster.KafkaClient()).CreateTopic(t.Context(), 1, 1, nil, "orders"); err != nil {
		t.Fatal(err)
	}
	return cluster
}

// getReadiness returns whether a pod's /readyz?consumers passes, and the details of the checks that fail.
func getReadiness(t *testing.T, p *sidecartest.Pod) (passes bool, details string) {
	t.Helper()
	var got struct{ Checks []admin.Check }
	code := cmdtest.GetJSON(t, "http://"+p.Host.IP()+":19090/readyz?consumers", &got)
	for _, check := range got.Checks {
		if !check.OK {
			details += check.Name + ": " + check.Detail + "\n"
		}
	}
	return code == 200, details
}

func awaitReadiness(t *testing.T, p *sidecartest.Pod) {
	t.Helper()
	wait.For(t, "/readyz?consumers of "+p.Name, func() bool { passes, _ := getReadiness(t, p); return passes })
}

// awaitRefusal waits until a pod's probe and log have a text, and fails the test if the probe passes.
func awaitRefusal(t *testing.T, p *sidecartest.Pod, text string) {
	t.Helper()
	wait.For(t, text, func() bool {
		passes, details := getReadiness(t, p)
		if passes {
			t.Fatalf("%s is ready, want %q", p.Name, text)
		}
		return strings.Contains(details, text) && strings.Contains(p.Log(), text)
	})
}

// readyFile returns the file that a sidecar without a data directory leaves behind.
func readyFile(p *sidecartest.Pod) string { return "/dev/shm/offset-sidecar-ready-" + p.UID }

func billingConsumer(options ...kgo.Opt) []kgo.Opt {
	return append(options, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
}

func TestAPodIsReadyOnlyOnceItsConsumerHasJoined(t *testing.T) {
	for _, owner := range []string{"sidecars", "upstream"} {
		t.Run(owner, func(t *testing.T) {
			t.Parallel()
			memnet.Test(t, func(t *testing.T) {
				cluster := startForReadiness(t)
				assigned, signal := context.WithCancel(t.Context())
				defer signal()
				options := billingConsumer(kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) {
					signal()
				}))
				if owner == "upstream" {
					cluster.KafkaClient(options...)
				} else {
					defer cluster.Pods[0].Client(options...).Close()
				}
				<-assigned.Done()

				cluster.AddPodWithRole("client")
				defer os.Remove(readyFile(cluster.Pods[3]))
				for _, p := range cluster.Pods[1:] {
					awaitRefusal(t, p, "no consumer has tried to join")
					wrong := p.Client(billingConsumer(kgo.Balancers(kgo.RangeBalancer()))...)
					awaitRefusal(t, p, "group billing refused the consumer: its assignors (range) include none")
					wrong.Close()

					// The only partition stays with the first consumer.
					idle := p.Client(billingConsumer()...)
					awaitReadiness(t, p)
					idle.Close()
					if passes, details := getReadiness(t, p); !passes {
						t.Errorf("after its consumer has left: %s", details)
					}
				}
			})
		})
	}
}

func TestAKIP848ConsumerMakesItsPodReady(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		for _, p := range startForReadiness(t).Pods {
			client := p.Client()
			join := kmsg.NewPtrConsumerGroupHeartbeatRequest()
			join.Group, join.MemberID, join.RebalanceTimeoutMillis = "billing", rand.Text(), 60_000
			join.SubscribedTopicNames, join.Topics = []string{"orders"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			join.ServerAssignor = new("misspelled")
			if _, err := join.RequestWith(t.Context(), client); err != nil {
				t.Fatal(err)
			}
			awaitRefusal(t, p, "UNSUPPORTED_ASSIGNOR")

			join.ServerAssignor = nil
			if _, err := join.RequestWith(t.Context(), client); err != nil {
				t.Fatal(err)
			}
			awaitReadiness(t, p)
			client.Close()
		}
	})
}

func TestAJoinThatOnlyAPauseRefusesMakesItsPodReady(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := startForReadiness(t)
		joinAsStreams := func(p *sidecartest.Pod, sessionMillis int32, want *kerr.Error) {
			t.Helper()
			client := p.Client(kgo.RequestRetries(0))
			defer client.Close()
			join := kmsg.NewPtrJoinGroupRequest()
			join.Group, join.ProtocolType, join.SessionTimeoutMillis = "billing", "consumer", sessionMillis
			join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: quirks.StreamsAssignor}}
			if resp, err := join.RequestWith(t.Context(), client); resp == nil || resp.ErrorCode != want.Code {
				t.Fatalf("the join got %v, %v; want %v", resp, err, want)
			}
		}

		first := cluster.Pods[0]
		member := first.Client(billingConsumer()...)
		awaitReadiness(t, first)
		first.Output("groups", "pause", "billing", "--execute")
		joinAsStreams(cluster.Pods[1], 45_000, kerr.InconsistentGroupProtocol)
		awaitRefusal(t, cluster.Pods[1], "INCONSISTENT_GROUP_PROTOCOL")
		member.Close()

		for _, p := range cluster.Pods[1:] {
			joinAsStreams(p, 1, kerr.InvalidSessionTimeout)
			awaitRefusal(t, p, "its session timeout of 1ms is out of range")
			joinAsStreams(p, 45_000, kerr.CoordinatorLoadInProgress)
			awaitReadiness(t, p)
		}
	})
}

func TestReadinessSurvivesARestartButNotThePod(t *testing.T) {
	for _, role := range []string{"auto", "client"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			if _, err := os.Stat("/dev/shm"); role == "client" && err != nil {
				t.Skip(err)
			}
			memnet.Test(t, func(t *testing.T) {
				cluster := startForReadiness(t)
				p := cluster.AddPodWithRole(role)
				defer os.Remove(readyFile(p))
				consumer := p.Client(billingConsumer()...)
				awaitReadiness(t, p)
				consumer.Close()

				p.Kill()
				for _, other := range cluster.Running() {
					cluster.Network.Isolate(other.Host)
				}
				p.Start()
				if passes, details := getReadiness(t, p); !passes {
					t.Errorf("after a restart during an outage: %s", details)
				}

				// A StatefulSet's next pod has the same name and volume.
				p.Kill()
				p.UID = rand.Text()
				p.Start()
				awaitRefusal(t, p, "no consumer has tried to join")
			})
		})
	}
}
