//go:build kubernetes && long

package kubernetes

import (
	"regexp"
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

// The test uses nothing but what the commands print, although no pod of the bad release or before it is left.
func TestRolledBackReleaseIsFoundAndUndone(t *testing.T) {
	a := newApp(t)
	a.install()
	badYAML := a.manifest(current, a.deploymentOf(a.name, "app: "+a.name, 3, "-session-timeout=44s"))
	a.step("bad deploy", 3, func() { a.rollOut(badYAML) })
	var badPods []string
	for _, p := range a.pods() {
		badPods = append(badPods, p.Metadata.Name)
	}
	a.step("rollback", 3, func() {
		a.kubectl("rollout", "undo", "deployment/"+a.name)
		a.waitForRollout("deployment/" + a.name)
	})
	reports := a.records.since(0)

	// The bad release is the only one that has left.
	hasLeft := regexp.MustCompile(`(?m)^revision (\S+) +\S+ \S+ +\d\S+ \S+ +offset-sidecar (groups undo .*)$`)
	events, err := a.sidecarCommand(a.pods()[0], "groups", "history", a.namespace, "--events")
	t.Log(events)
	check(t, err)
	found := hasLeft.FindAllStringSubmatch(events, -1)
	if len(found) != 1 || !strings.Contains(badPods[0], found[0][1]) {
		t.Fatalf("want one release that has left, that of the pod %s", badPods[0])
	}

	repeats, _ := a.step("undo", 3, func() {
		out, err := a.sidecarCommand(a.pods()[0], append(strings.Fields(found[0][2]), "--execute")...)
		t.Log(out)
		check(t, err)
	})
	for _, r := range reports {
		if slices.Contains(badPods, r.pod) && !slices.Contains(repeats, r.record) {
			t.Fatalf("record %d of the bad pod %s was not replayed", r.record, r.pod)
		}
	}
	if slices.Contains(repeats, reports[0].record) {
		t.Error("the undo has gone back to the start of the good release")
	}
}
