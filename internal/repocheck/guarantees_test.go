//go:build !race

package repocheck

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"io"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestEachGuaranteeHasATestThatCIRuns(t *testing.T) {
	script, err := os.ReadFile(".ci/run")
	if err != nil {
		t.Fatal(err)
	}
	files := textFiles(t)
	files[".ci/run"] = string(script)

	if err := checkGuarantees(files, guaranteeTests); err != nil {
		t.Error(err)
	}
}

// A setting that makes a test faster or simpler can hide a fault that users would meet.
func TestGuaranteesAreTestedWithDefaultSettings(t *testing.T) {
	files := textFiles(t)
	for _, name := range slices.Concat(slices.Collect(maps.Values(guaranteeTests))...) {
		for file, text := range files {
			_, rest, _ := strings.Cut(text, "\nfunc "+name+"(")
			body, _, _ := strings.Cut(rest, "\n}\n")
			if strings.Contains(body, "rig.") && !strings.Contains(body, "rig.UseDefaults(") {
				t.Errorf("%s: %s tests a guarantee, so it must call rig.UseDefaults", file, name)
			}
		}
	}
}

func TestGuaranteeCheckComparesTheTableWithTheList(t *testing.T) {
	err := checkGuarantees(map[string]string{
		".ci/run":            "go test ./...\n",
		"docs/guarantees.md": guaranteesHeader + "\n|---|---|\n| It is new. | None |\n",
		"p/a_test.go":        "package p\nfunc TestIt(t *testing.T) {}",
	}, map[string][]string{"It is old.": {"TestIt"}})

	for _, want := range []string{`"It is new." has no test`, `lacks the guarantee "It is old."`} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got the error %v, want %q", err, want)
		}
	}
}

func TestGuaranteeCheckRejectsTestsThatCIMayNotRun(t *testing.T) {
	const plain = "package p\nfunc TestIt(t *testing.T) {}"
	const e2e = "//go:build e2e\n\n" + plain
	withBody := func(body string) string { return strings.Replace(plain, "{}", "{ "+body+" }", 1) }

	for name, c := range map[string]struct{ tests, file, source, want string }{
		"a unit test":             {"TestIt", "p/a_test.go", plain, ""},
		"a core test":             {"TestIt", "e2e/core/a_test.go", e2e, ""},
		"one of two":              {"TestSlow TestIt", "p/a_test.go", plain, ""},
		"no test":                 {"", "p/a_test.go", plain, "has no test"},
		"a missing test":          {"TestIt TestGone", "p/a_test.go", plain, "TestGone does not exist"},
		"a comment":               {"TestIt", "p/a_test.go", "package p\n/*\nfunc TestIt() {}\n*/", "does not exist"},
		"not in a test file":      {"TestIt", "p/a.go", plain, "does not exist"},
		"the tag full":            {"TestSlow", "p/a_test.go", plain, "has no test"},
		"another e2e package":     {"TestIt", "e2e/seek/a_test.go", e2e, "has no test"},
		"another platform":        {"TestIt", "p/a_darwin_test.go", plain, "has no test"},
		"another module":          {"TestIt", "e2e/collector/a_test.go", plain, "has no test"},
		"testdata":                {"TestIt", "p/testdata/a_test.go", plain, "has no test"},
		"a skip":                  {"TestIt", "p/a_test.go", withBody("if slow { t.SkipNow() }"), "has no test"},
		"a skip in a helper":      {"TestIt", "p/a_test.go", withBody("needsRoot(t)"), "has no test"},
		"a skip in a method":      {"TestIt", "p/a_test.go", withBody("f.needsDisk()"), "has no test"},
		"a skip in another place": {"TestIt", "p/a_test.go", withBody("rig.LongOnly(t)"), "has no test"},
	} {
		err := checkGuarantees(map[string]string{
			".ci/run":            "go test ./...\n# e2e ./e2e/seek\ne2e ./e2e/core\n",
			"docs/guarantees.md": guaranteesHeader + "\n|---|---|\n| It works. Really. | None |\n",
			"e2e/rig/rig.go":     "package rig\nfunc LongOnly(t *testing.T) { t.Skip() }",
			"p/slow_test.go":     "//go:build full\n\npackage p\nfunc TestSlow(t *testing.T) {}",
			"p/helpers_test.go":  "package p\nfunc needsRoot(t T) { rig.LongOnly(t) }\nfunc (F) needsDisk() { t.Skip() }",
			c.file:               c.source,
		}, map[string][]string{"It works.": strings.Fields(c.tests)})
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got the error %v, want %q", name, err, c.want)
		}
	}
}

const guaranteesHeader = "| Guarantee | Condition |"

// checkGuarantees returns an error for each row of the table that has no test that .ci/run always runs, and for each
// listed test or guarantee that does not exist. files has the repository's texts by their paths, and listed is like
// guaranteeTests.
func checkGuarantees(files map[string]string, listed map[string][]string) error {
	_, rest, _ := strings.Cut(files["docs/guarantees.md"], guaranteesHeader+"\n")
	table, _, _ := strings.Cut(rest, "\n\n")
	rows := strings.Split(strings.TrimSpace(table), "\n")[1:]
	if len(rows) == 0 {
		return fmt.Errorf("docs/guarantees.md has no table with the header %s", guaranteesHeader)
	}
	functions, err := parseFunctions(files)
	if err != nil {
		return err
	}

	var problems []error
	withoutRow := maps.Clone(listed)
	for _, row := range rows {
		guarantee := strings.SplitAfter(strings.TrimPrefix(row, "| "), ".")[0]
		delete(withoutRow, guarantee)

		isCovered := false
		for _, name := range listed[guarantee] {
			tests := functions.tests(name)
			if len(tests) == 0 {
				problems = append(problems, fmt.Errorf("the guarantee %q: %s does not exist", guarantee, name))
			}
			for _, test := range tests {
				if isBuiltByCI(files, test.file) && !functions.maySkip(test, map[*function]bool{}) {
					isCovered = true
				}
			}
		}
		if !isCovered {
			problems = append(problems, fmt.Errorf("the guarantee %q has no test that .ci/run runs: "+
				"add one to guaranteeTests that has no build tag or is in e2e/core, and never skips", guarantee))
		}
	}
	for guarantee := range withoutRow {
		problems = append(problems, fmt.Errorf("docs/guarantees.md lacks the guarantee %q of guaranteeTests", guarantee))
	}
	return errors.Join(problems...)
}

// ciCommands are the lines of .ci/run that run every test of their packages. A line with flags is not among them,
// because those may select tests.
var ciCommands = []struct {
	line *regexp.Regexp // captures the package patterns
	tags []string
}{
	{regexp.MustCompile(`(?m)^go test((?: \./\S+)+)$`), nil},
	{regexp.MustCompile(`(?m)^e2e((?: \./\S+)+)$`), []string{"e2e"}},
}

// hiddenFromPatterns matches the directories that "./..." leaves out.
var hiddenFromPatterns = regexp.MustCompile(`(^|/)(testdata/|_)`)

// isBuiltByCI reports whether a test file is part of a package that .ci/run tests.
func isBuiltByCI(files map[string]string, file string) bool {
	if hiddenFromPatterns.MatchString(file) || isInNestedModule(file) {
		return false
	}

	dir, base := path.Split(file)
	open := func(string) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(files[file])), nil }
	for _, command := range ciCommands {
		linux := build.Context{GOOS: "linux", GOARCH: "amd64", Compiler: "gc", BuildTags: command.tags, OpenFile: open}
		if isIncluded, _ := linux.MatchFile(dir, base); !isIncluded {
			continue
		}
		for _, line := range command.line.FindAllStringSubmatch(files[".ci/run"], -1) {
			if matches(line[1], "./"+path.Clean(dir)) {
				return true
			}
		}
	}
	return false
}

func isInNestedModule(file string) bool {
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		if _, err := os.Stat(dir + "/go.mod"); err == nil {
			return true
		}
	}
	return false
}

// function is the declaration of a function or a method.
type function struct {
	*ast.FuncDecl
	file string
}

// functionIndex has the repository's functions and methods by name.
type functionIndex map[string][]*function

func parseFunctions(files map[string]string) (functionIndex, error) {
	index := functionIndex{}
	for name, text := range files {
		if path.Ext(name) != ".go" {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, declaration := range file.Decls {
			if f, ok := declaration.(*ast.FuncDecl); ok {
				index[f.Name.Name] = append(index[f.Name.Name], &function{f, name})
			}
		}
	}
	return index, nil
}

// tests returns the tests with this name.
func (index functionIndex) tests(name string) []*function {
	isNoTest := func(f *function) bool { return f.Recv != nil || !strings.HasSuffix(f.file, "_test.go") }
	return slices.DeleteFunc(slices.Clone(index[name]), isNoTest)
}

// maySkip reports whether f, or a function that it uses, can skip a test. Without type information, it follows every
// name that is declared in f's directory, and package.Name into any directory that is named like the package.
func (index functionIndex) maySkip(f *function, visited map[*function]bool) (skips bool) {
	if visited[f] || f.Body == nil {
		return false
	}
	visited[f] = true

	follow := func(name string, isInScope func(dir string) bool) {
		for _, used := range index[name] {
			if isInScope(path.Dir(used.file)) && index.maySkip(used, visited) {
				skips = true
			}
		}
	}
	ast.Inspect(f.Body, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Ident:
			follow(n.Name, func(dir string) bool { return dir == path.Dir(f.file) })
		case *ast.SelectorExpr:
			if slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, n.Sel.Name) {
				skips = true
			}
			if pkg, ok := n.X.(*ast.Ident); ok {
				follow(n.Sel.Name, func(dir string) bool { return path.Base(dir) == pkg.Name })
			}
		}
		return !skips
	})
	return skips
}
