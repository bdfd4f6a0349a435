package main

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

// Each loss starts with the offset 1 in the sidecars and in Kafka, and commits 2 once the first sidecars serve again.
func TestSidecarsFormOneClusterAfterAnyLoss(t *testing.T) {
	t.Parallel()
	losses := map[string]func(c *sidecartest.Cluster, commit func(*sidecartest.Pod)){
		"the active sidecar is the only survivor": func(c *sidecartest.Cluster, commit func(*sidecartest.Pod)) {
			survivor := c.Active()
			c.Destroy(c.Except(survivor)...)
			commit(survivor)
		},
		"every disk is lost": func(c *sidecartest.Cluster, commit func(*sidecartest.Pod)) {
			c.Destroy(c.Pods...)
			c.Replenish(3)
			commit(c.Pods[0])
		},
		"one disk returns before the replacements": func(c *sidecartest.Cluster, commit func(*sidecartest.Pod)) {
			c.Kill(c.Pods...)
			c.Destroy(c.Pods[1:]...)
			c.Pods[0].Start()
			c.Replenish(3)
			commit(c.Pods[1])
		},
		"one disk returns after the replacements": func(c *sidecartest.Cluster, commit func(*sidecartest.Pod)) {
			c.Kill(c.Pods...)
			c.Destroy(c.Pods[1:]...)
			c.Replenish(3)
			commit(c.Pods[1])
			c.Pods[0].Start()
		},
		"the majority returns after a recovery": func(c *sidecartest.Cluster, commit func(*sidecartest.Pod)) {
			active := c.Active()
			survivor := c.Except(active)[0]
			for _, pod := range c.Except(survivor) {
				c.Split(survivor, pod)
				c.Network.SetLink(pod.Host, c.KafkaHost, memnet.Link{Cut: true})
			}
			commit(survivor)
			c.Network.Heal()
		},
	}

	for name, lose := range losses {
		runOnCluster(t, name, func(t *testing.T, cluster *sidecartest.Cluster) {
			g := newConsumerGroup(t, cluster, classicProtocol)
			g.awaitCommit(cluster.Pods[0], 1)
			g.awaitOffsetsInKafka(allAt(1))

			lose(cluster, func(pod *sidecartest.Pod) { g.awaitCommit(pod, 2) })
			cluster.Replenish(3)
			g.expectOffsets(allAt(2))

			// There is no second cluster if each sidecar sees the commits of every other one.
			for i, pod := range cluster.Pods {
				offset := int64(3 + i)
				g.awaitCommit(pod, offset)
				g.expectOffsets(allAt(offset))
				g.awaitOffsetsInKafka(allAt(offset))
			}
		})
	}
}

// losePods replaces every pod, so that only Kafka has the offsets. The application must have no consumers.
func losePods(cluster *sidecartest.Cluster) {
	cluster.Destroy(cluster.Pods...)
	cluster.Replenish(3)
}

// The producer continues while the pods are gone, and the consumers would start at the end without an offset.
func TestNoRecordIsSkippedWhenEveryDiskIsLost(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		app := startApplication(t, cluster, protocol)
		resume := func() {
			losePods(cluster)
			app.startConsumers()
			app.awaitProgress()
		}

		app.stopConsumers()
		time.Sleep(mirrorTime)
		resume()

		// Sidecars that stop cleanly copy the last commits before they exit.
		app.stopConsumers()
		for _, pod := range cluster.Pods {
			pod.Stop()
		}
		resume()

		// A rewind is in Kafka by the time that its command returns.
		app.stopConsumers()
		time.Sleep(mirrorTime)
		cluster.Pods[0].Output(app.planRewind(0, 2)...)
		resume()
		if err := app.checkRewound(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestPauseAndResumeOutlastEveryDisk(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		app := startApplication(t, cluster, protocol)
		replacePods := func() {
			app.stopConsumers()
			time.Sleep(mirrorTime)
			losePods(cluster)
			app.startConsumers()
			app.awaitProgress()
		}

		// The second loss shows that the new sidecars have left the pause in Kafka.
		app.pause(cluster.Pods[0], 3)
		replacePods()
		replacePods()

		app.resume(cluster.Pods[0])
		replacePods()
	})
}

// The pods are lost at the moment at which the member's commit returns.
func TestFirstCommitAndOwnRewindOutlastEveryDisk(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := newConsumerGroup(t, cluster, protocol)
		for _, offset := range []int64{1000, 100} {
			pod := cluster.Pods[0]
			g.joinAll(cluster.Pods[:1])
			g.commitAll(offset)
			cluster.Destroy(cluster.Pods...)
			g.leave(pod)

			cluster.Replenish(3)
			g.expectOffsets(allAt(offset))
		}
	})
}
