package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// rollOut replaces every pod and its consumer, one at a time.
func (a *application) rollOut(revision string) {
	a.t.Helper()
	a.cluster.AddFlags("--revision", revision)
	for _, old := range a.cluster.Except() {
		pod := a.cluster.AddPod()
		a.cluster.AwaitHealthy()
		a.startConsumer(pod)
		a.stopConsumer(old)
		old.Stop()
		old.Delete()
	}
	a.awaitBalance()
	a.awaitProgress()
}

func TestBadReleaseIsUndoneAfterItsRollback(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		a := startApplication(t, cluster, protocol)
		good := a.acknowledged()
		time.Sleep(2 * lag.ClockSkew)
		began := time.Now()
		a.rollOut("bad")
		a.rollOut("good")
		cluster.FailOver()
		cluster.AwaitHealthy()
		pod := cluster.Pods[0]

		var history lag.CommitHistory
		if err := json.Unmarshal([]byte(pod.Output("groups", "history", a.name, "-o", "json")), &history); err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, r := range history.Releases {
			names = append(names, r.Name)
		}
		if got := strings.Join(names, " "); got != "good bad pod-*" {
			t.Fatalf("the releases are %q", got)
		}
		bad := history.Releases[1]
		if bad.Joined.Before(began) || bad.Left.IsZero() || !history.Releases[0].Left.IsZero() {
			t.Fatalf("after a rollout at %v and its rollback, the releases are %+v", began, history.Releases)
		}

		for format, want := range map[string]string{"table": bad.Undo, "json": bad.Undo, "csv": "release_left,revision bad"} {
			if out := pod.Output("groups", "history", a.name, "--events", "-o", format); !strings.Contains(out, want) {
				t.Errorf("the events lack %q:\n%s", want, out)
			}
		}

		for partition, offset := range history.AsOf(bad.UndoTo) {
			if offset.Offset < good[partition] {
				t.Errorf("partition %d is rewound to %d, although the first release had committed %d",
					partition, offset.Offset, good[partition])
			}
			a.allowRewind(partition, offset.Offset)
		}
		pod.Output(append(strings.Fields(bad.Undo)[1:], "--execute")...)
		wait.NoError(t, a.checkRewound)
	})
}

func TestReleaseWhoseOffsetsComeFromKafkaHasNoUndo(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "imported", func(t *testing.T, cluster *sidecartest.Cluster) {
		g := newConsumerGroup(t, cluster, classicProtocol)
		var offsets kadm.Offsets
		offsets.AddOffset(g.name, 0, 0, -1)
		if err := g.kafka.CommitAllOffsets(t.Context(), g.name, offsets); err != nil {
			t.Fatal(err)
		}
		g.joinAll(cluster.Pods[:1], kgo.ClientID("app-v2-1"))
		g.commitAll(111)

		if out := cluster.Pods[0].Output("groups", "history", g.name, "--events"); !strings.Contains(out, "no undo: it may have run") {
			t.Errorf("want a release without an undo, got:\n%s", out)
		}
	})
}

func TestHistoryEndsAtUntil(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "commits and releases", func(t *testing.T, cluster *sidecartest.Cluster) {
		g := newConsumerGroup(t, cluster, classicProtocol)
		pod := cluster.Pods[0]
		g.joinAll(cluster.Pods[:1], kgo.ClientID("app-v1-7"))
		g.commitAll(111)
		time.Sleep(time.Minute)
		g.commitAll(222)
		g.join(cluster.Pods[1], kgo.ClientID("app-v2-8"))
		g.awaitBalance()

		commits := pod.Output("groups", "history", g.name, "--until", "30s", "-o", "csv")
		events := pod.Output("groups", "history", g.name, "--until", "30s", "--events")
		if !strings.Contains(commits, ",111\n") || strings.Contains(commits, ",222\n") ||
			!strings.Contains(events, "app-v1") || strings.Contains(events, "app-v2") {
			t.Errorf("want only the first commit and release, got:\n%s%s", commits, events)
		}
		if pod.Command("groups", "history", g.name, "--since", "1m", "--until", "2m").Wait(t) != exit.Usage {
			t.Error("a period that ends before it starts is accepted")
		}
	})
}
