package main

import (
	"context"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The outage outlasts the sidecars' claim on the group, and includes a failover.
func TestGroupCommitsAndRebalancesWhileKafkaIsDown(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := newConsumerGroup(t, cluster, protocol)
		g.joinAll(cluster.Pods)
		g.commitAll(0)

		var offset int64
		commit := func() {
			offset++
			g.commitAll(offset)
			g.expectOffsets(allAt(offset))
		}
		rebalance := func(pod *sidecartest.Pod) {
			g.leave(pod)
			g.awaitBalance()
			commit()
			g.joinAll([]*sidecartest.Pod{pod})
			commit()
		}

		cluster.RefuseKafka()
		commit()
		rebalance(cluster.Pods[0])

		time.Sleep(40 * time.Second)
		commit()
		rebalance(cluster.Pods[1])

		restarted := cluster.Active()
		g.leave(restarted)
		cluster.FailOver()
		g.joinAll([]*sidecartest.Pod{restarted})
		commit()

		cluster.Network.Heal()
		g.awaitOffsetsInKafka(allAt(offset))
	})
}

// Without --auto-recover, the quorum stays lost.
func TestProduceAndFetchWorkWithoutAQuorum(t *testing.T) {
	t.Parallel()
	survivors := map[string]func(*sidecartest.Cluster) *sidecartest.Pod{
		"the active sidecar survives": (*sidecartest.Cluster).Active,
		"another sidecar survives":    func(c *sidecartest.Cluster) *sidecartest.Pod { return c.Except(c.Active())[0] },
	}
	for name, chooseSurvivor := range survivors {
		memnet.Run(t, name, func(t *testing.T) {
			cluster := program.StartCluster(t, 3, "--auto-recover=false")
			g := newConsumerGroup(t, cluster, classicProtocol)
			survivor := chooseSurvivor(cluster)
			connected := newEchoClient(t, survivor, g.name, 0)
			connected.expectEcho()

			cluster.Destroy(cluster.Except(survivor)...)
			for range 30 {
				connected.expectEcho()
				time.Sleep(2 * time.Second)
			}
			newEchoClient(t, survivor, g.name, 1).expectEcho()

			survivor.Kill()
			survivor.Start()
			newEchoClient(t, survivor, g.name, 2).expectEcho()

			if g.commitWithoutJoining(kadm.NewClient(connected.Client), allAt(1)) == nil {
				t.Error("a commit has succeeded, so the sidecar has a quorum")
			}
		})
	}
}

// echoClient produces to a partition and reads it, without a group.
type echoClient struct {
	*kgo.Client
	t         *testing.T
	partition int32
}

func newEchoClient(t *testing.T, pod *sidecartest.Pod, topic string, partition int32) echoClient {
	client := pod.Client(kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}))
	t.Cleanup(client.Close)
	return echoClient{client, t, partition}
}

// expectEcho checks that a new record can be produced and fetched within a second.
func (c echoClient) expectEcho() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()

	sent := time.Now().String()
	c.Produce(ctx, &kgo.Record{Partition: c.partition, Value: []byte(sent)}, nil)
	fetches := c.PollFetches(ctx)
	if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != sent {
		c.t.Fatalf("fetched %d records (%v), want the one produced at %s", len(records), fetches.Err(), sent)
	}
}
