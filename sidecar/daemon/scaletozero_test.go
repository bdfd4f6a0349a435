package daemon

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// remains is what a cluster that no new sidecar can reach has left upstream.
type remains struct {
	lease  string // held, expired (the group is empty), or deleted (with its group, as Kafka's retention does too)
	marker string // present, or gone: Kafka does not show whether it expired or was deleted
	topic  string // present, partly-expired, expired or deleted
}

// create sets up the group and the topic with the given name.
func (r remains) create(t *testing.T, kafka *devkafka.Kafka, name string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%v: %v", r, err)
		}
	}
	client := cmdtest.Client(t, kafka.Addrs()[0])
	defer client.Close()
	if r.topic != "deleted" {
		must(kafka.Cluster.CreateTopic(name, 1, nil))
		must(client.ProduceSync(t.Context(), &kgo.Record{Topic: name, Value: []byte("first")},
			&kgo.Record{Topic: name, Key: []byte("0"), Value: []byte("lost")}).FirstErr())
		must(kafka.Cluster.DeleteRecords(name, 0, map[string]int64{"partly-expired": 1, "expired": 2}[r.topic]))
	}
	if r.marker == "present" {
		offsets := kadm.Offsets{}
		offsets.Add(kadm.Offset{Topic: "__consumer_offsets", At: time.Now().UnixMilli(), LeaderEpoch: -1, Metadata: "lost"})
		must(kadm.NewClient(client).CommitAllOffsets(t.Context(), name, offsets))
	}
	if r.lease == "deleted" {
		return
	}
	holder := cmdtest.Client(t, kafka.Addrs()[0], kgo.ConsumerGroup(name), kgo.ConsumeTopics("idle"), kgo.DisableAutoCommit())
	wait.For(t, "the lease is held", func() bool { _, generation := holder.GroupMetadata(); return generation > 0 })
	if r.lease == "expired" {
		holder.Close()
	}
}

// Whatever else has expired or been deleted, a sidecar bootstraps if and only if the lease is free.
func TestOnlyTheLeasePreventsBootstrap(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka, join := startKafka(t), blockedAddr(t)
		pods := map[remains]*testPod{}
		for _, group := range []remains{
			{lease: "held", marker: "present"}, {lease: "held", marker: "gone"},
			{lease: "expired", marker: "present"}, {lease: "expired", marker: "gone"}, {lease: "deleted", marker: "gone"},
		} {
			for _, topic := range []string{"present", "partly-expired", "expired", "deleted"} {
				r := remains{group.lease, group.marker, topic}
				name := fmt.Sprintf("lease-%s-marker-%s-topic-%s", r.lease, r.marker, r.topic)
				r.create(t, kafka, "__offset_sidecar."+name+".default")
				pods[r] = startPod(t, kafka, name, join, "cluster="+name, "namespace=default")
			}
		}
		for r, p := range pods {
			if r.lease != "held" {
				p.awaitLease("__offset_sidecar." + p.config.Cluster + ".default")
			}
		}
		for r, p := range pods {
			if r.lease == "held" {
				p.awaitSummary("the cluster name " + p.config.Cluster + " is in use")
				if p.node().Status().ClusterID != "" {
					t.Errorf("%v: a second cluster was bootstrapped", r)
				}
			}
		}
	})
}

func TestOneSidecarBootstrapsAfterEverythingExpired(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		remains{"deleted", "gone", "expired"}.create(t, kafka, "__offset_sidecar.shop")
		var pods []*testPod
		for _, name := range []string{"a", "b", "c"} { // they cannot find each other
			pods = append(pods, startPod(t, kafka, name, cmdtest.ClosedAddr))
		}
		wait.For(t, "one is active", func() bool {
			return slices.ContainsFunc(pods, func(p *testPod) bool { return p.Status().Active })
		})
		wait.For(t, "one is active and the others wait for it", func() bool {
			active, waiting := 0, 0
			for _, p := range pods {
				if status := p.Status(); status.Active {
					active++
				} else if strings.Contains(status.Summary, "is in use by") {
					waiting++
				}
			}
			return active == 1 && waiting == 2
		})
	})
}

// Sidecars that may not join their own group hold no lease, so a free lease proves nothing.
func TestMissingMarkerWithoutACLsNamesTheACL(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := startKafka(t)
		remains{"deleted", "gone", "present"}.create(t, kafka, "__offset_sidecar.shop")
		kafka.Cluster.ControlKey(int16(kmsg.DescribeGroups), func(req kmsg.Request) (kmsg.Response, error, bool) {
			kafka.Cluster.KeepControl()
			resp := req.ResponseKind().(*kmsg.DescribeGroupsResponse)
			resp.Groups = []kmsg.DescribeGroupsResponseGroup{{
				Group: req.(*kmsg.DescribeGroupsRequest).Groups[0], State: "Dead",
				AuthorizedOperations: 1 << kmsg.ACLOperationDescribe,
			}}
			return resp, nil, true
		})
		p := startPod(t, kafka, "a", cmdtest.ClosedAddr)
		p.awaitSummary("grant Read on the group __offset_sidecar.shop")
		if summary := p.Status().Summary; strings.Contains(summary, "delete") || strings.Contains(summary, "__consumer_offsets") {
			t.Errorf("the documented ACLs allow no deletion, and nothing on Kafka's own topic: %s", summary)
		}
	})
}
