package manifest

import (
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// keepLayout returns the text of an object, made of its original lines wherever it has not changed. The encoder alone
// would drop blank lines, and change indentation and the spacing of comments.
//
// The result is parsed again, and is returned only if it means the same as object.
func (o *origin) keepLayout(object *yaml.Node) (string, bool) {
	if o.lines == nil {
		return "", false
	}

	// Aliases must be written out if their anchor has changed.
	for _, keepsAliases := range []bool{true, false} {
		p := printer{origin: o, keepsAliases: keepsAliases}
		if out, ok := p.update(o.object, object, o.body); ok && parsesTo(out, object) {
			return out, true
		}
	}
	return "", false
}

func parsesTo(content string, object *yaml.Node) bool {
	documents, err := decodeAll(content)
	if err != nil || len(documents) != 1 {
		return false
	}
	return new(aliasExpander).expand(documents[0]) == nil && equal(root(documents[0]), object)
}

// span is a range of line indexes, without end.
type span struct{ start, end int }

// entry is a key of a mapping with its value, or an item of a list.
type entry struct {
	key, value *yaml.Node // key is nil in a list
	lead       span       // the comments and blank lines above it
	body       span
}

// printer writes the changes of one object into its original text.
type printer struct {
	*origin
	keepsAliases bool
}

func (p printer) text(s span) string { return strings.Join(p.lines[s.start:s.end], "") }

// update returns the lines of s, which hold old, changed to hold next. It reports false if they cannot be reused.
func (p printer) update(old, next *yaml.Node, s span) (string, bool) {
	canCopy := p.keepsAliases || !hasAlias(old)
	switch {
	case canCopy && equal(old, next):
		return p.text(s), true
	case isBlock(old) && old.Kind == next.Kind && len(next.Content) > 0:
		return p.updateBlock(old, next, s)
	case canCopy:
		return p.updateScalars(old, next, s.start, p.text(s))
	}
	return "", false
}

// updateBlock is update for a mapping or list whose entries each have their own lines.
func (p printer) updateBlock(old, next *yaml.Node, s span) (string, bool) {
	olds, margin, ok := p.locate(old, s)
	if !ok {
		return "", false
	}
	first := olds[0]
	last := olds[len(olds)-1]

	var out strings.Builder
	news := entriesOf(next)
	for i, original := range matchEntries(olds, news) {
		if original == nil {
			out.WriteString(p.style.encode(news[i].node(), margin))
			continue
		}
		body, ok := p.update(original.value, news[i].value, original.body)
		if !ok {
			body = p.style.encode(withoutOuterComments(news[i].node()), margin)
		}
		out.WriteString(p.text(original.lead) + strings.Repeat(" ", margin) + body[margin:])
	}

	// In a list, a mapping's first line also has the dash, whichever key comes first now.
	entries := out.String()
	if dash := p.lines[first.body.start][:margin]; strings.Contains(dash, "-") {
		entries = dash + strings.TrimLeft(entries, " ")
	}
	return p.text(span{s.start, first.lead.start}) + entries + p.text(span{last.body.end, s.end}), true
}

var (
	itemMargin = regexp.MustCompile(`^( *)-\s`)
	keyMargin  = regexp.MustCompile(`^( *(?:- +)?)`)
)

// locate returns the entries of a block within s, and the column at which they start.
func (p printer) locate(block *yaml.Node, s span) (entries []*entry, margin int, ok bool) {
	entries = entriesOf(block)
	end := s.end
	for _, e := range slices.Backward(entries) {
		start, column := p.startOf(e)
		isAligned := end == s.end || column == margin
		if start < s.start || start >= end || !isAligned {
			return nil, 0, false // as for the entries that a merge key adds
		}
		margin = column
		e.body = span{start, p.skipComments(span{start + 1, end}, margin)}
		end = start
	}

	previousEnd := p.skipComments(span{s.start, end}, margin)
	for _, e := range entries {
		e.lead = span{previousEnd, e.body.start}
		previousEnd = e.body.end
	}
	return entries, margin, true
}

// startOf returns the position of an entry's key or dash. The line is -1 if there is none.
func (p printer) startOf(e *entry) (line, column int) {
	if e.key != nil {
		return e.key.Line - 1, len(keyMargin.FindString(p.lines[e.key.Line-1]))
	}
	for line = e.value.Line - 1; line >= 0; line-- {
		if match := itemMargin.FindStringSubmatch(p.lines[line]); match != nil {
			return line, len(match[1])
		}
	}
	return line, 0
}

// skipComments returns the end of s without its last blank lines and comments. To the right of margin, a # may be text.
func (p printer) skipComments(s span, margin int) int {
	for ; s.end > s.start; s.end-- {
		line := p.lines[s.end-1]
		content := strings.TrimSpace(line)
		isComment := strings.HasPrefix(content, "#") && strings.Index(line, "#") <= margin
		if content != "" && !isComment {
			break
		}
	}
	return s.end
}

// updateScalars is update for nodes that differ only in the text of scalars. content starts at the line first.
func (p printer) updateScalars(old, next *yaml.Node, first int, content string) (string, bool) {
	switch {
	case equal(old, next):
		return content, true
	case old.Alias != nil || old.ShortTag() != next.ShortTag() || len(old.Content) != len(next.Content):
		return "", false
	case old.Kind == yaml.ScalarNode:
		beforeValue := []rune(p.lines[old.Line-1])[:old.Column-1]
		offset := len(p.text(span{first, old.Line - 1})) + len(string(beforeValue))
		rest, ok := replaceWords(content[offset:], old.Value, next.Value)
		return content[:offset] + rest, ok && old.Style == next.Style
	}

	// Going backward keeps the positions of the remaining nodes valid.
	ok := true
	for i := len(old.Content) - 1; i >= 0 && ok; i-- {
		content, ok = p.updateScalars(old.Content[i], next.Content[i], first, content)
	}
	return content, ok
}

// replaceWords changes the scalar at the start of content from old to next, and keeps its quotes and line breaks.
func replaceWords(content, old, next string) (string, bool) {
	olds := strings.Fields(old)
	news := strings.Fields(next)
	if len(olds) != len(news) {
		olds = strings.Split(old, "\n")
		news = strings.Split(next, "\n")
	}
	if len(olds) != len(news) || old == "" {
		return "", false
	}

	var out strings.Builder
	for i, word := range olds {
		before, after, found := strings.Cut(content, word)
		if !found {
			return "", false
		}
		out.WriteString(before + news[i])
		content = after
	}
	return out.String() + content, true
}

// matchEntries returns the original of each new entry, or nil.
func matchEntries(olds, news []*entry) []*entry {
	unused := slices.Clone(olds)
	originals := make([]*entry, len(news))
	for _, mustBeEqual := range []bool{true, false} {
		for i, e := range news {
			match := slices.IndexFunc(unused, func(old *entry) bool {
				return old.name() == e.name() && (!mustBeEqual || equal(old.value, e.value))
			})
			if originals[i] == nil && match >= 0 {
				originals[i] = unused[match]
				unused = slices.Delete(unused, match, match+1)
			}
		}
	}
	return originals
}

func entriesOf(node *yaml.Node) (all []*entry) {
	for i, child := range node.Content {
		if node.Kind == yaml.SequenceNode {
			all = append(all, &entry{value: child})
		} else if i%2 == 1 {
			all = append(all, &entry{key: node.Content[i-1], value: child})
		}
	}
	return all
}

// name returns the key of an entry, or the name of an item that has one.
func (e *entry) name() string {
	if e.key != nil {
		return e.key.Value
	}
	return text(e.value, "name")
}

// node returns a mapping or list that has only this entry.
func (e *entry) node() *yaml.Node {
	if e.key != nil {
		return &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{e.key, e.value}}
	}
	return &yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{e.value}}
}

// withoutOuterComments returns a copy of an entry's node without the comments above and below it.
func withoutOuterComments(node *yaml.Node) *yaml.Node {
	node = clone(node)
	for _, child := range node.Content {
		child.HeadComment = ""
		child.FootComment = ""
	}

	// The encoder loses the comment behind a value in flow style that has become a block.
	value := node.Content[len(node.Content)-1]
	if node.Kind == yaml.MappingNode && isBlock(value) && value.LineComment != "" {
		node.Content[0].LineComment = value.LineComment
		value.LineComment = ""
	}
	return node
}

// isBlock reports whether a node is a mapping or list that is written out in block style.
func isBlock(node *yaml.Node) bool {
	return len(node.Content) > 0 && node.Style&yaml.FlowStyle == 0 && node.Alias == nil
}

func hasAlias(node *yaml.Node) bool {
	return node.Alias != nil || slices.ContainsFunc(node.Content, hasAlias)
}
