package manifest

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// index finds the objects that concern a workload without a pass over the input, which may have thousands of each.
type index struct {
	objects   map[indexKey][]*yaml.Node
	positions map[*yaml.Node]int // in the input
}

// indexKey stands for the objects of a kind that have some value.
type indexKey struct {
	kind  string
	by    attribute
	value string
}

type attribute uint8

const (
	byName   attribute = iota
	byTarget           // the KIND/NAME, in lower case, of the workload that an autoscaler or a Rollout controls
	byLabel            // one LABEL=VALUE that a NetworkPolicy requires, or "" if there is none
	byScope            // an application that may use a Dapr Component, or "" if all may
	byMount            // a ConfigMap or Secret that a workload has as a volume, as [source.String] names it
)

func newIndex() index {
	return index{objects: map[indexKey][]*yaml.Node{}, positions: map[*yaml.Node]int{}}
}

func (x index) add(object *yaml.Node) {
	x.positions[object] = len(x.positions)
	kind := text(object, "kind")
	file := func(by attribute, value string) {
		key := indexKey{kind, by, value}

		// A workload can mount one ConfigMap through several volumes.
		if filed := x.objects[key]; len(filed) == 0 || filed[len(filed)-1] != object {
			x.objects[key] = append(filed, object)
		}
	}

	file(byName, objectName(object))
	if target := cmp.Or(workloadRef(object), scaleTarget(object)); target != "" {
		file(byTarget, strings.ToLower(target))
	}

	if workload, isWorkload := workloadKinds[kind]; isWorkload {
		for _, volume := range items(nodeAt(object, workload.pods...), "spec", "volumes") {
			for _, from := range sourcesOf(volume) {
				file(byMount, from.String())
			}
		}
	}

	switch kind {
	case "NetworkPolicy":
		file(byLabel, x.rarestLabel(object))
	case "Component":
		scopes := scalarsAt(object, "scopes")
		if len(scopes) == 0 {
			scopes = []string{""}
		}
		for _, scope := range scopes {
			file(byScope, scope)
		}
	}
}

// rarestLabel returns that label of a policy's selector under which the fewest policies are filed so far.
func (x index) rarestLabel(policy *yaml.Node) string {
	labels := labelPairs(nodeAt(policy, "spec", "podSelector", "matchLabels"))
	if len(labels) == 0 {
		return ""
	}
	count := func(label string) int { return len(x.objects[indexKey{"NetworkPolicy", byLabel, label}]) }
	return slices.MinFunc(labels, func(a, b string) int { return count(a) - count(b) })
}

// labelPairs returns each LABEL=VALUE that has a value.
func labelPairs(labels *yaml.Node) (all []string) {
	for label, value := range pairs(labels) {
		if value.Value != "" {
			all = append(all, label+"="+value.Value)
		}
	}
	return all
}

// scaleTarget returns the KIND/NAME of the workload that an autoscaler scales, or "" for any other object.
func scaleTarget(object *yaml.Node) string {
	target := nodeAt(object, "spec", "scaleTargetRef")
	if target == nil {
		return ""
	}
	return cmp.Or(text(target, "kind"), "Deployment") + "/" + text(target, "name")
}

// find returns the objects of a kind that have any of the values, in the order of the input.
func (x index) find(kind string, by attribute, values ...string) (found []*yaml.Node) {
	for _, value := range values {
		found = append(found, x.objects[indexKey{kind, by, value}]...)
	}
	slices.SortFunc(found, func(a, b *yaml.Node) int { return x.positions[a] - x.positions[b] })
	return slices.Compact(found)
}

// sameAs returns the objects that may define the same thing in a cluster as object.
func (x index) sameAs(object *yaml.Node) []*yaml.Node {
	return mayBeIn(text(object, "metadata", "namespace"), x.find(text(object, "kind"), byName, objectName(object)))
}

// findNearby is like [index.find], for the objects that may be in the workload's namespace.
func (w *workload) findNearby(kind string, by attribute, values ...string) []*yaml.Node {
	return mayBeIn(w.Namespace, w.input.index.find(kind, by, values...))
}

func mayBeIn(namespace string, objects []*yaml.Node) []*yaml.Node {
	return filter(objects, func(object *yaml.Node) bool {
		own := text(object, "metadata", "namespace")
		return own == namespace || own == "" || namespace == ""
	})
}
