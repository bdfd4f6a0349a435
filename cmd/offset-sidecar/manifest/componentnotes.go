package manifest

import (
	"slices"

	"go.yaml.in/yaml/v3"
)

// compareOverlays ends the notes of a component. 'manifest' sees only the base, so it cannot make this check itself.
const compareOverlays = `An overlay's patches run after the component, so compare each overlay before and after you add it:
  kustomize build OVERLAY >before.yaml
  kustomize build OVERLAY | diff before.yaml -
A patch that replaces the pod's labels, initContainers, volumes or env as a whole removes what the sidecar needs there.
`

// noteOverlays notes where the component can change what an overlay does.
func (w *workload) noteOverlays() {
	if moved := items(w.spec(), "initContainers")[len(w.earlyContainers()):]; len(moved) > 0 {
		position := len(w.earlyContainers())
		w.note("The sidecar takes the position initContainers/%d, so %s and any later init container move down by one. "+
			"Correct each overlay's patch that names them by position.", position, text(moved[0], "name"))
	}

	const keepsOne = "With any merge patch, Kustomize may keep only one, which changes the positions after it."
	for _, container := range w.containers() {
		name := text(container, "name")
		if repeat := firstRepeat(items(container, "env"), "name"); repeat != "" {
			w.note("The container %s has %s twice in env. %s Remove the repeat.", name, repeat, keepsOne)
		}
		if repeat := firstRepeat(items(container, "ports"), "containerPort"); repeat != "" {
			w.note("The container %s has %s twice in ports. %s Check that both name their protocol.", name, repeat, keepsOne)
		}
	}

	if w.Namespace == "" {
		w.note("If %s comes from a chart, its objects need 'namespace: {{ .Release.Namespace }}'. Since Kustomize "+
			"5.8, an overlay's namespace skips them otherwise, and with namePrefix the sidecars cannot find each other.", w)
	}
}

// firstRepeat returns the first value that two of the mappings have under a key, or "".
func firstRepeat(mappings []*yaml.Node, key string) string {
	var seen []string
	for _, mapping := range mappings {
		value := text(mapping, key)
		if slices.Contains(seen, value) {
			return value
		}
		seen = append(seen, value)
	}
	return ""
}
