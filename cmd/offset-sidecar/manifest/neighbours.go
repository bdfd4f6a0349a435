package manifest

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

const (
	dataVolume = "offset-sidecar"

	// evictableVolumes lists the emptyDir volumes that do not keep cluster-autoscaler from removing a pod's node.
	evictableVolumes = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
)

// Annotations returns the annotations to set on the pods. The data volume is evictable if Kafka has a copy of every
// offset in it.
func (w *workload) Annotations() map[string]string {
	list := text(w.object, w.podPath("metadata", "annotations", evictableVolumes)...)
	volumes := strings.Fields(strings.ReplaceAll(list, ",", " "))
	wasEvictable := slices.Contains(volumes, dataVolume)
	isEvictable := w.StoresData && !w.hasPrivateOffsets
	if !isEvictable && !wasEvictable {
		return nil
	}

	volumes = slices.DeleteFunc(volumes, func(name string) bool { return name == dataVolume })
	if isEvictable {
		volumes = append(volumes, dataVolume)
	}
	return map[string]string{evictableVolumes: strings.Join(volumes, ",")}
}

// scalers returns the input's autoscalers of a kind that scale the workload.
func (w *workload) scalers(kind string) []*yaml.Node {
	return w.findNearby(kind, byTarget, strings.ToLower(w.String()))
}

// keepKEDAOnKafka gives the brokers' address to each KEDA trigger that would read the sidecar's from the application.
// KEDA runs in another pod, where that loopback address leads nowhere.
func (w *workload) keepKEDAOnKafka() error {
	const fromEnv = "bootstrapServersFromEnv"
	for _, scaler := range w.scalers("ScaledObject") {
		name := text(scaler, "metadata", "name")
		container := cmp.Or(
			named(w.containers(), text(scaler, "spec", "scaleTargetRef", "envSourceContainerName")),
			items(w.spec(), "containers")[0])

		for _, trigger := range items(scaler, "spec", "triggers") {
			metadata := nodeAt(trigger, "metadata")
			address := w.upstreamAddressIn(container, text(metadata, fromEnv))
			if address == nil {
				continue
			}

			brokers := w.brokersBehind(address)
			isReference := address.setting.from.name != "" || strings.Contains(address.text(), "$")
			variesByEnvironment := w.Component || (w.upstreamFrom != nil && (isReference || w.followedVariable()))
			switch {
			case variesByEnvironment:
				return fmt.Errorf("KEDA would read the sidecar's loopback address through %s in the ScaledObject %s. "+
					"Define the variable KEDA_UPSTREAM like %s, and name that there: --rewire leaves it alone",
					fromEnv, name, text(metadata, fromEnv))
			case !w.rewires:
				w.warn("KEDA cannot reach the sidecar. In the ScaledObject %s, replace %s with "+
					"bootstrapServers: %s.", name, fromEnv, brokers)
			case !w.Full:
				return fmt.Errorf("KEDA would read the sidecar's loopback address through %s in the ScaledObject %s, "+
					"which a patch cannot change. Replace that with bootstrapServers: %s, or run:\n  %s",
					fromEnv, name, brokers, w.command.with("full", "true"))
			default:
				brokers = cmp.Or(text(metadata, "bootstrapServers"), brokers)
				deleteKey(metadata, fromEnv)
				merge(metadata, mapping("bootstrapServers", textNode(brokers)))
				w.note("Replaced %s in the ScaledObject %s with bootstrapServers: %s, "+
					"because KEDA cannot reach the sidecar.", fromEnv, name, brokers)
			}
		}
	}
	return nil
}

// upstreamAddressIn returns the address in a container's variable if rewiring points it at the sidecar, or else nil.
func (w *workload) upstreamAddressIn(container *yaml.Node, name string) *mention {
	found := filter(w.mentions, func(m *mention) bool {
		isVariable := m.setting.container == container && slices.Contains(m.setting.variableNames(), name)
		return isVariable && m.isAddress() && m.reachesUpstream()
	})
	if name == "" || len(found) == 0 {
		return nil
	}
	return found[0]
}

// brokersBehind returns the addresses that another pod can use in place of the application's.
func (w *workload) brokersBehind(m *mention) string {
	isLiteral := m.addresses != nil && !m.setting.isSecret() && !strings.Contains(m.text(), "$")
	if m.cluster == upstreamCluster && isLiteral {
		return m.text()
	}

	var brokers []string
	for _, seed := range w.Upstream {
		host, port, _ := net.SplitHostPort(seed)
		if !strings.ContainsAny(host, ".:") && w.Namespace != "" {
			host += "." + w.Namespace
		}
		brokers = append(brokers, net.JoinHostPort(host, port))
	}
	return strings.Join(brokers, ",")
}

// noteNeighbours adds a line for each thing in the input that the sidecar affects, or that gets in its way.
func (w *workload) noteNeighbours() {
	w.noteDapr()
	w.noteCPUScalers()

	if w.Peers && w.Policy && !w.Denied["ingress"] {
		w.note("The NetworkPolicy opens all ports but the sidecars' peer ports. " +
			"If other policies restrict these pods, use --default-deny ingress.")
		w.warn("it uses endPort. A network plugin that ignores endPort closes the application's own ports instead.")
	}
	if text(w.spec(), "hostNetwork") == "true" {
		w.warn("with hostNetwork, only one sidecar fits on a node, anything on that node can use it, " +
			"and it needs dnsPolicy: ClusterFirstWithHostNet to find its peers.")
	}
	hasPodResources := nodeAt(w.spec(), "resources") != nil // they alone decide the class
	if !hasPodResources && w.isGuaranteed() && !requestsEqualLimits(w.Requests, w.Limits) {
		w.warn("the sidecar makes this Guaranteed pod Burstable. To prevent that, pass " +
			"--requests cpu=500m,memory=256Mi --limits cpu=500m,memory=256Mi.")
	}
}

// checkNetworkPolicies returns an error if the sidecars' policy would open ports that one in the input has closed. It
// warns about other traffic that --default-deny does not name.
func (w *workload) checkNetworkPolicies(wantsPolicy bool) error {
	if w.Peers && wantsPolicy && !w.Policy {
		w.warn("no NetworkPolicy was added, because it could open ports that your other policies have closed. " +
			"Say which traffic they deny for these pods: --default-deny none, ingress, egress or both.")
	}

	var names []string
	denied := map[string]bool{}
	for _, policy := range w.networkPolicies() {
		name := text(policy, "metadata", "name")
		if strings.HasSuffix(name, "-sidecars") {
			continue
		}
		names = append(names, name)

		types := scalarsAt(policy, "spec", "policyTypes")
		if len(types) == 0 {
			types = []string{"Ingress"}
			if len(items(policy, "spec", "egress")) > 0 {
				types = append(types, "Egress")
			}
		}
		for _, direction := range types {
			denied[strings.ToLower(direction)] = true
		}
	}

	directions := filter([]string{"ingress", "egress"}, func(direction string) bool { return denied[direction] })
	isBlocked := slices.ContainsFunc(directions, func(direction string) bool { return !w.Denied[direction] })
	if !w.Peers || !isBlocked {
		return nil
	}
	traffic := directions[0]
	if len(directions) > 1 {
		traffic = "both"
	}
	if w.Policy && denied["ingress"] && !w.Denied["ingress"] {
		if w.Denied["egress"] {
			traffic = "both"
		}
		return fmt.Errorf("the sidecars' NetworkPolicy would open the ports of %s that the NetworkPolicy %s has closed. "+
			"Run:\n  %s", w, strings.Join(names, " or "), w.command.with("default-deny", traffic))
	}

	flags := "--default-deny " + traffic
	if !w.Component && !w.IsForHelm() {
		flags = "--full " + flags
	}
	w.warn("the NetworkPolicy %s may keep the sidecars from reaching each other. Pass %s.",
		strings.Join(names, " or "), flags)
	return nil
}

// mayBeSelectedBy reports whether the pods have a selector's matchLabels. It does not evaluate matchExpressions.
func (w *workload) mayBeSelectedBy(selector *yaml.Node) bool {
	for label, value := range pairs(nodeAt(selector, "matchLabels")) {
		if text(w.object, w.podPath("metadata", "labels", label)...) != value.Value {
			return false
		}
	}
	return true
}

// networkPolicies returns the input's policies that may select the workload's pods.
func (w *workload) networkPolicies() []*yaml.Node {
	labels := labelPairs(nodeAt(w.object, w.podPath("metadata", "labels")...))
	return filter(w.findNearby("NetworkPolicy", byLabel, append(labels, "")...), func(policy *yaml.Node) bool {
		return w.mayBeSelectedBy(nodeAt(policy, "spec", "podSelector"))
	})
}

// daprComponents returns the input's Dapr Components for Kafka that the workload can use.
func (w *workload) daprComponents() []*yaml.Node {
	annotations := nodeAt(w.object, w.podPath("metadata", "annotations")...)
	if text(annotations, "dapr.io/enabled") != "true" {
		return nil
	}
	inScope := w.findNearby("Component", byScope, "", text(annotations, "dapr.io/app-id"))
	return filter(inScope, func(component *yaml.Node) bool {
		return strings.HasSuffix(text(component, "spec", "type"), ".kafka")
	})
}

func (w *workload) noteDapr() {
	for _, component := range w.daprComponents() {
		brokers := text(named(items(component, "spec", "metadata"), "brokers"), "value")
		if !w.overlap([]string{brokers}, []string{w.ClientAddr}) {
			w.warn("the Dapr Component %s has the brokers' address, so Dapr bypasses the sidecar. "+
				"Give this application its own Component, with scopes, and with brokers: %s.",
				text(component, "metadata", "name"), w.ClientAddr)
		}
	}
}

// noteCPUScalers warns about the autoscalers that follow the CPU of the whole pod.
func (w *workload) noteCPUScalers() {
	for _, scaler := range w.scalers("HorizontalPodAutoscaler") {
		// Without metrics, as in autoscaling/v1, it follows the CPU.
		metrics := items(scaler, "spec", "metrics")
		isCPU := func(metric *yaml.Node) bool { return text(metric, "resource", "name") == "cpu" }
		if len(metrics) == 0 || slices.ContainsFunc(metrics, isCPU) {
			w.warn("the HorizontalPodAutoscaler %s will count the sidecar's CPU and its request too. "+
				"Use a ContainerResource metric.", text(scaler, "metadata", "name"))
		}
	}
}
