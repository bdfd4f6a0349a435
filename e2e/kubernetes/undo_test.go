//go:build kubernetes && long

package kubernetes

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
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

	undo, _ := a.commandsOfRelease(badPods[0])
	repeats, _ := a.step("undo", 3, func() {
		out, err := a.sidecarCommand(a.pods()[0], append(undo, "--execute")...)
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

// commandsOfRelease returns the commands that 'history --events' prints for the only release that has left, which must
// be that of a pod.
func (a *app) commandsOfRelease(podName string) (undo, printRange []string) {
	a.t.Helper()
	events, err := a.sidecarCommand(a.pods()[0], "groups", "history", a.namespace, "--events")
	a.t.Log(events)
	check(a.t, err)

	left := regexp.MustCompile(`(?m)^revision (\S+) +\S+ \S+ +\d\S+ \S+ +\d`).FindAllStringSubmatch(events, -1)
	if len(left) != 1 || !strings.Contains(podName, left[0][1]) {
		a.t.Fatalf("want one release that has left, that of the pod %s", podName)
	}
	commands := regexp.MustCompile(`revision ` + left[0][1] + `:\n +offset-sidecar (.*)\n +offset-sidecar (.*)`).FindStringSubmatch(events)
	if commands == nil {
		a.t.Fatal("the release lacks its two commands")
	}
	return strings.Fields(commands[1]), strings.Fields(commands[2])
}

func TestBadCanaryIsRepairedExactly(t *testing.T) {
	a := newApp(t)
	a.install("--consumer-readiness")
	stable := a.pods()
	a.orderly("add a canary", 4, func() {
		canary := a.deploymentOf(a.name+"-canary", "app: "+a.name+", track: canary", 1, "-session-timeout=44s")
		a.apply(a.manifest(current, canary, "--share-sidecars", a.name, "--consumer-readiness"))
		a.waitForPods(4, pod.ready)
	})
	canary := a.podsOtherThan(stable)[0].Metadata.Name
	badRecords := func() (records []int) {
		for _, r := range a.records.since(0) {
			if r.pod == canary {
				records = append(records, r.record)
			}
		}
		return records
	}
	wait.For(t, "the canary has processed records", func() bool { return len(badRecords()) >= 300 })
	a.orderly("roll back", 3, func() { a.kubectl("delete", "deployment", a.name+"-canary") })

	undo, printRange := a.commandsOfRelease(canary)
	out, err := a.sidecarCommand(stable[0], printRange...)
	t.Log(out)
	check(t, err)
	file, err := rangefile.Parse("stdout", []byte(out[strings.Index(out, "{"):strings.LastIndex(out, "}")+1]))
	check(t, err)

	bad := badRecords()
	badPartitions := map[int]bool{}
	for _, n := range bad {
		badPartitions[n%partitions] = true
		hasRecord := func(r rangefile.Range) bool {
			return int(r.Partition) == n%partitions && int(r.Start) <= n/partitions && n/partitions < int(r.Stop)
		}
		if !slices.ContainsFunc(file.Ranges, hasRecord) {
			t.Fatalf("the range lacks record %d", n)
		}
	}
	t.Logf("the canary has processed %d records in %d partitions, and its range has %d", len(bad), len(badPartitions), file.Ranges.Count())
	if int(file.Ranges.Count()) > len(bad)*11/10 {
		t.Error("the range is over 10% too large")
	}

	repeats, _ := a.step("undo", 3, func() {
		out, err := a.sidecarCommand(stable[0], append(undo, "--execute")...)
		t.Log(out)
		check(t, err)
	})
	if i := slices.IndexFunc(bad, func(n int) bool { return !slices.Contains(repeats, n) }); i >= 0 {
		t.Errorf("record %d of the canary was not replayed", bad[i])
	}
	if i := slices.IndexFunc(repeats, func(n int) bool { return !badPartitions[n%partitions] }); i >= 0 {
		t.Errorf("record %d was replayed, although the canary never had its partition", repeats[i])
	}
}
