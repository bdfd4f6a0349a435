//go:build !race

package repocheck

import (
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// upwardTest needs both real coordinators and a hook that only the tests of replicate can reach.
const upwardTest = "replicate/transfer_test.go"

// layers returns the folders in the table of ARCHITECTURE.md, from the top to the bottom.
func layers(t *testing.T, files map[string]string) (folders []string) {
	t.Helper()
	_, section, _ := strings.Cut(files["ARCHITECTURE.md"], "\n## Packages\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, row := range regexp.MustCompile("(?m)^\\| \\[?`([a-z0-9]+)").FindAllStringSubmatch(section, -1) {
		folders = append(folders, row[1])
	}
	return folders
}

func topFolder(name string) string {
	folder, _, _ := strings.Cut(name, "/")
	return folder
}

func TestTopLevelFoldersImportOnlyThoseBelowThem(t *testing.T) {
	files := textFiles(t)
	order := layers(t, files)
	unused := slices.Clone(order)
	set := token.NewFileSet()
	for name, text := range files {
		if path.Ext(name) != ".go" || name == upwardTest {
			continue
		}
		folder := topFolder(name)
		level := slices.Index(order, folder)
		if level < 0 {
			t.Errorf("%s is in no folder that ARCHITECTURE.md lists", name)
			continue
		}
		unused = slices.DeleteFunc(unused, func(listed string) bool { return listed == folder })

		file, err := parser.ParseFile(set, name, text, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, spec := range file.Imports {
			imported, isOurs := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
			if isOurs && slices.Contains(order[:level], topFolder(imported)) {
				t.Errorf("%s: imports %s, which ARCHITECTURE.md lists above %s", set.Position(spec.Pos()), imported, folder)
			}
		}
	}
	if len(unused) > 0 {
		t.Errorf("ARCHITECTURE.md lists folders without Go code: %v", unused)
	}
}
