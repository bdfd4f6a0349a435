package manifest

import (
	"embed"
	"iter"
	"slices"
	"strings"
	"sync"
	"text/template"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"go.yaml.in/yaml/v3"
)

//go:embed *.tmpl
var templateFiles embed.FS

var templates = sync.OnceValue(func() *template.Template {
	functions := template.FuncMap{"yaml": inlineYAML, "lower": strings.ToLower, "shell": phrase.ShellQuote}
	return template.Must(template.New("").Funcs(functions).ParseFS(templateFiles, "*.tmpl"))
})

// render executes a template with the workload.
func (w *workload) render(name string) string { return render(name, w) }

// render executes a template. The templates are valid for any workload, so it panics on an error.
func render(name string, data any) string {
	var out strings.Builder
	if err := templates().ExecuteTemplate(&out, name, data); err != nil {
		panic(err)
	}
	return out.String()
}

// parse renders a template that holds YAML.
func (w *workload) parse(name string) *yaml.Node {
	document := new(yaml.Node)
	if err := yaml.Unmarshal([]byte(w.render(name)), document); err != nil {
		panic(err)
	}
	return root(document)
}

// inlineYAML returns a string or a map of strings as one line of YAML.
func inlineYAML(value any) string {
	node := toNode(value)
	node.Style |= yaml.FlowStyle
	if strings.Contains(node.Value, "\n") {
		node.Style = yaml.DoubleQuotedStyle
	}
	out, _ := yaml.Marshal(node)
	return strings.TrimSuffix(string(out), "\n")
}

// toNode encodes strings, and lists, maps and structs of them, which cannot fail.
func toNode(value any) *yaml.Node {
	node := new(yaml.Node)
	_ = node.Encode(value)
	return node
}

// root returns the content of a document, and any other node unchanged.
func root(node *yaml.Node) *yaml.Node {
	if node != nil && node.Kind == yaml.DocumentNode {
		return node.Content[0]
	}
	return node
}

func mapping(key string, value *yaml.Node) *yaml.Node {
	return &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{textNode(key), value}}
}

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
		if node = root(node); node == nil || node.Kind != yaml.MappingNode {
			return
		}
		for i := 0; i < len(node.Content); i += 2 {
			if !yield(node.Content[i].Value, node.Content[i+1]) {
				return
			}
		}
	}
}

// items returns the elements of the sequence at path.
func items(node *yaml.Node, path ...string) []*yaml.Node {
	if node = nodeAt(node, path...); node == nil || node.Kind != yaml.SequenceNode {
		return nil
	}
	return slices.Clone(node.Content)
}

// listAt returns the sequence under a key of a mapping, and creates it if the key is missing or null.
func listAt(node *yaml.Node, key string) *yaml.Node {
	merge(node, mapping(key, &yaml.Node{Kind: yaml.SequenceNode}))
	return nodeAt(node, key)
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

// setText changes a scalar to a string, and keeps its comments.
func setText(node *yaml.Node, value string) {
	node.Tag = "!!str"
	node.Value = value

	// kubectl reads YAML 1.1, in which these are booleans.
	if value == "no" || value == "off" {
		node.Style = yaml.DoubleQuotedStyle
	}
}

// named returns the last of the mappings that has the given name, or nil.
func named(mappings []*yaml.Node, name string) *yaml.Node {
	for _, node := range slices.Backward(mappings) {
		if text(node, "name") == name {
			return node
		}
	}
	return nil
}

// deleteKey removes a key from a mapping.
func deleteKey(node *yaml.Node, key string) {
	for i := 0; i < len(node.Content); i += 2 {
		if node.Content[i].Value == key {
			node.Content = slices.Delete(node.Content, i, i+2)
			return
		}
	}
}

// clone returns a deep copy of a node.
func clone(node *yaml.Node) *yaml.Node {
	copied := *node
	copied.Content = nil
	for _, child := range node.Content {
		copied.Content = append(copied.Content, clone(child))
	}
	return &copied
}

// equal reports whether two nodes have the same content in the same order, however it is written.
func equal(a, b *yaml.Node) bool {
	return a.Value == b.Value && a.ShortTag() == b.ShortTag() && slices.EqualFunc(a.Content, b.Content, equal)
}

// merge applies patch like 'kubectl patch', except that it appends new list items, so that the others keep their
// positions.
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
					old.Content = append(old.Content, item)
				}
			}
		}
	}
}
