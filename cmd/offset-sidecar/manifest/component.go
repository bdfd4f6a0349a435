package manifest

import (
	"cmp"
	"fmt"
	"maps"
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
//
// An overlay's JSON patches run later, and name the entries of a list by position. A merge patch would move the entries
// that it names to the front, so the application's variables and the volumes are set with replacements instead.
type componentPart struct {
	*workload
	Objects  []*yaml.Node
	Edits    []operation // for the values that hold more than an address or a protocol
	Sidecar  *yaml.Node  // the patch that adds the sidecar
	Copies   []fieldCopy
	Settings []fieldCopy // like Copies, but from the object that has the values

	values []*yaml.Node
}

// operation is a step of a JSON patch.
type operation struct{ Op, Path, Value string }

// fieldCopy has the field paths of a Kustomize replacement.
type fieldCopy struct{ From, To string }

// renamable is a name that the sidecar reads from a pod label, where Kustomize can add a prefix or suffix to it.
// Letting Kustomize rename arguments instead would also change those of the application's init containers, and overlays
// often replace a pod's annotations as a whole.
type renamable struct{ Variable, Label, Name string }

// followRenaming returns the text for the sidecar's arguments that expands to an object's final name.
func (w *workload) followRenaming(key, name string) string {
	variable := "SIDECAR_" + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
	w.Renamable = append(w.Renamable, renamable{Variable: variable, Label: "offset-sidecar/" + key, Name: name})
	return "$(" + variable + ")"
}

// Labels returns the labels to set on the pods.
func (w *workload) Labels() map[string]string {
	labels := map[string]string{}
	if w.Peers {
		labels[clusterLabel] = w.Shared
	}
	for _, r := range w.Renamable {
		labels[r.Label] = r.Name
	}
	return labels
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
		for _, container := range items(w.spec(), list) {
			part.changeContainer(list, container)
		}
	}
	part.appendVolumes()
	w.noteOverlays()
	return part
}

// changeContainer adds the changes for one of the application's containers or init containers.
func (p *componentPart) changeContainer(list string, container *yaml.Node) {
	variables, edited := p.rewiredValues(container)
	for _, scalar := range slices.Concat(envValues(container), items(container, "command"), items(container, "args")) {
		if value, isEdited := edited[scalar]; isEdited {
			p.edit(scalar, value)
		}
	}

	name := text(container, "name")
	for _, entry := range items(container, "env") {
		// The sidecar's patch has the original of an edited value.
		_, isEdited := edited[nodeAt(entry, "value")]
		if variable := text(entry, "name"); slices.Contains(p.Login.env, entry) && !isEdited {
			p.Copies = append(p.Copies, fieldCopy{
				From: p.specPath(list, "[name="+name+"]", "env", "[name="+variable+"]"),
				To:   p.specPath("initContainers", entryNamed(sidecarContainerName), "env", entryNamed(variable)),
			})
		}
	}

	if len(variables) == 0 && !hasConsumerProbe(container) {
		return
	}

	// This copy changes nothing, but fails without the container, which a setting would try to create.
	p.Copies = append(p.Copies, fieldCopy{
		From: p.specPath(list, "[name="+name+"]", "name"),
		To:   p.specPath(list, entryNamed(name), "name"),
	})
	for _, entry := range variables {
		p.set(entry, list, entryNamed(name), "env", entryNamedOrNew(text(entry, "name")))
	}
	if hasConsumerProbe(container) {
		p.set(nodeAt(container, "livenessProbe"), list, entryNamed(name), "livenessProbe")
	}
}

// rewiredValues returns the entries of env that a container gets as a whole, and the new values of its other scalars.
func (p *componentPart) rewiredValues(container *yaml.Node) (variables []*yaml.Node, edited map[*yaml.Node]string) {
	edited = map[*yaml.Node]string{}
	changes := filter(p.changes(), func(m *mention) bool { return p.rewires && m.setting.container == container })
	for _, s := range settingsWith(changes) {
		value := replaceMentions(s, changes, p.replacement)
		switch {
		case s.kind == argument:
			edited[s.node] = value
		case s.from.name == "" && !p.hasOnlyMentions(s):
			edited[nodeAt(s.node, "value")] = value
		default:
			for _, name := range s.variableNames() {
				variables = append(variables, toNode(map[string]string{"name": name, "value": value}))
			}
		}
	}

	// A variable from envFrom is appended, so a $(NAME) in the entries before it would still expand to the original.
	env := items(container, "env")
	for _, appended := range filter(variables, func(v *yaml.Node) bool { return named(env, text(v, "name")) == nil }) {
		reference := "$(" + text(appended, "name") + ")"
		for _, entry := range env {
			scalar := nodeAt(entry, "value")
			value := cmp.Or(edited[scalar], text(entry, "value"))
			isReplaced := named(variables, text(entry, "name")) != nil
			if strings.Contains(value, reference) && !isReplaced {
				edited[scalar] = strings.ReplaceAll(value, reference, text(appended, "value"))
			}
		}
	}
	return variables, edited
}

// envValues returns the literal values in a container's env.
func envValues(container *yaml.Node) (scalars []*yaml.Node) {
	for _, entry := range items(container, "env") {
		if scalar := nodeAt(entry, "value"); scalar != nil {
			scalars = append(scalars, scalar)
		}
	}
	return scalars
}

// appendVolumes turns the volumes of the sidecar's patch into settings.
func (p *componentPart) appendVolumes() {
	spec := nodeAt(p.Sidecar, p.podPath("spec")...)
	for _, volume := range items(spec, "volumes") {
		p.set(volume, "volumes", entryNamedOrNew(text(volume, "name")))
	}
	deleteKey(spec, "volumes")
}

// set adds a setting for a path in the pod spec.
func (p *componentPart) set(value *yaml.Node, path ...string) {
	p.Settings = append(p.Settings, fieldCopy{From: fmt.Sprint("values.", len(p.values)), To: p.specPath(path...)})
	p.values = append(p.values, value)
}

// valuesObject returns the source of the settings, which Kustomize leaves out of its output.
func (p *componentPart) valuesObject() *yaml.Node {
	object := p.parse("values")
	listAt(object, "values").Content = p.values
	return object
}

// specPath returns a path in the pod spec as a replacement writes it.
func (p *componentPart) specPath(path ...string) string {
	return strings.Join(slices.Concat(p.podPath("spec"), path), ".")
}

// entryNamed returns the step of a target's path that selects an entry of a list. Kustomize takes the name for a regular
// expression, and searches for it in the entry's name as that is written, with any quotes and comment.
func entryNamed(name string) string { return `[name=^\W?` + name + `\W?(\s|$)]` }

// entryNamedOrNew is like entryNamed, but lets Kustomize append a missing entry. Kustomize gives that entry the
// expression as its name and searches again, so the expression must match itself.
func entryNamedOrNew(name string) string {
	return strings.TrimSuffix(entryNamed(name), "]") + "|offset-sidecar-new]"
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
	if p.Name == p.Shared {
		return p.Kind
	}
	for _, kind := range slices.Sorted(maps.Keys(workloadKinds)) {
		if len(p.input.index.find(kind, byName, p.Shared)) > 0 {
			return kind
		}
	}
	return "Deployment"
}
