package manifest

import "testing"

func TestSidecarMustFitIntoThePodsResources(t *testing.T) {
	const container = "resources: {requests: {cpu: 0.5}, limits: {memory: 1Gi}}"
	run := func(podFields ...string) outcome {
		return rewire(t, deployment("web", container, podFields...), "kafka:9092")
	}
	run("resources: {requests: {cpu: 500m}}").refuses("spec.resources.requests.cpu: 500m", "request 550m")
	run("resources: {limits: {memory: 1Gi}}").refuses("spec.resources.limits.memory: 1Gi", "request 1088Mi")
	run("resources: {limits: {memory: 1088Mi}}").succeeds("may use up to 256Mi")
	run("resources: {requests: {cpu: 550m}, limits: {memory: 2e9}}").succeeds().neverSays("Warning")

	const oneCore = "resources: {requests: {cpu: 1}}"
	run(oneCore, "initContainers: [{name: i, "+container+"}]").succeeds()
	run(oneCore, "initContainers: [{name: i, "+oneCore+"}]").refuses("request 1050m")
	run(oneCore, "initContainers: [{name: i, restartPolicy: Always, "+container+"}]").refuses("request 1050m")
}
