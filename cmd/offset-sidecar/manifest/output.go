package manifest

import (
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// origin is the text from which a document was read.
type origin struct {
	file   string
	style  style
	object *yaml.Node // as it was before any change
	lines  []string   // of the whole file, with their endings; nil if the text cannot be reused

	body  span // the object's own lines
	whole span // with the separators, comments and empty documents around it
}

var (
	// linePattern matches a line as the parser counts them.
	linePattern = regexp.MustCompile(`.*?(\r\n|[\r\n\x{85}\x{2028}\x{2029}])`)

	documentMarker = regexp.MustCompile(`^(---|\.\.\.)\s`)
)

// findOrigins divides a file's content among its documents.
func findOrigins(file, content string, documents []*yaml.Node) (all []*origin) {
	lines := linePattern.FindAllString(content, -1)
	newline := lineEnding(content)
	start := 0
	for i, document := range documents {
		object := root(document)
		body := span{object.Line - 1, object.Line}
		for body.end < len(lines) && !documentMarker.MatchString(lines[body.end]) {
			body.end++
		}
		whole := span{start, body.end}
		if i == len(documents)-1 {
			whole.end = len(lines)
		}
		start = whole.end

		all = append(all, &origin{
			file: file, style: styleOf(object, newline), object: clone(object), lines: lines, body: body, whole: whole,
		})
	}
	return all
}

// add appends objects to the file, in the style of a document that was read. An object that the file already has is
// replaced where it stands.
func (f *manifestFile) add(objects []*yaml.Node, like *yaml.Node) {
	for _, object := range objects {
		if same := f.index.sameAs(object); len(same) > 0 {
			*root(same[0]) = *object
		} else {
			f.append(object, &origin{style: f.origins[like].style})
		}
	}
}

// serverFields are the fields of metadata that the API server sets.
var serverFields = []string{"resourceVersion", "uid", "generation", "creationTimestamp", "managedFields", "selfLink"}

// dropServerFields removes from the output of 'kubectl get' what would make 'kubectl apply' fail with a conflict.
func (f *manifestFile) dropServerFields() {
	exported := filter(f.documents, func(object *yaml.Node) bool {
		return text(object, "metadata", "resourceVersion") != "" || text(object, "metadata", "uid") != ""
	})
	for _, object := range exported {
		deleteKey(root(object), "status")
		for _, field := range serverFields {
			deleteKey(nodeAt(object, "metadata"), field)
		}
	}
	if len(exported) > 0 {
		f.note("Removed resourceVersion, uid, status and the other fields that the cluster sets. " +
			"For a rollback with the original file, remove those three there too.")
	}
}

// write prints documents. Those that were read keep their text, except where they have changed.
func (f *manifestFile) write(w io.Writer, documents []*yaml.Node) error {
	isSeparator := func(line string) bool { return strings.HasPrefix(line, "---") }
	standard := &origin{style: defaultStyle}
	standard.style.newline = f.origins[f.documents[0]].style.newline

	var out []string
	isSeparated := true
	for _, document := range documents {
		from, wasRead := f.origins[document]
		if !wasRead {
			from = standard
		}

		var before, after []string
		body, isKept := from.keepLayout(root(document))
		if isKept {
			before = from.lines[from.whole.start:from.body.start]
			after = from.lines[from.body.end:from.whole.end]
		} else {
			body = from.style.encode(document, 0)
		}

		if !isSeparated && !slices.ContainsFunc(before, isSeparator) {
			out = append(out, "---"+from.style.newline)
		}
		out = append(out, slices.Concat(before, []string{body}, after)...)
		isSeparated = slices.ContainsFunc(after, isSeparator)
	}
	_, err := io.WriteString(w, strings.Join(out, ""))
	return err
}

// style is the way in which a document's author writes YAML.
type style struct {
	indent       int
	compactLists bool // whether a list's dashes are directly below its key
	newline      string
}

var defaultStyle = style{indent: 2, newline: "\n"}

// styleOf returns the style of most of an object.
func styleOf(object *yaml.Node, newline string) style {
	compact, indented := countLists(object)
	found := style{indent: defaultStyle.indent, compactLists: compact > indented, newline: newline}
	if spec := nodeAt(object, "spec"); spec != nil && isBlock(spec) {
		found.indent = max(spec.Content[0].Column-object.Column, defaultStyle.indent)
	}
	return found
}

func countLists(node *yaml.Node) (compact, indented int) {
	for _, child := range node.Content {
		isList := child.Kind == yaml.SequenceNode && isBlock(child)
		if isList && child.Column == node.Column {
			compact++
		} else if isList {
			indented++
		}
		compactBelow, indentedBelow := countLists(child)
		compact += compactBelow
		indented += indentedBelow
	}
	return compact, indented
}

func lineEnding(content string) string {
	if strings.Contains(content, "\r\n") {
		return "\r\n"
	}
	return "\n"
}

// encode returns a node as lines of YAML, each after margin spaces.
func (s style) encode(node *yaml.Node, margin int) string {
	var encoded, out strings.Builder
	encoder := yaml.NewEncoder(&encoded)
	encoder.SetIndent(s.indent)
	if s.compactLists {
		encoder.CompactSeqIndent()
	}
	if err := encoder.Encode(node); err != nil {
		panic(err) // every node comes from the parser or from this package
	}
	_ = encoder.Close() // a strings.Builder cannot fail

	for line := range strings.Lines(encoded.String()) {
		if line != "\n" {
			out.WriteString(strings.Repeat(" ", margin))
		}
		out.WriteString(strings.TrimSuffix(line, "\n") + s.newline)
	}
	return out.String()
}
