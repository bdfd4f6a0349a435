package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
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
