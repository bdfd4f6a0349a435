package manifest

import (
	"cmp"
	"encoding/base64"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// settingKind is the way in which a container receives a setting.
type settingKind int

const (
	variable        settingKind = iota
	hiddenVariables             // an entry of envFrom whose variables the input does not show
	argument                    // an element of command or args
	mountedFile                 // never changed, because other workloads may share it
)

// setting is a piece of a container's configuration.
type setting struct {
	kind      settingKind
	container *yaml.Node
	node      *yaml.Node // the entry for env or envFrom that defines it, or the argument
	name      string     // of the variable, the preceding flag, or the file
	value     string
	hidden    bool // whether the input does not show the value
	assumed   bool // whether only --upstream-from says that the variable exists
	from      source
}

// source is the ConfigMap or Secret that holds a setting, if any.
type source struct{ kind, name string }

// sourceKinds lists the fields with which a pod refers to each kind of source.
var sourceKinds = []struct{ kind, keyRef, envFrom, volume, volumeName string }{
	{"ConfigMap", "configMapKeyRef", "configMapRef", "configMap", "name"},
	{"Secret", "secretKeyRef", "secretRef", "secret", "secretName"},
}

func (s source) String() string { return "the " + s.kind + " " + s.name }

// envEntry returns the entry for env that sets a variable from one of the source's keys.
func (s source) envEntry(name, key string) *yaml.Node {
	ref := mapping("name", textNode(s.name))
	merge(ref, mapping("key", textNode(key)))
	entry := mapping("name", textNode(name))
	for _, kind := range sourceKinds {
		if kind.kind == s.kind {
			merge(entry, mapping("valueFrom", mapping(kind.keyRef, ref)))
		}
	}
	return entry
}

func (s *setting) isSecret() bool { return s.from.kind == "Secret" }

// isOptional reports whether the container starts even if the variable's key does not exist.
func (s *setting) isOptional() bool {
	for _, ref := range pairs(nodeAt(s.node, "valueFrom")) {
		if text(ref, "optional") == "true" {
			return true
		}
	}
	return false
}

// variableNames returns the variables to set in order to override s. For hidden ones, these are the most common names.
func (s *setting) variableNames() []string {
	if s.kind == hiddenVariables {
		return settings.BootstrapEnvVars
	}
	return []string{s.name}
}

// String says where the setting is.
func (s *setting) String() string {
	container := "container " + text(s.container, "name")
	switch s.kind {
	case mountedFile:
		return s.name + " of " + s.from.String()
	case argument:
		return container + ", command line"
	}
	return container + ", " + strings.Join(s.variableNames(), ", ")
}

// settingsOf returns a container's variables, arguments and mounted files.
func (w *workload) settingsOf(container *yaml.Node) []*setting {
	return slices.Concat(w.variables(container), arguments(container), w.mountedFiles(container))
}

// variables returns a container's environment. Of several definitions it keeps the one that Kubernetes uses: the last
// one in env, or else the last one in envFrom.
func (w *workload) variables(container *yaml.Node) (all []*setting) {
	var definitions []*setting
	for _, entry := range items(container, "envFrom") {
		definitions = append(definitions, w.readEnvFrom(entry)...)
	}
	for _, entry := range items(container, "env") {
		definitions = append(definitions, w.readEnv(entry))
	}
	definitions = slices.Concat(w.assumeVariables(definitions), definitions)

	for i, s := range definitions {
		s.container = container
		if findVariable(definitions[i+1:], s.name) == nil {
			all = append(all, s)
		}
	}
	return all
}

// readEnv returns the variable that an entry of env defines.
func (w *workload) readEnv(entry *yaml.Node) *setting {
	s := &setting{kind: variable, node: entry, name: text(entry, "name"), value: text(entry, "value")}
	for _, kind := range sourceKinds {
		ref := nodeAt(entry, "valueFrom", kind.keyRef)
		if ref == nil {
			continue
		}
		s.from = source{kind.kind, text(ref, "name")}
		value, found := dataOf(w.findSource(s.from))[text(ref, "key")]
		s.value = value
		s.hidden = !found
	}
	return s
}

// readEnvFrom returns the variables that an entry of envFrom defines.
func (w *workload) readEnvFrom(entry *yaml.Node) (all []*setting) {
	for _, kind := range sourceKinds {
		from := source{kind.kind, text(entry, kind.envFrom, "name")}
		if from.name == "" {
			continue
		}
		object := w.findSource(from)
		data := dataOf(object)
		if len(data) == 0 || mayBeStub(object) {
			all = append(all, &setting{kind: hiddenVariables, node: entry, hidden: true, from: from})
		}

		for _, key := range slices.Sorted(maps.Keys(data)) {
			all = append(all, w.readEnv(from.envEntry(text(entry, "prefix")+key, key)))
		}
	}
	return all
}

// arguments returns the elements of a container's command line.
func arguments(container *yaml.Node) (all []*setting) {
	flag := ""
	for _, arg := range slices.Concat(items(container, "command"), items(container, "args")) {
		all = append(all, &setting{kind: argument, container: container, node: arg, name: flag, value: arg.Value})
		flag = ""
		if strings.HasPrefix(arg.Value, "-") && !strings.Contains(arg.Value, "=") {
			flag = arg.Value
		}
	}
	return all
}

var commentLine = regexp.MustCompile(`(?m)^\s*(#|//).*$`)

// mountedFiles returns the files that a container mounts from the input's ConfigMaps and Secrets, without comments.
func (w *workload) mountedFiles(container *yaml.Node) (all []*setting) {
	for _, volume := range items(w.spec(), "volumes") {
		if named(items(container, "volumeMounts"), text(volume, "name")) == nil {
			continue
		}
		for _, from := range sourcesOf(volume) {
			data := dataOf(w.findSource(from))
			for _, name := range slices.Sorted(maps.Keys(data)) {
				file := &setting{kind: mountedFile, container: container, name: name, from: from}
				file.value = commentLine.ReplaceAllString(data[name], "")
				all = append(all, file)
			}
		}
	}
	return all
}

// sourcesOf returns the ConfigMaps and Secrets whose files are in a volume.
func sourcesOf(volume *yaml.Node) (all []source) {
	for _, kind := range sourceKinds {
		all = append(all, source{kind.kind, text(volume, kind.volume, kind.volumeName)})
		for _, projected := range items(volume, "projected", "sources") {
			all = append(all, source{kind.kind, text(projected, kind.volume, "name")})
		}
	}
	return filter(all, func(s source) bool { return s.name != "" })
}

// findVariable returns the variable with the given name, or nil.
func findVariable(all []*setting, name string) *setting {
	for _, s := range all {
		if s.kind == variable && s.name == name {
			return s
		}
	}
	return nil
}

// hiddenSourcesOf returns the unreadable entries of envFrom that could define a variable.
func hiddenSourcesOf(name string, all []*setting) []*setting {
	return filter(all, func(s *setting) bool {
		return s.kind == hiddenVariables && strings.HasPrefix(name, text(s.node, "prefix"))
	})
}

// variableReference matches Kubernetes' $(NAME) and a shell's ${NAME}.
var variableReference = regexp.MustCompile(`\$[({]([\w.-]+)[)}]`)

// expandVariables replaces the references to those variables whose values are known.
func expandVariables(value string, all []*setting) string {
	for _, reference := range variableReference.FindAllStringSubmatch(value, -1) {
		if s := findVariable(all, reference[1]); s != nil && s.value != "" {
			// Leaving the variable out ends any cycle of references.
			others := filter(all, func(other *setting) bool { return other.name != s.name })
			value = strings.Replace(value, reference[0], expandVariables(s.value, others), 1)
		}
	}
	return value
}

// findSource returns an object of the input, or nil.
func (w *workload) findSource(s source) *yaml.Node {
	return cmp.Or(w.findNearby(s.kind, byName, s.name)...)
}

// mayBeStub reports whether an object is a Secret without stringData. In a repository, such a Secret often has
// placeholders for values that are filled in later.
func mayBeStub(object *yaml.Node) bool {
	return text(object, "kind") == "Secret" && nodeAt(object, "stringData") == nil
}

// dataOf returns the readable values of a ConfigMap or Secret.
func dataOf(object *yaml.Node) map[string]string {
	data := map[string]string{}
	for key, value := range pairs(nodeAt(object, "data")) {
		if text(object, "kind") != "Secret" {
			data[key] = value.Value
		} else if decoded, err := base64.StdEncoding.DecodeString(value.Value); err == nil {
			data[key] = string(decoded)
		}
	}
	for key, value := range pairs(nodeAt(object, "stringData")) {
		data[key] = value.Value
	}
	return data
}
