//go:build kubernetes && long

package kubernetes

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// These Jobs have the default timeouts, and mostly wait. So they run together, after the other tests.

// startFaultyBackfill creates a Job for the counter with an argument.
func (a *app) startFaultyBackfill(ranges, arg string, flags ...string) string {
	a.t.Helper()
	workload := a.deploymentOf(a.name, "app: "+a.name, 1, arg)
	flags = append(flags, "--upstream", upstream, "--image", current.image, "--fail-on-warning")
	return a.startBackfill(workload, ranges, flags...)
}

func (a *app) expectFailure(job, reason string) {
	a.t.Helper()
	if a.backfillSucceeds(job) {
		a.t.Fatal("the Job has succeeded")
	}
	if got := a.kubectl("get", job, "-o", `jsonpath={.status.conditions[?(@.type=="Failed")].reason}`); got != reason {
		a.t.Errorf("the Job has failed with the reason %s, want %s", got, reason)
	}
}

func TestBackfillJobEndsIfItsApplicationExitsAtOnce(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	job := a.startFaultyBackfill(a.writtenRanges(a.namespace, 100), "-misspelled", "--workers=1", "--parts=4")

	// An eviction removes the logs, sometimes before the kubelet has copied their end to the pod's final status.
	wait.NoError(t, func() error {
		return containsAll(a.kubectl("describe", "pods"), "what to do on SIGTERM") // from the counter's usage
	})

	// The kubelet may happen to see the application running. Then the part fails at the join timeout.
	a.expectFailure(job, "PodFailurePolicy")
	a.expectFailedAttempts(job, "1")
	described := a.kubectl("describe", "pods")
	t.Log("evicted:", strings.Contains(described, "Evicted"))
	if !regexp.MustCompile(`Exit Code: +2\n`).MatchString(described) {
		t.Errorf("the application's exit code is missing from:\n%s", described)
	}
}

func TestBackfillJobEndsIfItsApplicationCannotBeCreated(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	workload := strings.Replace(a.deployment(), "env: [", "env: [{name: A, valueFrom: {secretKeyRef: {name: absent, key: a}}}, ", 1)
	job := a.startBackfill(workload, a.writtenRanges(a.namespace, 100), "--upstream", upstream, "--image", current.image,
		"--workers=1", "--parts=4")

	a.expectFailure(job, "PodFailurePolicy")
	a.expectFailedAttempts(job, "1")
	check(t, containsAll(a.kubectl("describe", "pods"), "application-is-not-running", `secret "absent" not found`))
}

func TestBackfillJobStopsAnApplicationThatJoinsProduction(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	job := a.startFaultyBackfill(a.writtenRanges(a.namespace, 100), "-fixed-brokers", "--parts=2")

	// A suspension leaves a condition that is not the result.
	a.kubectl("patch", job, "-p", `{"spec": {"suspend": true}}`)
	a.kubectl("wait", job, "--for=condition=Suspended")
	a.kubectl("patch", job, "-p", `{"spec": {"suspend": false}}`)

	a.expectFailure(job, "PodFailurePolicy")
	logs := join(a.logs.since(0))
	check(t, containsAll(logs, "in this pod has joined production's group"))
	if strings.Contains(logs, "--join-timeout") {
		t.Error("a pod has run until the join timeout")
	}
	if reports := a.records.since(0); len(reports) > 0 {
		t.Logf("the pods read for %v", reports[len(reports)-1].time.Sub(reports[0].time).Round(time.Millisecond))
	}
}

func TestBackfillJobNamesACrashAndWhatIsLeft(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	ranges := a.writtenRanges(a.namespace, 400)
	job := a.startFaultyBackfill(ranges, "-crash-after=300", "--parts=1", "--rate=50")

	hint := regexp.MustCompile(`'kubectl (logs --previous .*?)'`)
	var command []string
	wait.For(t, "a part has named a crash", func() bool {
		command = hint.FindStringSubmatch(join(a.logs.since(0)))
		return command != nil
	})
	wait.NoError(t, func() error {
		out, _ := a.try("", "kubectl", strings.Fields(command[1])...)
		return containsAll(out, "cannot parse the record")
	})
	a.expectFailure(job, "FailedIndexes")
	logs, err := a.jobCommand(job, "While the Job runs", ".")
	check(t, err)
	check(t, containsAll(logs, "may have crashed"))

	dir := t.TempDir()
	_, err = a.jobCommand(job, "If the Job fails", dir)
	check(t, containsAll(fmt.Sprint(err), "Part 0: ", "may have crashed", "Saved the unfinished parts"))
	rest, err := os.ReadFile(dir + "/rest.json")
	check(t, err)
	if !a.backfillSucceeds(a.startBackfill(a.deployment(), string(rest), "--upstream", upstream, "--image", current.image)) {
		t.Fatal("the Job for the unfinished ranges has failed")
	}
	processed := map[int]bool{}
	for _, r := range a.records.since(0) {
		processed[r.record] = true
	}
	if want := a.countOffsets(ranges); len(processed) != want {
		t.Errorf("%d records were processed, want %d", len(processed), want)
	}
}

func TestBackfillJobIsNotDoneIfItsApplicationEndsBadly(t *testing.T) {
	t.Parallel()
	a := newApp(t)
	ranges := a.writtenRanges(a.namespace, 100)
	job := a.startFaultyBackfill(ranges, "-on-term=fail", "--parts=1", "--trust-commits")
	_, err := a.waitJob(job)
	check(t, containsAll(fmt.Sprint(err), "container app did not end cleanly (exit status 1)", "--accept-any-exit"))
	a.run("", current.path, "wait-job", job, "-n", a.namespace, "--accept-any-exit")

	dir := t.TempDir()
	_, err = a.jobCommand(job, "If the Job fails", dir)
	check(t, containsAll(fmt.Sprint(err), "Saved the unfinished parts"))
	rest, err := os.ReadFile(dir + "/rest.json")
	check(t, err)
	if a.countOffsets(string(rest)) != a.countOffsets(ranges) {
		t.Errorf("the file of the unfinished parts lacks offsets:\n%s", rest)
	}
	if !a.backfillSucceeds(a.startBackfill(a.deployment(), string(rest), "--upstream", upstream, "--image", current.image)) {
		t.Error("the Job of an application that ends cleanly has failed")
	}
}

// The API server rejects these fields in a native sidecar.
func TestBackfillJobIsAcceptedWithAResizePolicy(t *testing.T) {
	a := newApp(t)
	workload := strings.Replace(a.deployment(), "{name: app, ",
		"{name: app, resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}], ", 1)
	workload = strings.Replace(workload, "      containers:", "      resources: {limits: {memory: 200Mi}}\n      containers:", 1)
	a.startBackfill(workload, a.writtenRanges(a.namespace, 10), "--upstream", upstream, "--image", current.image,
		"--limits=memory=128Mi", "--parts=1")
}
