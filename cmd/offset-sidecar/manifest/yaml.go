package manifest

import (
	"iter"
	"slices"

	"gopkg.in/yaml.v3"
)

// nodeAt returns the node at a path of mapping keys, or nil.
func nodeAt(node *yaml.Node, path ...string) *yaml.Node {
	for _, key := range path {
		var next *yaml.Node
		for name, value := range pairs(node) {
			if name == key {
				next = value
			}
		}
		if node = next; node == nil {
			return nil
		}
	}
	return node
}

// pairs iterates over the keys and values of a mapping. It yields nothing for other nodes.
func pairs(node *yaml.Node) iter.Seq2[string, *yaml.Node] {
	return func(yield func(string, *yaml.Node) bool) {
		if node == nil || node.Kind != yaml.MappingNode {
			return
		}
		for i := 0; i < len(node.Content); i += 2 {
			value := node.Content[i+1]
			if value.Kind == yaml.AliasNode {
				value = value.Alias
			}
			if !yield(node.Content[i].Value, value) {
				return
			}
		}
	}
}

// items returns the elements of the sequence at path.
func items(node *yaml.Node, path ...string) (all []*yaml.Node) {
	if node = nodeAt(node, path...); node == nil || node.Kind != yaml.SequenceNode {
		return nil
	}
	for _, item := range node.Content {
		if item.Kind == yaml.AliasNode {
			item = item.Alias
		}
		all = append(all, item)
	}
	return all
}

// scalarsAt returns the values of the sequence of scalars at path.
func scalarsAt(node *yaml.Node, path ...string) (all []string) {
	for _, item := range items(node, path...) {
		all = append(all, item.Value)
	}
	return all
}

func textNode(value string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value}
}

// text returns the scalar at path, or "" if there is none.
func text(node *yaml.Node, path ...string) string {
	if node = nodeAt(node, path...); node == nil || node.Kind != yaml.ScalarNode {
		return ""
	}
	return node.Value
}

// merge applies patch like 'kubectl patch', except that it prepends new list items, so that the sidecar starts before
// init containers that may need it.
func merge(object, patch *yaml.Node) {
	object.Style &^= yaml.FlowStyle // flow style cannot hold the patch's comments
	for i := 0; i < len(patch.Content); i += 2 {
		key, value := patch.Content[i], patch.Content[i+1]
		old := nodeAt(object, key.Value)
		switch {
		case old == nil:
			object.Content = append(object.Content, key, value)
		case old.Kind != value.Kind || value.Kind == yaml.ScalarNode:
			*old = *value
		case value.Kind == yaml.MappingNode:
			merge(old, value)
		default: // a list merged by name
			old.Style &^= yaml.FlowStyle
			for _, item := range value.Content {
				same := func(n *yaml.Node) bool { return text(n, "name") == text(item, "name") }
				if j := slices.IndexFunc(old.Content, same); j >= 0 {
					old.Content[j] = item
				} else {
					old.Content = slices.Insert(old.Content, 0, item)
				}
			}
		}
	}
}

// clearStyle makes a node that was parsed from JSON print as block-style YAML.
func clearStyle(node *yaml.Node) {
	node.Style = 0
	for _, n := range node.Content {
		clearStyle(n)
	}
}
