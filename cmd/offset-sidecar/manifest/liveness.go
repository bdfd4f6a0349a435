package manifest

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

const (
	consumersPath       = "/livez?consumers"         // fails while a consumer behind the sidecar is stalled
	consumersAnnotation = "offset-sidecar/consumers" // on a pod: the containers that get the probe
)

// hasConsumerProbe reports whether a container's liveness probe queries the sidecar.
func hasConsumerProbe(c *yaml.Node) bool {
	return text(c, "livenessProbe", "httpGet", "path") == consumersPath
}

// consumers returns the containers to restart when a consumer stalls: those in consumersAnnotation, or else those that
// refer to Kafka, or else the first. The chart's injection.yaml has the same rule.
func (w *workload) consumers() []*yaml.Node {
	all := items(w.spec(), "containers")
	if list := text(w.object, w.podPath("metadata", "annotations", consumersAnnotation)...); list != "" {
		names := strings.Split(strings.ReplaceAll(list, " ", ""), ",")
		return slices.DeleteFunc(all, func(c *yaml.Node) bool { return !slices.Contains(names, text(c, "name")) })
	}
	all = slices.DeleteFunc(all, func(c *yaml.Node) bool { return meshProxy.matches(text(c, "name")) })
	clients := filter(all, w.refersToKafka)
	if len(clients) > 0 {
		return clients
	}
	return all[:min(1, len(all))]
}

// refersToKafka reports whether a container's variables or arguments will name the upstream cluster or the sidecar.
func (w *workload) refersToKafka(container *yaml.Node) bool {
	return slices.ContainsFunc(w.mentions, func(m *mention) bool {
		isSet := !m.isInFile() && (w.rewires || !m.isGuess())
		return m.setting.container == container && m.reachesUpstream() && isSet
	})
}

// addProbes adds the liveness probe to the consumers that have none, and returns a report.
func (w *workload) addProbes(consumers []*yaml.Node) (report string) {
	if len(consumers) == 0 {
		return "No container gets the liveness probe: check the pod annotation " + consumersAnnotation + ".\n"
	}
	for _, c := range consumers {
		if probe := nodeAt(c, "livenessProbe"); probe != nil && len(probe.Content) > 0 {
			report += fmt.Sprintf("Container %s keeps its liveness probe.\n", text(c, "name"))
			continue
		}
		merge(c, w.parse("probe"))
		report += fmt.Sprintf("Added a liveness probe to container %s.\n", text(c, "name"))
	}
	return report
}

// patchProbes points the consumers' probes at the health port, which may have changed since an earlier run, and copies
// them to spec, the pod spec of the patch.
func (w *workload) patchProbes(spec *yaml.Node) {
	rewired := items(spec, "containers")
	var entries []*yaml.Node // in the pod's order, or the patch would change it
	for _, c := range items(w.spec(), "containers") {
		entry := mapping("name", textNode(text(c, "name")))
		isRewired := len(rewired) > 0 && text(rewired[0], "name") == text(c, "name")
		if isRewired {
			entry, rewired = rewired[0], rewired[1:]
		}
		if probe := nodeAt(c, "livenessProbe"); hasConsumerProbe(c) {
			merge(nodeAt(probe, "httpGet"), nodeAt(w.parse("probe"), "livenessProbe", "httpGet"))
			merge(entry, mapping("livenessProbe", probe))
		} else if !isRewired {
			continue
		}
		entries = append(entries, entry)
	}
	if len(entries) > 0 {
		listAt(spec, "containers").Content = entries
	}
}
