package main

import (
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kadm"
)

// Nothing is mirrored here, so only the survivor's replica can have kept the offset.
func TestThreeSidecarsBootstrapCommitLoseTwoAndRecover(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 3, "--upstream-offsets", "mirror,readers=off")
		if err := cluster.Kafka.CreateTopic("numbers", 1, nil); err != nil {
			t.Fatal(err)
		}
		for i, pod := range cluster.Pods {
			commitIn(t, pod, int64(i+1))
		}

		active := cluster.Active()
		lostCluster := active.Sidecar.Status().ClusterID
		followers := cluster.Except(active)
		survivor := followers[0]
		for _, lost := range []*sidecartest.Pod{active, followers[1]} {
			lost.Kill()
			lost.Delete()
		}

		cluster.AwaitHealthy()
		if id := survivor.Sidecar.Status().ClusterID; id == lostCluster {
			t.Errorf("the cluster id is still %s, want a new one after a recovery", id)
		}
		expectCommitted(t, survivor, 3)
		commitIn(t, survivor, 4)

		cluster.AddPod()
		cluster.AddPod()
		cluster.AwaitHealthy()
		survivor.Kill()
		for _, replacement := range cluster.Running() {
			expectCommitted(t, replacement, 4)
		}
	})
}

// commitIn commits an offset of the group "readers" through a pod's sidecar.
func commitIn(t *testing.T, pod *sidecartest.Pod, offset int64) {
	t.Helper()
	client := pod.Client()
	defer client.Close()

	var offsets kadm.Offsets
	offsets.AddOffset("numbers", 0, offset, -1)
	if err := kadm.NewClient(client).CommitAllOffsets(t.Context(), "readers", offsets); err != nil {
		t.Fatalf("committing offset %d in %s: %v", offset, pod.Name, err)
	}
}

func expectCommitted(t *testing.T, pod *sidecartest.Pod, offset int64) {
	t.Helper()
	if got, want := pod.Output("groups", "export"), fmt.Sprintf("readers,numbers,0,%d\n", offset); got != want {
		t.Errorf("'groups export' in %s prints %q, want %q", pod.Name, got, want)
	}
}
