package ownership

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"
)

// stateTypes have fields that must change together. Other files use their methods.
var stateTypes = []string{
	"claim", "claimBudget", "demand", "load", "memberWatch", "migration", "obstacle", "pacing", "pauseCopy", "pending",
	"pendingChecks", "period", "pool", "postponement", "protection", "retry", "scan", "slot", "syncState",
	"transactionState", "usage",
}

func TestStateIsAssignedOnlyInTheFileOfItsType(t *testing.T) {
	positions := token.NewFileSet()
	files := parseSources(t, positions)

	// The package's own fields resolve without its imports, so the errors about those are ignored.
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
	config := types.Config{Error: func(error) {}}
	pkg, _ := config.Check("ownership", positions, files, info)

	isState := map[types.Object]bool{}
	for _, name := range stateTypes {
		for field := range pkg.Scope().Lookup(name).Type().Underlying().(*types.Struct).Fields() {
			isState[field] = true
		}
	}

	assignments := 0
	for _, file := range files {
		for _, name := range assignedFields(file) {
			field := info.Uses[name]
			if !isState[field] {
				continue
			}

			assignments++
			if declaredIn := positions.File(field.Pos()); declaredIn != positions.File(name.Pos()) {
				t.Errorf("%v assigns %s; use a method in %s", positions.Position(name.Pos()), name, declaredIn.Name())
			}
		}
	}
	if assignments == 0 {
		t.Error("found no assignments to check")
	}
}

func parseSources(t *testing.T, positions *token.FileSet) (files []*ast.File) {
	names, _ := filepath.Glob("*.go")
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}

		file, err := parser.ParseFile(positions, name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	return files
}

// assignedFields returns the f of each x.f or x.f[i] that a file assigns, increments or decrements.
func assignedFields(file *ast.File) (names []*ast.Ident) {
	var targets []ast.Expr
	for node := range ast.Preorder(file) {
		switch statement := node.(type) {
		case *ast.AssignStmt:
			targets = append(targets, statement.Lhs...)
		case *ast.IncDecStmt:
			targets = append(targets, statement.X)
		}
	}

	for _, target := range targets {
		if element, ok := target.(*ast.IndexExpr); ok {
			target = element.X
		}
		if selector, ok := target.(*ast.SelectorExpr); ok {
			names = append(names, selector.Sel)
		}
	}
	return names
}
