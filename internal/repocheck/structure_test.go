//go:build !race

package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestMain(m *testing.M) {
	if err := os.Chdir("../.."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}

const module = "github.com/offset-sidecar/offset-sidecar"

// stateMachines get the time, ids and topics as input, so that scripts and simulations can replay them.
const stateMachines = "./coordinator/group ./coordinator/ownership ./proxy/acl ./backfill/part"

const testHelpers = "./internal/bigkafka ./internal/cmdtest ./internal/loopback ./internal/memnet ./internal/syncbuf " +
	"./internal/testseed ./internal/tier ./internal/tlstest ./internal/wait ./cmd/offset-sidecar/sidecartest " +
	"./cmd/offset-sidecar/scaletest ./coordinator/coordinatortest ./replicate/peer/peertest"

// prohibitions lists direct imports that would break the architecture, beyond the order of the top-level folders
// (layers_test.go). The patterns are those of the go command. except exempts some of the packages, and allowed some of
// the imports.
var prohibitions = []struct{ rule, packages, except, imports, allowed string }{
	{
		rule:     "test helpers are not part of the program",
		packages: "./...",
		except:   testHelpers,
		imports:  testHelpers + " testing/...",
	},
	{
		rule:     "only 'dev' has an embedded broker",
		packages: "./...",
		except:   "./cmd/offset-sidecar ./cmd/offset-sidecar/demo ./internal/devkafka " + testHelpers,
		imports:  "./internal/devkafka github.com/twmb/franz-go/pkg/kfake",
	},
	{
		rule:     "state machines have no I/O, locks or randomness",
		packages: stateMachines,
		imports:  "net/... os/... log sync/... math/rand/... crypto/rand ./replicate/... ./upstream/... ./tracing",
	},
	{
		rule:     "the rules for a group's status make no requests",
		packages: "./coordinator/lag/diagnosis",
		imports:  "context os/... sync/... math/rand/... github.com/twmb/... ./coordinator/... ./tracing",
	},
	{
		rule:     "the rules for an undo and a range make no requests",
		packages: "./cmd/offset-sidecar/ctl/timeline",
		imports:  "context net/... ./cmd/... github.com/twmb/franz-go/pkg/kgo",
	},
	{
		rule:     "the coordinator and the parsers open no sockets",
		packages: "./coordinator/... ./wire",
		imports:  "net net/http ./proxy/... ./upstream/... github.com/twmb/franz-go/pkg/kgo",
	},
	{
		rule:     "the proxy and the offsets topic do not know how groups are owned or reported",
		packages: "./proxy/... ./coordinator/topic",
		imports:  "./coordinator/ownership/... ./coordinator/report",
	},
	{
		rule:     "the proxy reaches the log only through the coordinator",
		packages: "./proxy/...",
		imports:  "./replicate/...",
	},
	{
		rule:     "replication knows nothing of Kafka",
		packages: "./replicate/...",
		imports:  "github.com/twmb/... ./coordinator/... ./proxy/... ./upstream/... ./wire",
	},
	{
		rule:     "only replicate uses raft and serf",
		packages: "./...",
		except:   "./replicate/...",
		imports:  "github.com/hashicorp/raft github.com/hashicorp/serf/...",
	},
	{
		rule:     "only the store uses badger",
		packages: "./...",
		except:   "./replicate/store/...",
		imports:  "github.com/dgraph-io/...",
	},
	{
		rule:     "tracing defines every span and metric",
		packages: "./...",
		except:   "./tracing",
		imports:  "go.opentelemetry.io/... github.com/prometheus/...",
	},
	{
		rule:     "only the program knows the command line",
		packages: "./...",
		except:   "./cmd/...",
		imports:  "./cmd/... github.com/urfave/...",
	},
	{
		rule:     "commands reach a sidecar as any client does",
		packages: "./cmd/offset-sidecar/...",
		except:   "./cmd/offset-sidecar ./cmd/offset-sidecar/sidecartest",
		imports:  "./sidecar/daemon",
	},
	{
		rule:     "only the table of subcommands knows them all",
		packages: "./cmd/offset-sidecar/...",
		except:   "./cmd/offset-sidecar",
		imports:  "./cmd/offset-sidecar/ctl/groups ./cmd/offset-sidecar/ctl/local ./cmd/offset-sidecar/manifest",
	},
	{
		rule:     "the operator's commands do not depend on 'backfill', which builds on them",
		packages: "./cmd/offset-sidecar/ctl/...",
		imports:  "./cmd/offset-sidecar/backfill/...",
	},
	{
		rule:     "what decides a change of offsets, an undo or a range does not know the command line",
		packages: "./cmd/offset-sidecar/ctl/offsets ./cmd/offset-sidecar/ctl/timeline",
		imports:  "./cmd/offset-sidecar/subcommand github.com/urfave/... flag os",
	},
	{
		rule:     "only the client of the sidecar's commands knows how they travel",
		packages: "./cmd/offset-sidecar/...",
		except:   "./cmd/offset-sidecar/ctl/sidecars",
		imports:  "./coordinator/command",
	},
	{
		rule:     "'manifest' and the demo use no operator's client",
		packages: "./cmd/offset-sidecar/manifest ./cmd/offset-sidecar/demo",
		imports:  "net/http ./cmd/offset-sidecar/ctl/...",
	},
	{
		rule:     "the recovery and the HTTP servers do not know the proxy",
		packages: "./sidecar/recovery ./admin",
		imports:  "./proxy/...",
	},
	{
		rule:     "the coordinator's parts do not know its event loop",
		packages: "./coordinator/...",
		imports:  "./coordinator",
	},
	{
		rule:     "the upstream client knows only the coordinator's interface",
		packages: "./upstream/...",
		imports:  "./coordinator/... ./replicate/...",
		allowed:  "./coordinator/api",
	},
	{
		rule:     "gossip and the peer port know nothing of the log",
		packages: "./replicate/gossip ./replicate/peer",
		imports:  "github.com/hashicorp/raft ./replicate/...",
	},
	{
		rule:     "file formats and parsers depend only on small libraries",
		packages: "./backfill/rangefile ./cmd/offset-sidecar/ctl/offsetfile ./wire ./coordinator/api ./replicate/store/...",
		imports:  "./...",
		allowed:  "./internal/... ./replicate/store/...",
	},
}

// matches reports whether one of the space-separated patterns matches the package.
func matches(patterns, pkg string) bool {
	return slices.ContainsFunc(strings.Fields(patterns), func(pattern string) bool {
		root, tree := strings.CutSuffix(pattern, "/...")
		return pkg == root || tree && strings.HasPrefix(pkg, root+"/")
	})
}

// productFiles parses the matching packages, without tests and examples.
func productFiles(t *testing.T, set *token.FileSet, patterns string, mode parser.Mode) (files []*ast.File) {
	t.Helper()
	unused := strings.Fields(patterns)
	for name, text := range textFiles(t) {
		pkg := "./" + filepath.Dir(name)
		if filepath.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") ||
			!matches(patterns, pkg) || matches("./e2e/... ./examples/...", pkg) {
			continue
		}
		file, err := parser.ParseFile(set, name, text, mode)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
		unused = slices.DeleteFunc(unused, func(pattern string) bool { return matches(pattern, pkg) })
	}
	if len(unused) > 0 {
		t.Fatalf("no package matches %v", unused)
	}
	return files
}

func TestImportsFollowTheArchitecture(t *testing.T) {
	set := token.NewFileSet()
	for _, p := range prohibitions {
		for _, file := range productFiles(t, set, p.packages, parser.ImportsOnly) {
			for _, spec := range file.Imports {
				at := set.Position(spec.Pos())
				imported := strings.Replace(strings.Trim(spec.Path.Value, `"`), module, ".", 1)
				isExempt := matches(p.except, "./"+filepath.Dir(at.Filename)) || matches(p.allowed, imported)
				if matches(p.imports, imported) && !isExempt {
					t.Errorf("%s: imports %s, but %s", at, imported, p.rule)
				}
			}
		}
	}
}

func TestStateMachinesHaveNoClockGoroutineOrChannel(t *testing.T) {
	clock := []string{"Now", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick", "Sleep", "Since", "Until"}
	set := token.NewFileSet()
	for _, file := range productFiles(t, set, stateMachines, 0) {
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

// A subcommand that needs another's work calls the package below both. Running the command line instead would turn typed
// results and errors into text. Nothing else that these packages call is named Run and takes arguments.
func TestNoSubcommandRunsTheCommandLine(t *testing.T) {
	const runners = "./cmd/offset-sidecar/subcommand " + testHelpers
	set := token.NewFileSet()
	for _, file := range productFiles(t, set, "./cmd/offset-sidecar/...", 0) {
		name := set.Position(file.Pos()).Filename
		if name == "cmd/offset-sidecar/main.go" || matches(runners, "./"+filepath.Dir(name)) {
			continue
		}
		for n := range ast.Preorder(file) {
			call, isCall := n.(*ast.CallExpr)
			if !isCall || len(call.Args) == 0 {
				continue
			}
			if method, ok := call.Fun.(*ast.SelectorExpr); ok && matches("Run RunContext", method.Sel.Name) {
				t.Errorf("%s: runs the command line; call the package that does the work", set.Position(n.Pos()))
			}
		}
	}
}

// A metric that nothing updates would export a misleading zero.
func TestEveryMetricIsUsed(t *testing.T) {
	files, used := textFiles(t), map[string]bool{}
	reference := regexp.MustCompile(`tracing\.\w+`)
	for file, text := range files {
		if strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go") && filepath.Dir(file) != "tracing" {
			for _, name := range reference.FindAllString(text, -1) {
				used[name] = true
			}
		}
	}
	checked := 0
	for _, found := range regexp.MustCompile(`(?m)^\t([A-Z]\w+)\s.*//`).FindAllStringSubmatch(files["tracing/names.go"], -1) {
		if checked++; !used["tracing."+found[1]] {
			t.Errorf("tracing.%s is not used by any other package", found[1])
		}
	}
	if checked < 20 {
		t.Errorf("only %d names were found in names.go", checked)
	}
}
