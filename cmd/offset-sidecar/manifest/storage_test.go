package manifest

import (
	"fmt"
	"strings"
	"testing"
)

// workloadOf returns a workload named web. Its spec and its pods have the given fields, each followed by a comma.
func workloadOf(kind, fields, podFields string) string {
	apiVersion := map[string]string{"Rollout": "argoproj.io/v1alpha1", "Job": "batch/v1", "CronJob": "batch/v1"}[kind]
	if apiVersion == "" {
		apiVersion = "apps/v1"
	}
	template := fmt.Sprintf("template: {metadata: {labels: {app: web}}, spec: {%s containers: [{name: web, %s}]}}",
		podFields, env("KAFKA_BROKERS=kafka:9092"))
	if kind == "CronJob" {
		template = "jobTemplate: {spec: {" + template + "}}"
	}
	return fmt.Sprintf("---\napiVersion: %s\nkind: %s\nmetadata: {name: web}\nspec: {%s %s}\n", apiVersion, kind, fields, template)
}

func scalerOf(kind, target, fields string) string {
	return document(kind, "scaler", fmt.Sprintf("spec: {%s scaleTargetRef: {kind: %s, name: web}}", fields, target))
}

const (
	threeReplicas = "replicas: 3,"
	recreates     = "strategy: {type: Recreate},"
	claim         = "volumes: [{name: offset-sidecar, persistentVolumeClaim: {claimName: offsets}}],"
	claimTemplate = "volumeClaimTemplates: [{metadata: {name: offset-sidecar}}],"
	private       = "--upstream-offsets=import"
)

func TestPrivateOffsetsAreRefusedWhereAllPodsEndAtOnce(t *testing.T) {
	three := workloadOf("Deployment", threeReplicas, "")
	rollout := "---\napiVersion: argoproj.io/v1alpha1\nkind: Rollout\nmetadata: {name: web}\n" +
		"spec: {replicas: 3, workloadRef: {kind: Deployment, name: web}}\n"
	for _, c := range []struct{ input, cause string }{
		{workloadOf("Deployment", "replicas: 1,"+recreates, ""), "Recreate"},
		{workloadOf("Deployment", threeReplicas+recreates, ""), "Recreate"},
		{workloadOf("Deployment", threeReplicas+"strategy: {rollingUpdate: {maxUnavailable: 100%}},", ""), "maxUnavailable"},
		{workloadOf("Deployment", threeReplicas+"strategy: {rollingUpdate: {maxUnavailable: 3}},", ""), "maxUnavailable"},
		{workloadOf("Deployment", "", ""), "one pod"},
		{workloadOf("Deployment", threeReplicas+recreates, claim), "cannot share"},
		{workloadOf("Deployment", recreates, "volumes: [{name: offset-sidecar, ephemeral: {}}],"), "Recreate"},
		{workloadOf("StatefulSet", "volumeClaimTemplates: [{metadata: {name: other}}],", ""), "one pod"},
		{workloadOf("StatefulSet", threeReplicas+"updateStrategy: {rollingUpdate: {maxUnavailable: 70%}},", ""), "maxUnavailable"},
		{workloadOf("DaemonSet", "updateStrategy: {rollingUpdate: {maxUnavailable: 100%}},", ""), "maxUnavailable"},
		{workloadOf("Rollout", threeReplicas+"strategy: {canary: {maxUnavailable: 100%}},", ""), "maxUnavailable"},
		{workloadOf("Job", "parallelism: 3,", ""), "each run"},
		{workloadOf("CronJob", "", ""), "each run"},
		{three + scalerOf("ScaledObject", "Deployment", ""), "ScaledObject scaler"},
		{three + scalerOf("ScaledObject", "Deployment", "minReplicaCount: 3, idleReplicaCount: 0,"), "ScaledObject scaler"},
		{three + scalerOf("HorizontalPodAutoscaler", "Deployment", ""), "HorizontalPodAutoscaler scaler"},
		{three + rollout + scalerOf("ScaledObject", "Rollout", ""), "ScaledObject scaler"},
	} {
		for _, mode := range []string{"off", "import", "mirror,test-*=off"} {
			rewire(t, c.input, "kafka:9092", "--upstream-offsets="+mode, "--bootstrap-expect=1").
				refuses("emptyDir", c.cause, "anchors", "groups export")
		}
		rewire(t, c.input, "kafka:9092").succeeds()
		rewire(t, c.input, "kafka:9092", private, "--role=client", "--join=anchors").succeeds()
	}
	rewire(t, workloadOf("Deployment", recreates, ""), "kafka:9092", private, "--join=web-sidecars:7946").refuses("Recreate")
}

func TestPrivateOffsetsAreAcceptedWhereSomePodsStay(t *testing.T) {
	for _, input := range []string{
		workloadOf("Deployment", threeReplicas+"strategy: {rollingUpdate: {maxUnavailable: 70%}},", ""),
		workloadOf("Deployment", "", "") + scalerOf("HorizontalPodAutoscaler", "Deployment", "minReplicas: 3,"),
		workloadOf("Deployment", "", "") + scalerOf("ScaledObject", "Deployment", "minReplicaCount: 3,"),
		workloadOf("StatefulSet", threeReplicas, ""),
		workloadOf("DaemonSet", "", ""),
	} {
		rewire(t, input, "kafka:9092", private).succeeds()
	}
	rewire(t, workloadOf("CronJob", "", ""), "kafka:9092", private, "--share-sidecars=main").succeeds()
}

func TestDataVolumeOfTheInputIsKept(t *testing.T) {
	for _, input := range []string{
		workloadOf("StatefulSet", claimTemplate, "") + scalerOf("ScaledObject", "StatefulSet", ""),
		workloadOf("Deployment", recreates, claim),
		workloadOf("CronJob", "concurrencyPolicy: Forbid,", claim),
		workloadOf("DaemonSet", "", "volumes: [{name: offset-sidecar, hostPath: {path: /offsets}}],"),
	} {
		for _, flag := range []string{private, "--upstream-offsets=mirror", "--full=false"} {
			out := rewire(t, input, "kafka:9092", flag).succeeds().stdout
			if strings.Contains(out, "emptyDir") || strings.Contains(out, "volumes:\n\n") || !strings.Contains(out, "mountPath: /data") {
				t.Errorf("with %s, want the input's volume:\n%s", flag, out)
			}
		}
	}
}
