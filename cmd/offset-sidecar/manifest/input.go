package manifest

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// manifestFile is the parsed input, from all files together.
type manifestFile struct {
	report
	documents []*yaml.Node           // documents or objects
	index     index                  // of documents
	origins   map[*yaml.Node]*origin // of those that were read
}

// readManifest reads YAML or JSON objects from the files and folders in the arguments, or from stdin.
func readManifest(c *subcommand.Invocation) (*manifestFile, error) {
	if in, ok := c.App.Reader.(*os.File); ok && len(c.Args) == 0 && subcommand.IsTerminal(in) {
		return nil, fmt.Errorf("missing input: pass a FILE with the workload, or pipe one in: "+
			"'kubectl get deployment NAME -o yaml | %s …'", c.CommandPath())
	}

	file := &manifestFile{index: newIndex(), origins: map[*yaml.Node]*origin{}}
	paths, err := file.listFiles(c.Args)
	if err != nil {
		return nil, err
	}
	var size int64
	for _, path := range paths {
		name, content, err := c.ReadInput(path, input.Manifests)
		if err != nil {
			return nil, err
		}
		size += int64(len(content))
		if err := input.Manifests.Check(size); err != nil {
			return nil, fmt.Errorf("the files together have %w", err)
		}
		if err := file.parse(name, content); err != nil {
			return nil, err
		}
	}
	return file, nil
}

// listFiles returns each file that the arguments name, once.
func (f *manifestFile) listFiles(args []string) (paths []string, err error) {
	if len(args) == 0 {
		return []string{"-"}, nil
	}
	isListed := map[string]bool{}
	for _, arg := range args {
		found := []string{arg}
		if info, statErr := os.Stat(arg); statErr == nil && info.IsDir() {
			found, err = f.listFolder(arg)
		}
		if err != nil {
			return nil, err
		}

		for _, path := range found {
			if clean := filepath.Clean(path); !isListed[clean] {
				isListed[clean] = true
				paths = append(paths, path)
			}
		}
	}
	return paths, nil
}

var (
	manifestName      = regexp.MustCompile(`(?i)\.(ya?ml|json)$`)
	kustomizationName = regexp.MustCompile(`^(kustomization\.ya?ml|Kustomization)$`)
)

// listFolder returns the manifests in a folder. Like 'kubectl apply -f', it does not enter subfolders, which often hold
// other environments.
func (f *manifestFile) listFolder(dir string) (paths []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	var skipped []string
	fix := "name the files, or the subfolders that have them"
	for _, entry := range entries {
		name := entry.Name()
		path := filepath.Join(dir, name)
		switch {
		case name == "Chart.yaml":
			return nil, fmt.Errorf("%s is a Helm chart: %s", dir, renderFirst("helm template", dir))
		case kustomizationName.MatchString(name):
			fix = renderFirst("kustomize build", dir)
			f.warn("%s is not applied. To include its generators and patches, %s.", path, fix)
		case strings.HasPrefix(name, "."):
		case entry.IsDir():
			skipped = append(skipped, path+"/")
		case !manifestName.MatchString(name):
		case hasNoObjects(path):
			skipped = append(skipped, path)
		default:
			paths = append(paths, path)
		}
	}

	if len(paths) == 0 {
		return nil, fmt.Errorf("the folder %s has no YAML or JSON file with a Kubernetes object: %s", dir, fix)
	}
	if len(skipped) > 0 {
		f.note("Skipped subfolders, and files without a Kubernetes object: %s", strings.Join(skipped, ", "))
	}
	return paths, nil
}

func renderFirst(command, dir string) string {
	return fmt.Sprintf("render it first, as in '%s %s | offset-sidecar manifest -'", command, phrase.ShellQuote(dir))
}

// hasNoObjects reports whether a file is valid YAML in which nothing has a kind.
func hasNoObjects(path string) bool {
	content, err := input.Manifests.ReadFile(path)
	if err != nil {
		return false
	}
	documents, err := decodeAll(input.Decode(content))
	return err == nil && !slices.ContainsFunc(documents, func(d *yaml.Node) bool { return text(d, "kind") != "" })
}

// decodeAll returns the documents in content that are not empty.
func decodeAll(content string) (documents []*yaml.Node, err error) {
	decoder := yaml.NewDecoder(strings.NewReader(strings.ReplaceAll(content, "\r\n", "\n")))
	for {
		document := new(yaml.Node)
		err := decoder.Decode(document)
		switch {
		case errors.Is(err, io.EOF):
			return documents, nil
		case err != nil:
			return nil, errors.New(strings.Join(strings.Fields(err.Error()), " "))
		case root(document).Tag != "!!null":
			documents = append(documents, document)
		}
	}
}

// helmTemplate matches unrendered Helm template actions.
var helmTemplate = regexp.MustCompile(
	`\{\{[^}]*(\.(Values|Release|Chart|Capabilities|Template|Files)\b|\b(include|template|tpl) )`)

// parse adds the objects of one file.
func (f *manifestFile) parse(name string, raw []byte) error {
	content := input.Decode(raw)
	if helmTemplate.MatchString(content) {
		return fmt.Errorf("%s is a Helm template: %s", name, renderFirst("helm template", "CHART"))
	}
	if err := input.CheckText(content); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if !strings.HasSuffix(content, "\n") {
		content += lineEnding(content)
	}

	documents, err := decodeAll(content)
	if err := settings.CheckPasted(content, documents, err); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	switch {
	case err != nil && strings.Contains(content, "{{"):
		return fmt.Errorf("%s is not valid YAML; if it is a template, render it first (%w)", name, err)
	case err != nil:
		return fmt.Errorf("%s is neither YAML nor JSON: %w", name, err)
	}

	var aliases aliasExpander
	for _, document := range documents {
		if root(document).Kind != yaml.MappingNode {
			return fmt.Errorf("%s: line %d is not a Kubernetes object", name, root(document).Line)
		}
		if err := aliases.expand(document); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if err := checkKeys(root(document), true); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}

	earlier := len(f.documents)
	for i, from := range findOrigins(name, content, documents) {
		f.addDocument(documents[i], from)
	}
	if len(f.documents) == earlier {
		return fmt.Errorf("%s is empty: expected a workload, "+
			"such as the output of 'kubectl get deployment NAME -o yaml'", name)
	}
	return f.checkDuplicates(earlier)
}

// addDocument adds a document's object, or the items of a List. JSON and Lists are printed as separate YAML documents,
// so their text is not kept.
func (f *manifestFile) addDocument(document *yaml.Node, from *origin) {
	if root(document).Style&yaml.FlowStyle != 0 {
		settings.UseBlockStyle(root(document))
		from.lines = nil
	}
	objects := []*yaml.Node{document}
	if strings.HasSuffix(text(document, "kind"), "List") && nodeAt(document, "items") != nil {
		objects = items(document, "items")
		from.lines = nil
	}

	for _, object := range objects {
		f.append(object, from)
	}
}

func (f *manifestFile) append(object *yaml.Node, from *origin) {
	f.documents = append(f.documents, object)
	f.index.add(object)
	f.origins[object] = from
}

// checkKeys returns an error for a repeated key, which hides the earlier value. Below the top level, it accepts a
// repeat with the same value, which many charts have among their labels.
func checkKeys(node *yaml.Node, isTop bool) error {
	seen := map[string]int{}
	for i := 0; node.Kind == yaml.MappingNode && i < len(node.Content); i += 2 {
		key := node.Content[i]
		first, isRepeat := seen[key.Value]
		seen[key.Value] = i
		if !isRepeat {
			continue
		}

		problem := fmt.Sprintf("line %d repeats the key %q of line %d", key.Line, key.Value, node.Content[first].Line)
		if isTop {
			return fmt.Errorf("%s: a line with --- is probably missing between two objects, as after 'cat a b'. "+
				"Add it, or pass each file as an argument", problem)
		}
		if !equal(node.Content[first+1], node.Content[i+1]) {
			return fmt.Errorf("%s with another value: merge the two, or remove one", problem)
		}
	}

	for _, child := range node.Content {
		if err := checkKeys(child, false); err != nil {
			return err
		}
	}
	return nil
}

// checkDuplicates returns an error if a file, whose documents start at the index first, contradicts an earlier one.
func (f *manifestFile) checkDuplicates(first int) error {
	for _, object := range f.documents[first:] {
		for _, other := range f.index.sameAs(object) {
			if f.index.positions[other] < first && !equal(root(object), root(other)) {
				return fmt.Errorf("both %s and %s define the %s %s: pass only the files of one environment",
					f.origins[other].file, f.origins[object].file, text(object, "kind"), objectName(object))
			}
		}
	}
	return nil
}

func objectName(object *yaml.Node) string { return text(object, "metadata", "name") }
