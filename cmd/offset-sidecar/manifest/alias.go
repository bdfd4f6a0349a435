package manifest

import (
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

const (
	maxExpandedBytes = 16 << 20 // total size of the copies that replace a file's aliases
	nodeBytes        = 160      // approximate size of a yaml.Node without its text
)

// aliasExpander removes the aliases, anchors and merge keys of one file, so that an edit changes only one place.
type aliasExpander struct{ copiedBytes int }

// expand replaces each alias under node with a copy of its target, and each merge key with the entries that it adds.
func (e *aliasExpander) expand(node *yaml.Node) error {
	if node.Kind == yaml.AliasNode {
		return e.replaceAlias(node)
	}
	for _, child := range node.Content {
		if err := e.expand(child); err != nil {
			return err
		}
	}
	node.Anchor = ""
	return inlineMergeKeys(node)
}

func (e *aliasExpander) replaceAlias(alias *yaml.Node) error {
	if alias.Alias.Anchor != "" { // an anchor precedes its aliases, and expand clears it on leaving its node
		return fmt.Errorf("line %d: the alias *%s is inside its own anchor", alias.Line, alias.Value)
	}
	node := e.clone(alias.Alias)
	if e.copiedBytes > maxExpandedBytes {
		return fmt.Errorf("line %d: at *%s, the aliases expand to more than %d MiB",
			alias.Line, alias.Value, maxExpandedBytes>>20)
	}
	node.Line, node.Column = alias.Line, alias.Column
	node.HeadComment, node.FootComment = alias.HeadComment, alias.FootComment
	if len(node.Content) > 0 && node.Style&yaml.FlowStyle == 0 { // a block has no single line to comment on
		node.Content[0].HeadComment = alias.LineComment
	} else {
		node.LineComment = alias.LineComment
	}
	*alias = *node
	return nil
}

// clone returns a deep copy of an expanded node, without its comments. Each copy has its original in Alias.
func (e *aliasExpander) clone(n *yaml.Node) *yaml.Node {
	e.copiedBytes += nodeBytes + len(n.Value)
	node := &yaml.Node{Kind: n.Kind, Style: n.Style, Tag: n.Tag, Value: n.Value, Line: n.Line, Column: n.Column}
	node.Alias = n
	for _, child := range n.Content {
		node.Content = append(node.Content, e.clone(child))
	}
	return node
}

// inlineMergeKeys replaces the << keys of a mapping. Its own entries take precedence, then the earliest source.
func inlineMergeKeys(node *yaml.Node) error {
	isMergeKey := func(n *yaml.Node) bool { return n.Tag == "!!merge" }
	if node.Kind != yaml.MappingNode || !slices.ContainsFunc(node.Content, isMergeKey) {
		return nil
	}
	seen := map[string]bool{}
	for key := range pairs(node) {
		seen[key] = true
	}
	var content []*yaml.Node
	for entry := range slices.Chunk(node.Content, 2) {
		if !isMergeKey(entry[0]) {
			content = append(content, entry...)
			continue
		}
		sources := entry[1:]
		if entry[1].Kind == yaml.SequenceNode {
			sources = entry[1].Content
		}
		for _, source := range sources {
			if source.Kind != yaml.MappingNode {
				return fmt.Errorf("line %d: the value of << must be a mapping or a list of mappings", entry[0].Line)
			}
			for inherited := range slices.Chunk(source.Content, 2) {
				if key := inherited[0].Value; !seen[key] {
					seen[key], content = true, append(content, inherited...)
				}
			}
		}
	}
	node.Content = content
	return nil
}
