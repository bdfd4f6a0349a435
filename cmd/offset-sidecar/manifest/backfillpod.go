package manifest

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// platformLabels give a pod its identity or its place in a mesh. A Job's pods lose all other labels, because a Service,
// a controller or the chart's policy that is not in the input may select any of them.
var platformLabels = []string{
	"azure.workload.identity/use", "aadpodidbinding",
	"sidecar.istio.io/inject", "istio.io/rev", "istio.io/dataplane-mode",
}

// productionPodFields tie a pod to the workload's other pods, to its Service, or to its usual duration.
var productionPodFields = []string{
	"hostname", "subdomain", "readinessGates", "topologySpreadConstraints", "schedulingGroup", "activeDeadlineSeconds",
}

// productionContainerFields are dropped from the application's containers. To its probes, a consumer whose partitions
// are paused may look broken. Kubernetes rejects the policies in a Job's native sidecar.
var productionContainerFields = []string{
	"startupProbe", "livenessProbe", "readinessProbe", "resizePolicy", "restartPolicyRules",
}

// objects returns the ConfigMap and the Job. It uses up the workload's pod template.
func (j *backfillJob) objects() []*yaml.Node {
	parts := new(yaml.Node)
	if err := yaml.Unmarshal([]byte(render("backfill", j)), parts); err != nil {
		panic(err)
	}
	configMap := nodeAt(parts, "configMap")
	merge(configMap, mapping("data", mapping("ranges.json", textNode(string(j.Ranges.Encode())))))

	// The workers copy the application's variables before those are rewired.
	workers := items(parts, "workers")
	for _, worker := range workers {
		j.Login.addTo(worker)
	}
	j.rewire(&yaml.Node{Kind: yaml.MappingNode})

	j.arrangeContainers(workers, nodeAt(parts, "guard"), nodeAt(parts, "main"))
	j.arrangeVolumes(items(parts, "volumes"))
	j.detachFromProduction()
	if j.Options.WatchesCopy() {
		isShared := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!bool", Value: "true"}
		merge(j.spec(), mapping("shareProcessNamespace", isShared))
	}

	job := nodeAt(parts, "job")
	template := nodeAt(job, "spec", "template")
	j.copyMetadata(nodeAt(template, "metadata"))
	merge(template, mapping("spec", j.spec()))
	return []*yaml.Node{configMap, job}
}

// arrangeContainers makes the application's containers native sidecars, which Kubernetes stops when main has exited.
func (j *backfillJob) arrangeContainers(workers []*yaml.Node, guard, main *yaml.Node) {
	application := j.inStartOrder()
	for _, container := range application {
		merge(container, mapping("restartPolicy", textNode("Always")))

		// The log of a crash can be gone when the pod has ended, but the pod's status keeps this message.
		merge(container, mapping("terminationMessagePolicy", textNode("FallbackToLogsOnError")))
		for _, field := range productionContainerFields {
			deleteKey(container, field)
		}
	}

	initContainers := filter(j.containers(), func(c *yaml.Node) bool { return !slices.Contains(application, c) })
	for _, container := range initContainers {
		deleteKey(container, "resizePolicy")
	}
	initContainers = slices.Insert(initContainers, len(j.earlyContainers()), workers...)

	all := slices.Concat(initContainers, []*yaml.Node{guard}, application)
	merge(j.spec(), mapping("restartPolicy", textNode("Never")))
	*listAt(j.spec(), "initContainers") = yaml.Node{Kind: yaml.SequenceNode, Content: all}
	*listAt(j.spec(), "containers") = yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{main}}
}

// inStartOrder returns the application's containers with the consumers last. Native sidecars stop in reverse order, so
// a helper then runs for as long as they do.
func (j *backfillJob) inStartOrder() []*yaml.Node {
	consumers := j.consumers()
	helpers := filter(items(j.spec(), "containers"), func(c *yaml.Node) bool { return !slices.Contains(consumers, c) })
	return slices.Concat(helpers, consumers)
}

// Consumer returns the name of the container whose log would show a crash.
func (j *backfillJob) Consumer() string {
	containers := j.inStartOrder()
	return text(containers[len(containers)-1], "name")
}

// arrangeVolumes adds the worker's volumes, drops those of the input's sidecar, and replaces a StatefulSet's claims.
func (j *backfillJob) arrangeVolumes(own []*yaml.Node) {
	isUsed := func(name string) bool {
		return slices.ContainsFunc(items(j.spec(), "initContainers"), func(container *yaml.Node) bool {
			return named(slices.Concat(items(container, "volumeMounts"), items(container, "volumeDevices")), name) != nil
		})
	}

	var volumes []*yaml.Node
	for _, claim := range items(j.object, "spec", "volumeClaimTemplates") {
		if name := text(claim, "metadata", "name"); isUsed(name) {
			volume := mapping("name", textNode(name))
			merge(volume, mapping("emptyDir", &yaml.Node{Kind: yaml.MappingNode}))
			volumes = append(volumes, volume)
			j.warn("the volume %s starts empty in each pod, and what the application writes there is lost.", name)
		}
	}
	for _, volume := range items(j.spec(), "volumes") {
		name := text(volume, "name")
		claim := text(volume, "persistentVolumeClaim", "claimName")

		// A webhook may mount one of the application's volumes in a container that it adds.
		isObsolete := !isUsed(name) && (claim != "" || strings.HasPrefix(name, sidecarContainerName))
		if isObsolete || named(slices.Concat(volumes, own), name) != nil {
			continue
		}
		if claim != "" {
			j.warn("the pods share the PersistentVolumeClaim %s with production. Check that they can, and may.", claim)
		}
		volumes = append(volumes, volume)
	}
	*listAt(j.spec(), "volumes") = yaml.Node{Kind: yaml.SequenceNode, Content: append(volumes, own...)}
}

var labelField = regexp.MustCompile(`^metadata\.labels\['(.+)'\]$`)

// detachFromProduction removes what would conflict with production's pods, or depends on their labels.
func (j *backfillJob) detachFromProduction() {
	for _, field := range productionPodFields {
		deleteKey(j.spec(), field)
	}
	if affinity := nodeAt(j.spec(), "affinity"); affinity != nil {
		deleteKey(affinity, "podAntiAffinity")
	}

	for _, container := range items(j.spec(), "initContainers") {
		for _, port := range items(container, "ports") {
			deleteKey(port, "hostPort")
		}
		for _, entry := range items(container, "env") {
			field := labelField.FindStringSubmatch(text(entry, "valueFrom", "fieldRef", "fieldPath"))
			if field == nil {
				continue
			}
			if value := text(j.object, j.podPath("metadata", "labels", field[1])...); value != "" {
				setVariable(container, text(entry, "name"), value)
			}
		}
	}
}

// copyMetadata adds the workload's annotations and platformLabels to the metadata of the Job's pods.
func (j *backfillJob) copyMetadata(metadata *yaml.Node) {
	original := nodeAt(j.object, j.podPath("metadata")...)
	for _, field := range []string{"labels", "annotations"} {
		for key, value := range pairs(nodeAt(original, field)) {
			isDropped := field == "labels" && !slices.Contains(platformLabels, key)
			if isDropped || concernsEviction(key) {
				continue
			}
			merge(metadata, mapping(field, mapping(key, value)))

			if key != vaultInject && strings.HasSuffix(key, "inject") && value.Value != "false" && value.Value != "disabled" {
				j.warn("%s may add a container. Unless that is a native sidecar, the pods will never finish.", key)
			}
		}
	}
	j.configureVault(nodeAt(metadata, "annotations"))

	for _, policy := range j.networkPolicies() {
		selector := nodeAt(policy, "spec", "podSelector")
		usesLabels := selector != nil && len(selector.Content) > 0
		if usesLabels && len(items(policy, "spec", "egress")) > 0 {
			j.warn("the NetworkPolicy %s allows egress by labels that the Job's pods do not have.",
				text(policy, "metadata", "name"))
		}
	}
}

// concernsEviction reports whether an annotation could let an autoscaler evict a part.
func concernsEviction(key string) bool {
	const safeToEvict = "cluster-autoscaler.kubernetes.io/safe-to-evict"
	return key == safeToEvict || key == evictableVolumes || key == "karpenter.sh/do-not-disrupt"
}

const vaultInject = "vault.hashicorp.com/agent-inject"

// configureVault makes Vault's injector write the secrets before the application starts, and add no agent that would
// outlive the part.
func (j *backfillJob) configureVault(annotations *yaml.Node) {
	if isInjected, _ := strconv.ParseBool(text(annotations, vaultInject)); !isInjected {
		return
	}
	for _, name := range []string{"agent-init-first", "agent-pre-populate", "agent-pre-populate-only"} {
		merge(annotations, mapping("vault.hashicorp.com/"+name, textNode("true")))
	}
	j.note("Vault's agent runs only before the application starts, so it renews no secret and is no proxy for it.")
}
