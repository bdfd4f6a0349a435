//go:build kubernetes && long

package kubernetes

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// These tests follow this page.
const jobGuide = "guides/backfill-jobs.md"

// startBackfill creates the Job for a workload and a range file, and returns it as KIND/NAME.
func (a *app) startBackfill(workload, ranges string, flags ...string) string {
	a.t.Helper()
	path := filepath.Join(a.t.TempDir(), "gap.json")
	check(a.t, os.WriteFile(path, []byte(ranges), 0o600))
	yaml := a.run(workload, current.path, append([]string{"manifest", "-", "--backfill", path, "--any-order"}, flags...)...)
	return strings.Fields(a.run(yaml, "kubectl", "-n", a.namespace, "create", "-f", "-", "-o", "name"))[1]
}

// jobCommand runs the first command under a heading of the guide, for a Job.
func (a *app) jobCommand(job, heading, dir string) (string, error) {
	a.t.Helper()
	command := strings.NewReplacer("NAME", filepath.Base(job)+" -n "+a.namespace, "offset-sidecar wait-job", current.path+" wait-job").
		Replace(a.pageBlocks(jobGuide, heading)[0])
	return a.tryFor(10*time.Minute, "", "env", "-C", dir, "bash", "-c", command)
}

// waitJob waits for a Job's result. The error has all the output.
func (a *app) waitJob(job string) (stdout string, err error) {
	a.t.Helper()
	stdout, err = a.tryFor(10*time.Minute, "", current.path, "wait-job", job, "-n", a.namespace)
	if err != nil && !strings.Contains(err.Error(), "has failed (") {
		a.t.Fatal(err)
	}
	return stdout, err
}

func (a *app) backfillSucceeds(job string) bool {
	a.t.Helper()
	_, err := a.waitJob(job)
	a.t.Log("wait-job:", err)
	return err == nil
}

func isBackfilled(r report) bool { return strings.Contains(r.pod, "-backfill-") }

// busyWorker waits until the pod of a part has processed a record, and returns that pod.
func (a *app) busyWorker(job, index string) pod {
	a.t.Helper()
	hostname := filepath.Base(job) + "-" + index
	wait.For(a.t, "part "+index+" has started", func() bool {
		return slices.ContainsFunc(a.records.since(0), func(r report) bool { return r.pod == hostname })
	})

	var worker pod
	wait.For(a.t, "the kubelet has reported the containers of part "+index, func() bool {
		pods := a.allPods()
		worker = pods[slices.IndexFunc(pods, func(p pod) bool { return strings.HasPrefix(p.Metadata.Name, hostname+"-") })]
		return worker.container("app").ContainerID != ""
	})
	return worker
}

// allPods is like pods, but includes those of a backfill, whose application is an init container.
func (a *app) allPods() []pod {
	var list struct{ Items []pod }
	wait.NoError(a.t, func() error { return get("/api/v1/namespaces/"+a.namespace+"/pods", &list) })
	return list.Items
}

func (a *app) expectFailedAttempts(job, want string) {
	a.t.Helper()
	if got := a.kubectl("get", job, "-o", "jsonpath={.status.failed}"); got != want {
		a.t.Errorf("%q pods have failed, want %s", got, want)
	}
}

// groups executes a subcommand of 'groups' for the application's group, in a pod's sidecar.
func (a *app) groups(in pod, args ...string) string {
	a.t.Helper()
	out, err := a.sidecarCommand(in, slices.Concat([]string{"groups"}, args, []string{"--execute", a.namespace})...)
	check(a.t, err)
	return out
}

// pauseUntilBehind installs one pod, and pauses its group until that has a backlog.
func (a *app) pauseUntilBehind() (production pod) {
	a.createSecret()
	a.step("install", 1, func() { a.rollOut(a.manifest(current, a.deploymentOf(a.name, "app: "+a.name, 1))) })
	production = a.pods()[0]

	a.groups(production, "pause")
	wait.For(a.t, "the group lags", func() bool { return a.records.produced()-len(a.records.since(0)) > 1000 })
	return production
}

// followJobGuide returns a function that runs commands of the guide for the application, all in one directory.
func (a *app) followJobGuide() func(commands ...string) {
	shell := a.shell(a.t.TempDir())
	adapt := strings.NewReplacer(
		"deploy/billing", "deploy/"+a.name, "billing", a.namespace,
		"deploy/analytics", "deploy/"+a.name, "analytics", a.namespace,
		"kafka:9092", upstream, "--replicas 3", "--replicas 1",
		"--workers 16", "--workers 2 --rate 50", "--parts 16 --workers 4", "--parts 2 --rate 50 --any-order",
	)
	return func(commands ...string) {
		a.t.Helper()
		shell(adapt.Replace(strings.Join(commands, "\n")))
	}
}

// createJob runs a block of the guide up to its wait for the Job. It returns the Job as KIND/NAME, and the rest of the block.
func (a *app) createJob(follow func(...string), block string) (job, rest string) {
	a.t.Helper()
	at := strings.LastIndex(block, "&&")
	follow(block[:at])
	return strings.TrimSpace(a.kubectl("get", "jobs", "-o", "name")), block[at+len("&&"):]
}

func TestBackfillAfterJumpingToNewRecords(t *testing.T) {
	a := newApp(t)
	production := a.pauseUntilBehind()
	follow := a.followJobGuide()
	blocks := a.pageBlocks(jobGuide, "Reading new records first")
	follow(blocks[0], blocks[0])
	a.groups(production, "resume")
	wait.For(t, "new records come first", func() bool { return len(a.records.skipped()) > 900 })

	job, waitForJob := a.createJob(follow, blocks[1])
	victim := a.busyWorker(job, "0")
	if endpoints := a.kubectl("get", "endpointslices", "-o", "yaml"); strings.Contains(endpoints, "-backfill-") {
		t.Errorf("a Service selects the Job's pods:\n%s", endpoints)
	}
	a.kubectl("delete", "pod", victim.Metadata.Name)
	t.Logf("%d records were left when the pod was gone", len(a.records.skipped()))

	if !a.backfillSucceeds(job) {
		t.Fatal("the Job has failed")
	}
	follow(waitForJob)
	a.expectFailedAttempts(job, "1")
	if skipped := a.records.skipped(); len(skipped) > 0 {
		t.Errorf("%d records were never processed", len(skipped))
	}
	if members := a.members(production).Members; len(members) != 1 {
		t.Errorf("the sidecar cluster has other members: %v", members)
	}
}

func TestBackfillByKeyKeepsOrderAndMovesTheGroupLast(t *testing.T) {
	a := newApp(t)
	a.pauseUntilBehind()
	follow := a.followJobGuide()
	blocks := a.pageBlocks(jobGuide, "Keeping each key in order")
	job, waitForJob := a.createJob(follow, blocks[0])

	a.kubectl("delete", "pod", a.busyWorker(job, "0").Metadata.Name)
	result, err := a.waitJob(job)
	check(t, err)
	follow(waitForJob)
	a.expectFailedAttempts(job, "1")

	lines := strings.Split(strings.TrimSpace(result), "\n")
	advance := strings.Fields(lines[len(lines)-1])
	check(t, containsAll(a.run("", current.path, advance[1:]...), "changed and verified", "groups resume"))

	before := len(a.records.since(0))
	follow(blocks[1], "kubectl rollout status deploy/billing")
	wait.NoError(t, func() error {
		_, err := a.sidecarCommand(a.pods()[0], "groups", "resume", a.namespace, "--execute")
		return err
	})
	wait.For(t, "production reads on", func() bool { return len(a.records.since(before)) > 100 })
	wait.For(t, "no record is skipped", func() bool { return len(a.records.skipped()) == 0 })
	a.checkKeyOrder()
	if slices.ContainsFunc(a.records.since(before), func(r report) bool { return r.repeat }) {
		t.Error("production has repeated records of the Job")
	}
}

// checkKeyOrder checks that each key's records were processed in order. They may start again at an earlier one.
func (a *app) checkKeyOrder() {
	a.t.Helper()
	reports := a.records.since(0)
	slices.SortStableFunc(reports, func(x, y report) int { return x.time.Compare(y.time) })

	latest := map[int]int{}
	for _, r := range reports {
		if previous, isKnown := latest[r.record%keys]; isKnown && r.record > previous+keys {
			a.t.Fatalf("pod %s has processed record %d, but its key was at %d", r.pod, r.record, previous)
		}
		latest[r.record%keys] = r.record
	}
}

func TestBackfillOfAWindowWithoutSidecars(t *testing.T) {
	a := newApp(t)
	a.installDirect()
	before := len(a.records.since(0))
	wait.For(t, "the window has passed", func() bool { return len(a.records.since(before)) > 1000 })
	window := a.records.since(before)[:900]
	byTime := func(x, y report) int { return x.time.Compare(y.time) }
	from := slices.MinFunc(window, byTime).time.Add(-time.Millisecond)
	to := slices.MaxFunc(window, byTime).time

	ranges := a.run("", current.path, "groups", "range", a.namespace, "--processed", "--bootstrap", upstream,
		"--from", from.Format(time.RFC3339Nano), "--to", to.Format(time.RFC3339Nano))
	job := a.startBackfill(a.deployment(), ranges, "--upstream", upstream, "--image", current.image,
		"--parts=3", "--rate=30")

	// The kubelet restarts the last two containers in silence. Their parts must start again all the same.
	a.kubectl("delete", "pod", a.busyWorker(job, "0").Metadata.Name, "--wait=false")
	a.signal(a.busyWorker(job, "1"), "app", "KILL")
	a.signal(a.busyWorker(job, "2"), "offset-sidecar", "KILL")
	if !a.backfillSucceeds(job) {
		t.Fatal("the Job has failed")
	}
	a.expectFailedAttempts(job, "3")

	backfilled := map[int]bool{}
	for _, r := range a.records.since(before) {
		if isBackfilled(r) {
			backfilled[r.record] = true
		} else if r.repeat {
			t.Fatalf("production has repeated record %d", r.record)
		}
	}
	t.Logf("the Job has processed %d records for a window of %d", len(backfilled), len(window))
	for _, r := range window {
		if !backfilled[r.record] {
			t.Fatalf("record %d was not processed again", r.record)
		}
	}
}

// writtenRanges returns a range file with all of the topic's records, once it has enough.
func (a *app) writtenRanges(group string, atLeast int) (ranges string) {
	a.t.Helper()
	wait.For(a.t, "the records have been sent", func() bool { return a.records.produced() > atLeast })
	wait.For(a.t, "the topic has the records", func() bool {
		ranges = a.run("", current.path, "groups", "range", group, "--written", "--topic", a.namespace, "--from=1h",
			"--bootstrap", upstream)
		return a.countOffsets(ranges) >= atLeast
	})
	return ranges
}

func (a *app) countOffsets(ranges string) int {
	a.t.Helper()
	file, err := rangefile.Parse("the range file", []byte(ranges))
	check(a.t, err)
	return int(file.Ranges.Count())
}

func TestBackfillJobFailsWithoutRetries(t *testing.T) {
	a := newApp(t)
	start := func(group string, version program) string {
		return a.startBackfill(a.deployment(), a.writtenRanges(group, 100), "--upstream", upstream, "--image", version.image,
			"--workers=1", "--parts=2", "--join-timeout=10s")
	}

	for cause, job := range map[string]string{
		"an old image":             start(a.namespace, released),
		"a group that never joins": start("other", current),
	} {
		if a.backfillSucceeds(job) {
			t.Errorf("the Job has succeeded with %s", cause)
		}
		a.expectFailedAttempts(job, "1")
	}
}
