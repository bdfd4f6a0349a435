package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

// documents has the Go type that each command prints as JSON. The comments on its fields are the reference.
var documents = []struct{ commands, goType string }{
	{"groups list", "coordinator/report.List"},
	{"groups describe, groups explain", "admin.quotedReport"},
	{"groups history", "cmd/offset-sidecar/ctl/groups.sourcedHistory"},
	{"groups history --events", "cmd/offset-sidecar/ctl/groups.eventList"},
	{"groups peek", "cmd/offset-sidecar/ctl/groups.peekResult"},
	{
		"groups undo, groups seek, groups advance, groups clone, groups delete, groups import",
		"cmd/offset-sidecar/ctl/groups.resetResult",
	},
	{"groups pause, groups resume", "cmd/offset-sidecar/ctl/groups.pauseResult"},
	{"groups throttle", "cmd/offset-sidecar/ctl/groups.throttleResult"},
	{"backfill", "cmd/offset-sidecar/backfill.result"},
	{"wait-job", "cmd/offset-sidecar/backfill/job.result"},
	{"doctor", "cmd/offset-sidecar/ctl/checks.Diagnosis"},
	{"adopt, handover GROUP", "cmd/offset-sidecar/ctl/migrate.result"},
	{"adopt --check", "cmd/offset-sidecar/ctl/checks.AdoptionStatus"},
	{"status", "sidecar/status.Sidecar"},
	{"members", "sidecar/status.Members"},
	{"recover", "cmd/offset-sidecar/ctl/local.recoverResult"},
	{"handover, shutdown, trace", "cmd/offset-sidecar/ctl/local.actionResult"},
}

// sharedKeys is the embedded type whose keys the reference lists only once.
const sharedKeys = "cmd/offset-sidecar/subcommand.Outcome"

// The checked commands add the keys of this type to their documents.
const checkKeys = "cmd/offset-sidecar/ctl/remote.Assessment"

var checked = []string{"status", "groups list", "groups explain"}

// commonKeys has the meaning of the keys whose fields need no comment, because they mean the same everywhere.
var commonKeys = map[string]string{
	"group":     "The group's id.",
	"topic":     "The topic's name.",
	"topic_id":  "The topic's id.",
	"partition": "The partition's number.",
	"metadata":  "The text that was committed with the offset.",
	"member":    "The member's id.",
	"client_id": "The client's `client.id`.",
	"host":      "The address from which it has connected.",
	"pod":       "The name of its pod.",
}

// notPrinted in a field's comment keeps its key out of the reference.
var notPrinted = regexp.MustCompile(`only in the response to a command|never in a report`)

func TestJSONReferenceIsUpToDate(t *testing.T) {
	checkGenerated(t, "docs/reference/json.md", newJSONReference(t).text())
}

func TestEveryCommandWithJSONIsInTheReference(t *testing.T) {
	var documented []string
	for _, d := range documents {
		documented = append(documented, strings.Split(d.commands, ", ")...)
	}

	for _, c := range leafCommands("", topCommand().Commands) {
		hasFlag := func(name string) bool {
			return slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
		}
		if hasFlag("execute") && !hasFlag("o") {
			t.Errorf("%s has --execute, but not -o json", c.path)
		}
		if hasFlag("o") != slices.Contains(documented, c.path) {
			t.Errorf("%s must be in the table of documents if and only if it has -o", c.path)
		}
	}
}

// The table of documents could name the wrong type for a command whose JSON comes from a sidecar.
func TestPrintedKeysAreInTheReference(t *testing.T) {
	page := newJSONReference(t).text()
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		cmdtest.FillTopic(t, broker, "t")
		_, s := run(t, t.TempDir(), []string{broker})
		cmdtest.Commit(t, s.Addr(), "t", 4, "g")

		for heading, command := range map[string]string{
			"status": "status", "members": "members", "groups list": "groups list",
			"groups describe, groups explain": "groups describe g", "groups history": "groups history g",
			"groups history --events": "groups history g --events", "groups peek": "groups peek g",
		} {
			_, section, _ := strings.Cut(page, "\n### "+heading+"\n")
			section, _, _ = strings.Cut(section, "\n### ")
			i := start(t, nil, strings.Fields(command+" -o json --admin "+s.Status().Admin)...)
			for key := range documentOf[map[string]any](t, i, exit.OK) {
				if key != "health" && key != "troubles" && !strings.Contains(section, "\n| `"+key+"` |") {
					t.Errorf("%s prints the key %q, which its section lacks", command, key)
				}
			}
		}
	})
}

// goType is a type's declaration in the source.
type goType struct {
	dir, name string
	file      *ast.File
	expr      ast.Expr
	// values has a row for each of its string constants.
	values []string
	// isText is set if the type encodes itself.
	isText bool
}

// jsonReference writes the reference from the source, without the time that type checking would take.
type jsonReference struct {
	t        *testing.T
	files    *token.FileSet
	packages map[string]map[string]*goType // by directory, and then by name
	titles   map[*goType]string
	// objects has the types that the text has linked to, in that order.
	objects []*goType
}

func newJSONReference(t *testing.T) *jsonReference {
	return &jsonReference{
		t: t, files: token.NewFileSet(), packages: map[string]map[string]*goType{}, titles: map[*goType]string{},
	}
}

func (r *jsonReference) text() string {
	var page strings.Builder
	page.WriteString("\n## Commands\n")
	for _, d := range documents {
		root := r.named(d.goType)
		fmt.Fprintf(&page, "\n### %s\n\n", d.commands)
		for command := range strings.SplitSeq(d.commands, ", ") {
			if slices.Contains(checked, command) {
				fmt.Fprintf(&page, "`%s` also has the keys of an %s.\n\n", command, r.link(r.named(checkKeys)))
			}
		}
		page.WriteString(r.describe(root))
	}

	page.WriteString("\n## Objects and values\n")
	for i := 0; i < len(r.objects); i++ {
		fmt.Fprintf(&page, "\n### %s\n\n%s", r.titles[r.objects[i]], r.describe(r.objects[i]))
	}
	return page.String()
}

func (r *jsonReference) named(qualified string) *goType {
	dir, name, _ := strings.Cut(qualified, ".")
	found := r.typesIn(dir)[name]
	if found == nil {
		r.t.Fatalf("there is no type %s", qualified)
	}
	return found
}

func (r *jsonReference) typesIn(dir string) map[string]*goType {
	if known := r.packages[dir]; known != nil {
		return known
	}

	declared := map[string]*goType{}
	var encoders []string
	values := map[string][]string{}
	names, _ := filepath.Glob(filepath.Join("../..", dir, "*.go"))
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(r.files, name, nil, parser.ParseComments)
		if err != nil {
			r.t.Fatal(err)
		}
		ast.Inspect(file, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.TypeSpec:
				declared[node.Name.Name] = &goType{dir: dir, name: node.Name.Name, file: file, expr: node.Type}
			case *ast.ValueSpec:
				if len(node.Values) == 1 {
					if literal, ok := node.Values[0].(*ast.BasicLit); ok && literal.Kind == token.STRING && literal.Value != `""` {
						meaning := meaningOf(node.Doc.Text()+node.Comment.Text(), node.Names[0].Name, nil)
						row := tableRow(strings.ReplaceAll(literal.Value, `"`, "`"), meaning)
						values[fmt.Sprint(node.Type)] = append(values[fmt.Sprint(node.Type)], row)
					}
				}
			case *ast.FuncDecl:
				if node.Name.Name == "MarshalText" || node.Name.Name == "MarshalJSON" {
					encoders = append(encoders, fmt.Sprint(withoutStar(node.Recv.List[0].Type)))
				}
				return false
			}
			return true
		})
	}
	for name, t := range declared {
		t.isText = slices.Contains(encoders, name)
		t.values = values[name]
	}
	r.packages[dir] = declared
	return declared
}

func withoutStar(expr ast.Expr) ast.Expr {
	if star, ok := expr.(*ast.StarExpr); ok {
		return star.X
	}
	return expr
}

// resolve returns the type of this module that an expression in a declaration names, or nil.
func (r *jsonReference) resolve(in *goType, expr ast.Expr) *goType {
	switch expr := withoutStar(expr).(type) {
	case *ast.Ident:
		return r.typesIn(in.dir)[expr.Name]
	case *ast.SelectorExpr:
		for _, spec := range in.file.Imports {
			dir, isOurs := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), "github.com/offset-sidecar/offset-sidecar/")
			if isOurs && path.Base(dir) == fmt.Sprint(expr.X) {
				return r.typesIn(dir)[expr.Sel.Name]
			}
		}
	}
	return nil
}

// jsonKey is a row of the reference.
type jsonKey struct{ name, kind, meaning string }

// describe returns the text under a type's heading.
func (r *jsonReference) describe(t *goType) string {
	if len(t.values) > 0 {
		return "| Value | Meaning |\n|---|---|\n" + strings.Join(t.values, "\n") + "\n"
	}
	if _, isStruct := t.expr.(*ast.StructType); !isStruct {
		return "A " + r.kindOf(t, t.expr) + ".\n"
	}

	var text strings.Builder
	keys, isOutcome := r.keysOf(t, nil)
	if isOutcome {
		fmt.Fprintf(&text, "It has the keys of an %s, and these:\n\n", r.link(r.named(sharedKeys)))
	}
	text.WriteString("| Key | Type | Meaning |\n|---|---|---|\n")
	for _, key := range keys {
		text.WriteString(tableRow("`"+key.name+"`", key.kind, key.meaning) + "\n")
	}
	return text.String()
}

// keysOf returns the keys of a struct, and whether it also has the sharedKeys. A key without a comment fails the test.
// hidden has the keys of the structs that embed it.
func (r *jsonReference) keysOf(t *goType, hidden []string) (keys []jsonKey, isOutcome bool) {
	fields := t.expr.(*ast.StructType).Fields.List
	keyOf := map[string]string{}
	for _, field := range fields {
		for _, name := range field.Names {
			if key, _ := jsonTag(field); name.IsExported() && key != "-" {
				keyOf[name.Name] = cmp.Or(key, name.Name)
			}
		}
	}

	for _, field := range fields {
		key, isOptional := jsonTag(field)
		embedded := r.resolve(t, field.Type)
		switch {
		case len(field.Names) > 0:
		case key == "-":
			continue
		case embedded == r.named(sharedKeys):
			isOutcome = true
		case key == "":
			inner, _ := r.keysOf(embedded, slices.AppendSeq(slices.Clone(hidden), maps.Values(keyOf)))
			keys = append(keys, inner...)
		default:
			r.t.Errorf("%v: give the embedded field a name", r.files.Position(field.Pos()))
		}

		for _, name := range field.Names {
			comment := strings.Join(strings.Fields(field.Doc.Text()+field.Comment.Text()), " ")
			if keyOf[name.Name] == "" || slices.Contains(hidden, keyOf[name.Name]) || notPrinted.MatchString(comment) {
				continue
			}
			meaning := cmp.Or(meaningOf(comment, name.Name, keyOf), commonKeys[keyOf[name.Name]])
			if meaning == "" {
				r.t.Errorf("%v: the JSON key %q has no explanation; add a comment to the field, and run: %s",
					r.files.Position(field.Pos()), keyOf[name.Name], updateCommand)
			}
			kind := r.kindOf(t, field.Type)
			if _, isPointer := field.Type.(*ast.StarExpr); isOptional {
				kind += ", optional"
			} else if isPointer {
				kind += " or null"
			}
			keys = append(keys, jsonKey{keyOf[name.Name], kind, meaning})
		}
	}
	return keys, isOutcome
}

func jsonTag(field *ast.Field) (key string, isOptional bool) {
	if field.Tag == nil {
		return "", false
	}
	key, options, _ := strings.Cut(reflect.StructTag(strings.Trim(field.Tag.Value, "`")).Get("json"), ",")
	return key, strings.Contains(options, "omit")
}

var (
	capitalized = regexp.MustCompile(`[\w.]*[A-Z]\w*`)
	placeholder = regexp.MustCompile(`<[A-Z]+>`)
	valueList   = regexp.MustCompile(`^\w+(,| or )`)
	// goCode matches a name such as quirks.RejoinWait, [Jumps], readerID or a Description, and a file name.
	goCode    = regexp.MustCompile(`\b[a-z_]+\.(go|[A-Z]\w+)\b|\[[A-Z]|\b[a-z]+[A-Z]\w*|a Description`)
	wordStart = regexp.MustCompile(`([a-z])([A-Z])`)
)

// meaningOf turns a field's comment into sentences, in which keys replace the names of the struct's fields. It leaves
// out the sentences that name other code, which are for developers.
func meaningOf(comment, name string, keyOf map[string]string) string {
	text := strings.Join(strings.Fields(comment), " ")
	text = regexp.MustCompile(`^`+name+` (is|are|has|lists|reports|means that) `).ReplaceAllString(text, "")
	text = capitalized.ReplaceAllStringFunc(text, func(word string) string {
		isPlainWord := word == name && !wordStart.MatchString(word)
		if key := keyOf[word]; key != "" && !isPlainWord {
			return "`" + key + "`"
		}
		return word
	})
	text = strings.TrimSpace(strings.Join(slices.DeleteFunc(strings.SplitAfter(text, ". "), goCode.MatchString), ""))
	if text == "" {
		return ""
	}
	text = placeholder.ReplaceAllString(text, "`$0`")
	if !valueList.MatchString(text) {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return strings.TrimSuffix(text, ".") + "."
}

// kindOf returns the JSON type of an expression in a declaration.
func (r *jsonReference) kindOf(in *goType, expr ast.Expr) string {
	if t := r.resolve(in, expr); t != nil {
		if _, isStruct := t.expr.(*ast.StructType); t.isText {
			return "string"
		} else if isStruct || hasExplainedValues(t) {
			return r.link(t)
		}
		return r.kindOf(t, t.expr)
	}

	switch expr := withoutStar(expr).(type) {
	case *ast.ArrayType:
		if fmt.Sprint(expr.Elt) == "byte" && expr.Len == nil {
			return "base64"
		}
		return "list of " + r.kindOf(in, expr.Elt)
	case *ast.MapType:
		return "map of " + r.kindOf(in, expr.Value)
	}

	name := types.ExprString(withoutStar(expr))
	if regexp.MustCompile(`^(u?int|float)\d*$`).MatchString(name) {
		return "number"
	}
	kind := map[string]string{"string": "string", "bool": "boolean", "time.Time": "time", "time.Duration": "nanoseconds"}[name]
	if kind == "" {
		r.t.Errorf("%v: the reference cannot describe the type %s", r.files.Position(expr.Pos()), name)
	}
	return kind
}

// hasExplainedValues reports whether a type has constants, and each has a comment.
func hasExplainedValues(t *goType) bool {
	return len(t.values) > 0 && !slices.ContainsFunc(t.values, func(row string) bool { return strings.HasSuffix(row, "|  |") })
}

// link returns a link to a type's section, and sees to it that there is one.
func (r *jsonReference) link(t *goType) string {
	if r.titles[t] == "" {
		title := strings.ToLower(wordStart.ReplaceAllString(t.name, "$1 $2"))
		if slices.Contains(slices.Collect(maps.Values(r.titles)), title) {
			title = path.Base(t.dir) + " " + title
		}
		r.titles[t] = title
		r.objects = append(r.objects, t)
	}
	return fmt.Sprintf("[%s](#%s)", r.titles[t], strings.ReplaceAll(r.titles[t], " ", "-"))
}
