package manifest

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// componentPart is what a Kustomize component has for one workload. Kustomize applies the fields in this order.
//
// The component outlives its input: the base changes, and a chart's values differ by overlay. So it repeats as little
// of the application as it can, and makes the build fail if a value that it does repeat has changed.
type componentPart struct {
	*workload
	Objects     []*yaml.Node
	Edits       []operation // for the values that hold more than an address or a protocol
	Sidecar     *yaml.Node  // the patch that adds the sidecar
	Copies      []fieldCopy
	Application *yaml.Node // the patch for the application's other variables and its probes, or nil
}

// operation is a step of a JSON patch.
type operation struct{ Op, Path, Value string }

// fieldCopy has the field paths of a Kustomize replacement.
type fieldCopy struct{ From, To string }

// renamable is a name that the sidecar reads from a pod annotation, where Kustomize can add a prefix or suffix to it.
// Letting Kustomize rename arguments instead would also change those of the application's init containers.
type renamable struct{ Variable, Annotation, Name string }

// followRenaming returns the text for the sidecar's arguments that expands to an object's final name.
func (w *workload) followRenaming(key, name string) string {
	variable := "SIDECAR_" + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
	w.Renamable = append(w.Renamable, renamable{Variable: variable, Annotation: "offset-sidecar/" + key, Name: name})
	return "$(" + variable + ")"
}

// useFinalNames makes the sidecar's settings follow namePrefix and nameSuffix.
func (w *workload) useFinalNames(values map[string]string, hasOwnClusterName bool) {
	if !hasOwnClusterName {
		values["cluster"] = w.followRenaming("cluster", w.Shared)
	}
	if w.Service {
		values["join"] = w.followRenaming("service", w.Name+"-sidecars") + values["gossip"]
	}
	if w.Service && w.Shared != w.Name {
		values["join"] += "," + w.followRenaming("shared-service", w.Shared+"-sidecars") + values["gossip"]
	}
}

// checkComponent returns an error if --component cannot work for the workload.
func (w *workload) checkComponent() error {
	switch {
	case !w.Component:
		return nil
	case w.Full:
		return fmt.Errorf("--component and --full are two kinds of output. Choose one:\n  %s", w.command.without("full"))
	case w.Kind == "Rollout":
		return fmt.Errorf("%s has its own pod template, into which Kustomize cannot merge a container. Move that to "+
			"a Deployment (workloadRef), or use --full on the Rollout's file in the base", w)
	case w.earlierSidecar() != nil:
		return fmt.Errorf("%s already has a sidecar: render it without this component, or use the original file", w)
	}
	return nil
}

// componentPart returns the changes to the workload, in the form that Kustomize needs.
func (w *workload) componentPart() componentPart {
	part := componentPart{workload: w, Sidecar: w.patch()}
	w.putEarlyContainersFirst(part.Sidecar)
	removeHashes(part.Sidecar)
	if w.Peers {
		part.Objects = items(w.parse("objects"))
	}
	if w.Peers && w.Token != "" && w.Name == w.Shared {
		w.warn("the component has the join token in plain text. To keep it out of git, remove --join-token.")
	}
	if w.addsProbe {
		w.note("%s", w.addProbes(w.consumers()))
	}

	for _, list := range containerLists {
		part.patchContainers(list)
	}
	return part
}

// patchContainers adds the changes for the application's containers or init containers.
func (p *componentPart) patchContainers(list string) {
	var entries []*yaml.Node
	needed := 0
	for i, container := range items(p.spec(), list) {
		if list == "initContainers" && i == len(p.earlyContainers()) {
			entries = append(entries, mapping("name", textNode(sidecarContainerName)))
		}
		p.copyVariables(list, container)
		entry, isChanged := p.patchContainer(container)
		entries = append(entries, entry)
		if isChanged {
			needed = len(entries)
		}
	}
	if needed == 0 {
		return
	}

	// Kustomize moves the containers that a patch names to the front, so the earlier ones must be named too.
	if p.Application == nil {
		p.Application = p.wrapPatch(mapping("template", mapping("spec", &yaml.Node{Kind: yaml.MappingNode})))
	}
	listAt(nodeAt(p.Application, p.podPath("spec")...), list).Content = entries[:needed]
}

// copyVariables adds a copy for each entry of a container's env that the sidecar shares.
func (p *componentPart) copyVariables(list string, container *yaml.Node) {
	for _, entry := range items(container, "env") {
		pathIn := func(list, container string) string {
			path := p.podPath("spec", list, "[name="+container+"]", "env", "[name="+text(entry, "name")+"]")
			return strings.Join(path, ".")
		}
		if slices.Contains(p.Login.env, entry) {
			from := pathIn(list, text(container, "name"))
			p.Copies = append(p.Copies, fieldCopy{From: from, To: pathIn("initContainers", sidecarContainerName)})
		}
	}
}

// patchContainer adds a container's edits, and returns its entry for the application's patch.
func (p *componentPart) patchContainer(container *yaml.Node) (entry *yaml.Node, isChanged bool) {
	patch := containerPatch{Name: text(container, "name")}
	changes := filter(p.changes(), func(m *mention) bool { return p.rewires && m.setting.container == container })
	for _, s := range settingsWith(changes) {
		value := replaceMentions(s, changes, p.replacement)
		switch {
		case s.kind == argument:
			p.edit(s.node, value)
		case s.from.name == "" && !p.hasOnlyMentions(s):
			p.edit(nodeAt(s.node, "value"), value)
		default:
			for _, name := range s.variableNames() {
				patch.Env = append(patch.Env, map[string]any{"name": name, "value": value, "valueFrom": nil})
			}
		}
	}

	entry = toNode(patch)
	if hasConsumerProbe(container) {
		merge(entry, mapping("livenessProbe", nodeAt(container, "livenessProbe")))
	}
	return entry, len(patch.Env) > 0 || hasConsumerProbe(container)
}

// edit replaces a scalar of the workload, on condition that it still has its present value.
func (p *componentPart) edit(scalar *yaml.Node, value string) {
	path, _ := pointerTo(root(p.object), scalar)
	p.Edits = append(p.Edits, operation{"test", path, scalar.Value}, operation{"replace", path, value})
}

// pointerTo returns the JSON pointer of a node below another. The keys on the way must need no escapes.
func pointerTo(node, target *yaml.Node) (pointer string, found bool) {
	for i, e := range entriesOf(node) {
		step := strconv.Itoa(i)
		if e.key != nil {
			step = e.key.Value
		}
		if rest, found := pointerTo(e.value, target); found {
			return "/" + step + rest, true
		}
	}
	return "", node == target
}

// generatedHash matches what Kustomize adds to the name of a generated ConfigMap or Secret.
var generatedHash = regexp.MustCompile(`-[245-9bcdfghkmt]{10}$`)

// removeHashes makes references use the names of the generators, to which each overlay adds its own hash.
func removeHashes(node *yaml.Node) {
	for _, kind := range sourceKinds {
		for _, field := range []string{kind.keyRef, kind.envFrom} {
			if name := nodeAt(node, field, "name"); name != nil {
				name.Value = generatedHash.ReplaceAllString(name.Value, "")
			}
		}
	}
	for _, child := range node.Content {
		removeHashes(child)
	}
}

// Pod returns the path of the pod template, for a field spec.
func (p componentPart) Pod() string { return strings.Join(p.podPath(), "/") }

// SharedKind returns the kind of the workload that names the sidecar cluster.
func (p componentPart) SharedKind() string {
	for _, object := range slices.Concat([]*yaml.Node{p.object}, p.input.documents) {
		kind := text(object, "kind")
		if _, isWorkload := workloadKinds[kind]; isWorkload && objectName(object) == p.Shared {
			return kind
		}
	}
	return "Deployment"
}
