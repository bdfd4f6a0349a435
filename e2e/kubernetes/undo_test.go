//go:build kubernetes && long

package kubernetes

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// With strategy Recreate, each deploy erases the sidecar's history, so the plan must come from Kafka's.
func TestUndoAfterBadDeployOfSinglePod(t *testing.T) {
	a := newApp(t)
	a.createSecret()
	version := func(args ...string) string {
		yaml := a.deploymentOf(a.name, "app: "+a.name, 1, args...)
		return a.manifest(current, strings.Replace(yaml, "spec:\n", "spec:\n  strategy: {type: Recreate}\n", 1))
	}
	a.step("install", 1, func() { a.rollOut(version()) })
	a.settle(1) // the counter commits before it polls again
	good := a.pods()[0]
	a.signal(good, "app", "USR2")
	wait.For(t, "the application lags", func() bool { return a.records.produced()-len(a.records.since(0)) > 300 })

	a.step("bad deploy", 1, func() { a.rollOut(version("-session-timeout=44s")) })
	bad := a.pods()[0]
	a.step("rollback", 1, func() {
		a.kubectl("rollout", "undo", "deployment/"+a.name)
		a.waitForRollout("deployment/" + a.name)
	})
	reports := a.records.since(0)
	first := slices.IndexFunc(reports, func(r report) bool { return r.pod == bad.Metadata.Name })
	then := reports[first].time.Add(-time.Millisecond)

	repeats, _ := a.step("undo", 1, func() {
		out, err := a.sidecarCommand(a.pods()[0], "groups", "undo", a.namespace,
			"--to", then.Format(time.RFC3339Nano), "--live", "--execute")
		t.Log(out)
		if check(t, err); !strings.Contains(out, "Source: Kafka's history") {
			t.Error("the plan does not name its source")
		}
	})
	for _, r := range reports {
		if repeated := slices.Contains(repeats, r.record); repeated == (r.pod == good.Metadata.Name) {
			t.Fatalf("record %d of pod %s: repeated is %v; the good pod was %s", r.record, r.pod, repeated, good.Metadata.Name)
		}
	}
}
