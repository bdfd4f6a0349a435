//go:build kubernetes && long

package kubernetes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func TestRolloutAndScaling(t *testing.T) {
	a := newApp(t)
	a.install()
	a.orderly("rollout restart", 3, a.restart)
	a.scale(1, 0, 3, 8)
}

func TestManifestAddsSidecarsToRunningDeployment(t *testing.T) {
	a := newApp(t)
	a.installDirect()
	a.install()
}

func TestKilledSidecarAndForcedDelete(t *testing.T) {
	a := newApp(t)
	a.install()
	a.abrupt("kill the active sidecar", 3, a.killActiveSidecar)
	a.abrupt("force the deletion of the active pod", 3, func() {
		a.kubectl("delete", "pod", a.activePod().Metadata.Name, "--force", "--grace-period=0")
	})
	a.abrupt("force the deletion of every pod", 3, func() {
		a.kubectl("delete", "pods", "--all", "--force", "--grace-period=0")
	})
	a.abrupt("kill every sidecar", 3, func() {
		for _, p := range a.pods() {
			a.signal(p, "offset-sidecar", "KILL")
		}
	})
}

// All pods are evicted, as by draining their node. The budget lets only one go at a time.
func TestEvictionRespectsBudget(t *testing.T) {
	a := newApp(t)
	a.install("--disruption-budget", "--spread")
	evict := func(p pod) error {
		_, err := a.try(fmt.Sprintf(`{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}`,
			p.Metadata.Name), "kubectl", "create", "-f", "-", "--raw",
			"/api/v1/namespaces/"+a.namespace+"/pods/"+p.Metadata.Name+"/eviction")
		return err
	}
	pods := a.pods()
	a.orderly("evict every pod", 3, func() {
		a.kubectl("create", "quota", "no-replacement", "--hard=pods=0")
		wait.NoError(a.t, func() error { return evict(pods[0]) })
		if err := evict(pods[1]); err == nil || !strings.Contains(err.Error(), "disruption budget") {
			t.Fatalf("evicting a second pod returned %v, want a violation of the budget", err)
		}
		a.kubectl("delete", "quota", "no-replacement")
		for _, p := range pods[1:] {
			wait.NoError(a.t, func() error { return evict(p) })
		}
	})
}

// jobSpec returns the spec of a Job without labels.
func (a *app) jobSpec(args ...string) string {
	return fmt.Sprintf("{backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: [%s]}}}",
		a.container(args...))
}

func (a *app) waitForJob(name string) {
	a.t.Helper()
	a.kubectl("wait", "job/"+name, "--for=condition=Complete", "--timeout", wait.Timeout.String())
}

// A Job completes although it has a sidecar, and its next run resumes where it stopped.
func TestJobCompletesAndResumes(t *testing.T) {
	a := newApp(t)
	a.createSecret()
	job := a.manifest(current, fmt.Sprintf("apiVersion: batch/v1\nkind: Job\nmetadata: {name: %s}\nspec: %s\n",
		a.name, a.jobSpec("-for=5s")))
	for run := 1; run <= 2; run++ {
		a.orderly(fmt.Sprint("run ", run), 0, func() {
			mark := a.records.produced()
			a.apply(job)
			a.waitForJob(a.name)
			wait.NoError(a.t, func() error { _, err := a.records.readers(mark); return err })
			a.kubectl("delete", "job", a.name)
		})
	}
}

func TestOverlappingCronJobRunsSharePartitions(t *testing.T) {
	a := newApp(t)
	a.createSecret()
	a.apply(a.manifest(current, fmt.Sprintf("apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: %s}\n"+
		"spec: {schedule: '@yearly', jobTemplate: {spec: %s}}\n", a.name, a.jobSpec())))
	start := func(job string, running int) {
		a.orderly("start "+job, running, func() { a.kubectl("create", "job", job, "--from=cronjob/"+a.name) })
	}
	finishOldest := func(job string, running int) {
		a.orderly("finish "+job, running, func() {
			a.signal(a.pods()[0], "app", "TERM")
			a.waitForJob(job)
		})
	}
	start("run-1", 1)
	start("run-2", 2)
	finishOldest("run-1", 1)
	start("run-3", 2)
	finishOldest("run-2", 1)
	finishOldest("run-3", 0)
	start("run-4", 1)
}

func TestUpgradeFromOlderVersion(t *testing.T) {
	for _, input := range []string{"patched", "original"} {
		t.Run(input+" file", func(t *testing.T) {
			a := newApp(t)
			a.createSecret()
			files := map[string]string{"original": a.deployment(), "patched": a.manifest(released, a.deployment())}
			a.lossless("install the release", 3, func() { a.rollOut(files["patched"]) })
			before := a.members(a.pods()[0]).ClusterID
			// The release logs warnings in every rollout.
			a.lossless("upgrade", 3, func() { a.rollOut(a.manifest(current, files[input])) })
			for _, p := range a.pods() {
				if image := p.container("offset-sidecar").Image; !strings.HasSuffix(image, current.image) {
					t.Fatalf("pod %s runs %s, want %s", p.Metadata.Name, image, current.image)
				}
				if after := a.members(p).ClusterID; after != before {
					t.Errorf("pod %s is in cluster %s instead of joining %s", p.Metadata.Name, after, before)
				}
			}
			a.orderly("rollout restart", 3, a.restart)
			a.scale(0, 3)
			a.lossless("roll back", 3, func() { a.rollOut(files["patched"]) })
		})
	}
}

func TestSameNameInTwoNamespaces(t *testing.T) {
	production, staging := newApp(t), newApp(t)
	staging.name = production.name
	production.install()
	staging.install()
	production.scale(0)
	staging.scale(0, 3)
	production.scale(3)
	staging.orderly("keep reading", 3, func() {})
}

func TestCanarySharesSidecars(t *testing.T) {
	a := newApp(t)
	a.install()
	canary := a.deploymentOf(a.name+"-canary", "app: "+a.name+", track: canary", 1)
	a.orderly("add a canary", 4, func() { a.apply(a.manifest(current, canary, "--share-sidecars", a.name)) })
	a.orderly("rollout restart", 4, a.restart)
	a.orderly("remove the canary", 3, func() { a.kubectl("delete", "deployment", a.name+"-canary") })
}

func TestDefaultDenyNeedsNetworkPolicy(t *testing.T) {
	a := newApp(t)
	a.apply("apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: default-deny}\n" +
		"spec: {podSelector: {}, policyTypes: [Ingress]}")
	a.createSecret()
	// Policies apply to a pod only once its address is published, so pods that start together could connect.
	a.orderly("install one pod", 1, func() { a.rollOut(a.manifest(current, a.deploymentOf(a.name, "app: "+a.name, 1))) })
	first := a.pods()[0].Metadata.Name
	a.setReplicas(3)
	wait.NoError(a.t, func() error {
		for _, p := range a.pods() {
			if p.container("offset-sidecar").ContainerID == "" {
				return fmt.Errorf("the sidecar of %s has not started", p.Metadata.Name)
			}
		}
		if n := len(a.pods()); n != 3 {
			return fmt.Errorf("there are %d pods", n)
		}
		return nil
	})
	for start := time.Now(); time.Since(start) < 20*time.Second; time.Sleep(pollInterval) { // two readiness periods
		for _, p := range a.pods() {
			if want := p.Metadata.Name == first; p.ready() != want {
				t.Fatalf("pod %s: ready is %t, want %t", p.Metadata.Name, p.ready(), want)
			}
		}
	}
	a.lossless("add the policy", 3, func() { a.rollOut(a.manifest(current, a.deployment(), "--default-deny=ingress")) })
}

func TestQuotaOnCPULimits(t *testing.T) {
	a := newApp(t)
	a.kubectl("create", "quota", "compute", "--hard=limits.cpu=10,limits.memory=4Gi,requests.cpu=1")
	a.install("--requests", "cpu=50m,memory=64Mi", "--limits", "cpu=1,memory=256Mi")
}

// The README's undo example, on a running Deployment.
func TestLiveUndoRewindsRunningDeployment(t *testing.T) {
	a := newApp(t)
	a.install()
	a.rewindLive()
}

// rewindLive is a step that returns the three running pods to a recent time, and checks which records they read again.
func (a *app) rewindLive() {
	t := a.t
	first := a.settle(3)
	a.settle(3) // the counter commits before it polls again
	a.settle(3)
	then, last := time.Now(), a.records.produced()
	wait.NoError(a.t, func() error {
		_, err := a.records.readers(last + 25*partitions)
		return err
	})
	pods := a.pods()
	repeats, _ := a.step("undo", 3, func() {
		out, err := a.sidecarCommand(pods[0], "groups", "undo", a.namespace,
			"--to", then.Format(time.RFC3339Nano), "--live", "--execute")
		t.Log(out)
		check(t, err)
	})
	for n := last; n < last+25*partitions; n++ {
		if !slices.Contains(repeats, n) {
			t.Fatalf("record %d was produced after the time of the undo, but was not read again", n)
		}
	}
	if slices.Min(repeats) < first {
		t.Errorf("record %d was read again, although all before %d were committed at that time", slices.Min(repeats), first)
	}
	for i, p := range a.pods() {
		if p.Metadata.Name != pods[i].Metadata.Name {
			t.Errorf("pod %s was replaced", pods[i].Metadata.Name)
		}
	}
}

// The Deployment follows the advice with which 'manifest' refuses private offsets on an emptyDir.
func TestPrivateOffsetsOnAVolumeSurviveRecreate(t *testing.T) {
	for mode, flag := range map[string]string{"off": "--bootstrap-expect=1", "import": "--auto-recover"} {
		t.Run(mode, func(t *testing.T) {
			a := newApp(t)
			a.createSecret()
			a.apply("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: offsets}, " +
				"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}")
			workload := strings.NewReplacer(
				"  replicas:", "  strategy: {type: Recreate}\n  replicas:",
				"      containers:", "      securityContext: {fsGroup: 65532}\n"+
					"      volumes: [{name: offset-sidecar, persistentVolumeClaim: {claimName: offsets}}]\n      containers:",
			).Replace(a.deploymentOf(a.name, "app: "+a.name, 1))

			a.lossless("install", 1, func() { a.rollOut(a.manifest(current, workload, "--upstream-offsets="+mode, flag)) })
			a.lossless("restart", 1, a.restart)
		})
	}
}
