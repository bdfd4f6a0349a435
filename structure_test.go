//go:build !race

// Package offsetsidecar_test enforces the structural rules of the module: which package may import what
// (ARCHITECTURE.md), what the pure core may not do, and which dependency versions are pinned.
package offsetsidecar_test

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/offset-sidecar/offset-sidecar"

// importRule restricts the imports of one package.
type importRule struct {
	allow []string // allowed imports outside the standard library: our packages, or module path prefixes
	deny  []string // standard library packages that must not be imported directly
	// lowLevel packages must not depend on anything in lowLevelForbidden, even transitively. The dependencies of their
	// allowed imports are not checked, except those of kmsg and kerr.
	lowLevel bool
}

const (
	kmsg  = "github.com/twmb/franz-go/pkg/kmsg"
	kerr  = "github.com/twmb/franz-go/pkg/kerr"
	kbin  = "github.com/twmb/franz-go/pkg/kbin"
	kgo   = "github.com/twmb/franz-go/pkg/kgo"
	kvers = "github.com/twmb/franz-go/pkg/kversion"
	kadm  = "github.com/twmb/franz-go/pkg/kadm"
	raft  = "github.com/hashicorp/raft"
	hclog = "github.com/hashicorp/go-hclog"
	uuid  = "github.com/google/uuid"
	sys   = "golang.org/x/sys"
	xtext = "golang.org/x/text"
	btree = "github.com/google/btree"
	cli   = "github.com/urfave/cli/v2"
	yaml  = "go.yaml.in/yaml/v3"

	quirks  = "internal/quirks"
	program = "cmd/offset-sidecar"
)

var importRules = map[string]importRule{
	"admin":       {allow: []string{"coordinator/lag", "coordinator/report", "coordinator", "coordinator/group", "coordinator/ownership", "replicate", "tracing", "internal/phrase"}},
	"proxy/acl":   {allow: []string{"coordinator/api", "coordinator/group", "coordinator/report", "coordinator/ownership/router", kmsg, kerr}, deny: []string{"net", "os", "sync", "context"}},
	"proxy":       {allow: []string{quirks, "proxy/acl", "coordinator/report", "wire", "coordinator", "coordinator/api", "coordinator/group", "coordinator/ownership/router", "coordinator/ownership/mirror", "coordinator/ownership", "coordinator/topic", "upstream", "upstream/auth", "tracing", kmsg, kerr, uuid, sys}},
	"wire":        {allow: []string{kmsg, kerr}, deny: []string{"net"}, lowLevel: true},
	"coordinator": {allow: []string{"coordinator/panics", "coordinator/lag", "coordinator/report", "coordinator/api", "coordinator/group", "coordinator/queue", "coordinator/ownership/mirror", "coordinator/ownership", "coordinator/ownership/router", "replicate", "internal/phrase", "tracing", kmsg, kerr, uuid}, deny: []string{"net"}},
	"coordinator/coordinatortest": {allow: []string{"coordinator/api", "coordinator/group", "coordinator/queue", "coordinator/ownership/mirror", "coordinator/ownership",
		"coordinator/report", "internal/syncbuf", "replicate", "tracing", kmsg, kerr, uuid}}, // for tests only, so no rule allows importing it
	"coordinator/api": {allow: []string{quirks, kmsg, kerr}, deny: []string{"net", "sync", "time"}, lowLevel: true},
	"coordinator/group": {allow: []string{quirks, "coordinator/api", kmsg, kerr, kbin, btree, "github.com/klauspost/compress/s2"}, lowLevel: true,
		deny: []string{"net", "os", "log", "log/slog", "sync", "sync/atomic", "math/rand", "math/rand/v2", "crypto/rand", "context"}},
	// It uses log/slog only for levels, and context only for its errors.
	"coordinator/ownership": {allow: []string{quirks, "coordinator/api", "coordinator/group", "internal/phrase", kmsg, kerr, kbin, btree}, lowLevel: true,
		deny: []string{"net", "os", "log", "sync", "sync/atomic", "math/rand", "math/rand/v2", "crypto/rand"}},
	"coordinator/panics": {},
	"coordinator/queue":  {allow: []string{"coordinator/panics", "coordinator/group", "coordinator/ownership", "tracing", kmsg}, deny: []string{"net", "sync"}},
	"coordinator/ownership/router": {allow: []string{quirks, "coordinator/panics", "coordinator/api", "coordinator/group", "coordinator/queue", "coordinator/ownership/mirror", "coordinator/ownership", "replicate", "internal/phrase", "tracing", kmsg, kerr, uuid},
		deny: []string{"net", "sync"}},
	"coordinator/liveness": {allow: []string{"coordinator/group", "coordinator/lag", "coordinator/ownership", "coordinator/report", "internal/phrase"}, deny: []string{"net"}},
	"coordinator/lag":      {allow: []string{quirks, "coordinator/panics", "coordinator/group", "replicate", "tracing", kmsg, kerr}, deny: []string{"net"}},
	"coordinator/report": {allow: []string{quirks, "coordinator/panics", "coordinator/api", "coordinator/group", "coordinator/lag", "coordinator/ownership/mirror", "coordinator/ownership", "internal/phrase", "tracing", kmsg, kerr},
		deny: []string{"net"}},
	"coordinator/topic": {allow: []string{"coordinator/panics", "coordinator/api", "coordinator/group", "coordinator/ownership/router", "replicate", "tracing", kmsg, kerr}, deny: []string{"net"}},
	"coordinator/ownership/mirror": {allow: []string{quirks, "coordinator/panics", "coordinator/api", "coordinator/group", "coordinator/ownership", "replicate", "internal/phrase", "tracing", kmsg, kerr},
		deny: []string{"net"}},
	"replicate":                {allow: []string{"replicate/gossip", "replicate/peer", "replicate/store", "replicate/store/decode", "tracing", raft, "github.com/klauspost/compress", hclog, uuid}},
	"replicate/gossip":         {allow: []string{"github.com/hashicorp/serf", "github.com/hashicorp/memberlist"}},
	"replicate/peer":           {allow: []string{"internal/certfile", "tracing", uuid, sys}},
	"replicate/peer/peertest":  {}, // for tests only, so no rule allows importing it
	"replicate/store/decode":   {deny: []string{"net", "os"}, lowLevel: true},
	"replicate/store":          {allow: []string{"github.com/dgraph-io/badger/v4", "replicate/store/badgerdb", "replicate/store/decode", raft, uuid}, deny: []string{"net"}, lowLevel: true},
	"replicate/store/badgerdb": {allow: []string{"github.com/dgraph-io/badger/v4", "github.com/dgraph-io/ristretto/v2", "replicate/store/decode", sys}, deny: []string{"net"}, lowLevel: true},
	"upstream":                 {allow: []string{"wire", "coordinator/api", "upstream/auth", "tracing", kgo, kvers, kadm, kmsg, kerr, kbin}},
	"upstream/auth": {allow: []string{"wire", kgo, kmsg, kerr, "github.com/twmb/franz-go/pkg/sasl",
		"github.com/aws/aws-sdk-go-v2", "github.com/aws/smithy-go", "github.com/jcmturner/gokrb5/v8",
		"github.com/pavlo-v-chernykh/keystore-go", "software.sslmate.com/src/go-pkcs12", "github.com/youmark/pkcs8", xtext}},
	"internal/certfile": {},
	"internal/loopback": {},
	"internal/peek":     {allow: []string{"internal/phrase", kgo, kadm, kmsg, kerr}},
	quirks:              {allow: []string{kmsg, kbin}, deny: []string{"net", "os", "sync"}, lowLevel: true},
	"internal/syncbuf":  {},
	"internal/tier":     {},
	"internal/wait":     {},
	"internal/phrase":   {deny: []string{"net", "os"}, lowLevel: true},
	"tracing":           {allow: []string{"go.opentelemetry.io/otel", "github.com/prometheus", "github.com/go-logr/logr"}},

	"internal/offsetslog": {allow: []string{"coordinator/group", kgo, kmsg, kerr}},

	program:               {allow: []string{program + "/ctl", program + "/daemon", program + "/devkafka", program + "/manifest", program + "/subcommand", program + "/settings", program + "/exit", cli, kerr}},
	program + "/recovery": {allow: []string{program + "/settings", "coordinator", "coordinator/ownership", "coordinator/ownership/mirror", "replicate", "upstream"}, deny: []string{"net"}},
	program + "/daemon": {allow: []string{program + "/recovery", "internal/peek", "coordinator/liveness", "internal/certfile", "coordinator/lag", "coordinator/report", program + "/identify", program + "/status", program + "/settings", "internal/phrase", program + "/exit",
		"admin", "proxy", "coordinator", "coordinator/api", "coordinator/group", "coordinator/ownership/mirror", "coordinator/ownership", "coordinator/ownership/router", "coordinator/topic", "replicate", "upstream", "tracing", kadm, kmsg, kerr, sys}},
	program + "/ctl": {allow: []string{quirks, "internal/peek", "coordinator/lag", "coordinator/report", program + "/subcommand", program + "/identify", program + "/status", program + "/settings", "internal/phrase", program + "/exit",
		"admin", "proxy", "coordinator", "coordinator/api", "coordinator/group", "coordinator/ownership/mirror", "coordinator/ownership", "coordinator/ownership/router", "replicate", "replicate/store", "upstream", "upstream/auth", kgo, kvers, kadm, kmsg, kerr,
		"internal/offsetslog", "github.com/hashicorp/memberlist", xtext, cli, yaml}},
	program + "/manifest":   {allow: []string{program + "/subcommand", program + "/settings", program + "/exit", "replicate", cli, yaml}, deny: []string{"net/http"}},
	program + "/devkafka":   {allow: []string{"github.com/twmb/franz-go/pkg/kfake", kgo, kvers, kmsg}},
	program + "/subcommand": {allow: []string{program + "/settings", "internal/phrase", program + "/exit", "coordinator", "replicate", cli}, deny: []string{"net", "net/http"}},
	program + "/identify":   {allow: []string{"admin", "upstream", "upstream/auth", "wire", kmsg, kerr}},
	program + "/status":     {allow: []string{"internal/phrase", "coordinator", "coordinator/ownership", "replicate"}, deny: []string{"net", "net/http"}},
	program + "/settings":   {allow: []string{"internal/certfile", "coordinator/lag", "internal/phrase", "proxy", "coordinator", "coordinator/group", "coordinator/ownership/mirror", "coordinator/ownership", "replicate", "upstream/auth", "tracing", xtext, yaml}, deny: []string{"net/http"}},
	program + "/exit":       {deny: []string{"os"}, lowLevel: true},
	program + "/cmdtest":    {allow: []string{program + "/devkafka", "internal/loopback", "internal/wait", kgo, kvers, kmsg, kerr}}, // for tests only, so no rule allows importing it
}

// lowLevelForbidden lists what a low-level package must not depend on, directly or transitively.
var lowLevelForbidden = []string{"net", "net/http", "github.com/hashicorp/serf", "go.opentelemetry.io"}

type goPackage struct {
	ImportPath string
	Standard   bool
	Imports    []string
	GoFiles    []string
	Dir        string
}

// listPackages returns the module's packages and all their non-test dependencies, keyed by import path.
func listPackages(t *testing.T) map[string]goPackage {
	t.Helper()
	cmd := exec.Command("go", "list", "-deps", "-json=ImportPath,Standard,Imports,GoFiles,Dir", "./...")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]goPackage{}
	for d := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p goPackage
		if err := d.Decode(&p); err == io.EOF {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all[p.ImportPath] = p
	}
}

func under(path, prefix string) bool { return path == prefix || strings.HasPrefix(path, prefix+"/") }

// allowed reports whether the rule permits importing path, which is not in the standard library.
func (r importRule) allowed(path string) bool {
	if name, ours := strings.CutPrefix(path, module+"/"); ours {
		return slices.Contains(r.allow, name)
	}
	return slices.ContainsFunc(r.allow, func(prefix string) bool { return under(path, prefix) })
}

func TestPackagesFollowImportRules(t *testing.T) {
	all := listPackages(t)
	for path, p := range all {
		name, ours := strings.CutPrefix(path, module+"/")
		if !ours || under(name, "e2e") || under(name, "bench") || under(name, "examples") {
			continue
		}
		r, known := importRules[name]
		if !known {
			t.Errorf("%s has no import rule: add one to importRules in structure_test.go", name)
			continue
		}
		for _, imported := range p.Imports {
			if standard := all[imported].Standard || imported == "unsafe" || imported == "C"; standard {
				if slices.Contains(r.deny, imported) {
					t.Errorf("%s imports %s, which its import rule forbids", name, imported)
				}
			} else if !r.allowed(imported) {
				t.Errorf("%s imports %s, which its import rule forbids", name, imported)
			}
		}
		if r.lowLevel {
			checkLowLevel(t, all, name, r)
		}
	}
	for name := range importRules {
		if _, ok := all[module+"/"+name]; !ok {
			t.Errorf("package %s has an import rule but does not exist", name)
		}
	}
}

// checkLowLevel checks the transitive dependencies of a low-level package, stopping at the imports that its rule
// allows.
func checkLowLevel(t *testing.T, all map[string]goPackage, name string, r importRule) {
	t.Helper()
	seen := map[string]bool{}
	var walk func(path, via string)
	walk = func(path, via string) {
		if seen[path] {
			return
		}
		seen[path] = true
		for _, banned := range lowLevelForbidden {
			if under(path, banned) {
				t.Errorf("%s depends on %s, via %s", name, path, via)
			}
		}
		if strings.HasPrefix(path, module) && path != module+"/"+name && !r.allowed(path) {
			t.Errorf("%s depends on package %s, via %s", name, path, via)
		}
		if !all[path].Standard && path != module+"/"+name && !under(path, kmsg) && !under(path, kerr) && r.allowed(path) {
			return
		}
		for _, next := range all[path].Imports {
			walk(next, path)
		}
	}
	walk(module+"/"+name, "itself")
}

func TestLibrariesDoNotImportCmd(t *testing.T) {
	for path, p := range listPackages(t) {
		for _, imported := range p.Imports {
			if under(imported, module+"/cmd") && !under(path, module+"/cmd") {
				t.Errorf("%s imports %s", path, imported)
			}
		}
	}
}

func TestNoCatchAllPackages(t *testing.T) {
	for path := range listPackages(t) {
		name, ours := strings.CutPrefix(path, module+"/")
		for _, part := range strings.Split(name, "/") {
			if ours && slices.Contains([]string{"pkg", "util", "utils", "common", "helpers"}, part) {
				t.Errorf("%s is a catch-all package: name it for its one job", name)
			}
		}
	}
}

// The core is given the time, ids and topics as input. It never looks them up and has no concurrency.
func TestCoreHasNoClockGoroutineOrChannel(t *testing.T) {
	clock := []string{"Now", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick", "Sleep", "Since", "Until"}
	var files []string
	for _, dir := range []string{"coordinator/group", "coordinator/ownership"} {
		found, err := filepath.Glob(dir + "/*.go")
		if err != nil || len(found) == 0 {
			t.Fatalf("no files in %s: %v", dir, err)
		}
		files = append(files, found...)
	}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			what := ""
			switch n := n.(type) {
			case *ast.GoStmt:
				what = "a goroutine"
			case *ast.ChanType, *ast.SelectStmt, *ast.SendStmt:
				what = "a channel"
			case *ast.UnaryExpr:
				if n.Op == token.ARROW {
					what = "a channel"
				}
			case *ast.SelectorExpr:
				if x, ok := n.X.(*ast.Ident); ok && x.Name == "time" && x.Obj == nil && slices.Contains(clock, n.Sel.Name) {
					what = "time." + n.Sel.Name
				} else if ok && x.Name == "slog" && !strings.HasPrefix(n.Sel.Name, "Level") {
					what = "slog." + n.Sel.Name
				} else if ok && x.Name == "context" && x.Obj == nil && n.Sel.Name != "Canceled" {
					what = "context." + n.Sel.Name
				}
			}
			if what != "" {
				t.Errorf("%s: %s", set.Position(n.Pos()), what)
			}
			return true
		})
	}
}

// The disk and wire formats depend on these modules, so upgrading one must be deliberate.
func TestPinnedVersions(t *testing.T) {
	content, err := os.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	for _, pin := range []struct {
		path, version string
		optional      bool // only needed for clustering
	}{
		{raft, "v1.7.3", false},
		{"github.com/hashicorp/serf", "v0.10.4", true},
		{"github.com/dgraph-io/badger/v4", "v4.9.6", false},
		{kmsg, "v1.15.0", false},
		{"github.com/twmb/franz-go/pkg/kfake", "v0.0.0-20260918054303-01f206a7e32c", false},
	} {
		found := regexp.MustCompile(`(?m)^\s*(?:require\s+)?` + regexp.QuoteMeta(pin.path) + ` (\S+)`).FindSubmatch(content)
		switch {
		case found == nil && !pin.optional:
			t.Errorf("%s is not required", pin.path)
		case found != nil && string(found[1]) != pin.version:
			t.Errorf("%s is %s, not %s", pin.path, found[1], pin.version)
		}
	}
	if strings.Contains(string(content), "\nreplace ") {
		t.Error("go.mod replaces a module: 'go install' of the program would fail")
	}
}

// A skipped test must not be mistaken for one that passed. A function may skip only because E2E_LONG is not set, or for
// a missing prerequisite outside CI, so it must mention E2E_LONG or "CI".
func TestSkipsRequireLongModeOrNonCI(t *testing.T) {
	skips := regexp.MustCompile(`\b(t|tb|b|f)\.Skip(f|Now)?\(`)
	justified := regexp.MustCompile(`E2E_LONG|"CI"`)
	err := filepath.WalkDir(".", func(path string, d os.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, function := range strings.Split(string(text), "\n}\n") {
			if strings.Contains(function, ".Skip") && skips.MatchString(function) && !justified.MatchString(function) {
				t.Errorf("%s skips a test: fail instead, or skip only when E2E_LONG is not set (longOnly in e2e)", path)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// A metric that nothing updates would export a misleading zero.
func TestEveryMetricIsUsed(t *testing.T) {
	names, err := os.ReadFile("tracing/names.go")
	if err != nil {
		t.Fatal(err)
	}
	var source strings.Builder
	err = filepath.WalkDir(".", func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || under(path, "tracing") {
			return err
		}
		text, err := os.ReadFile(path)
		source.Write(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	used := map[string]bool{}
	for _, name := range regexp.MustCompile(`tracing\.\w+`).FindAllString(source.String(), -1) {
		used[name] = true
	}
	checked := 0
	for _, found := range regexp.MustCompile(`(?m)^\t([A-Z]\w+)\s.*//`).FindAllSubmatch(names, -1) {
		if checked++; !used["tracing."+string(found[1])] {
			t.Errorf("tracing.%s is not used by any other package", found[1])
		}
	}
	if checked < 20 {
		t.Errorf("only %d names were found in names.go", checked)
	}
}
