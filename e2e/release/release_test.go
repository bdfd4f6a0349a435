//go:build e2e

// Package release tests the files that a release publishes, and the workflows that publish them.
package release

import (
	"crypto/sha256"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// run runs a program in dir and returns its output.
func run(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}

// clone returns a clone of the last commit, and puts the release tools on the PATH.
func clone(t *testing.T) string {
	root := must(lab.Setup())(t).Root
	for _, part := range []string{"release", "kubernetes"} {
		t.Setenv("PATH", os.Getenv("PATH")+":"+must(lab.Install(part))(t))
	}
	dir := t.TempDir()
	run(t, root, "git", "clone", "--quiet", "--no-tags", root, dir)
	return dir
}

func TestWorkflowsPassActionlint(t *testing.T) {
	if out := run(t, clone(t), "actionlint", "-verbose"); !strings.Contains(out, "Found 0 errors in 4 files") {
		t.Error(out)
	}
}

// commitSuffix returns what 'version' prints after the number.
func commitSuffix(t *testing.T, source string) string {
	return " (commit " + run(t, source, "git", "rev-parse", "--short=12", "HEAD") + ")"
}

func TestEveryBuildReportsTheVersion(t *testing.T) {
	source := clone(t)
	t.Setenv("CGO_ENABLED", "0") // like -trimpath, this shares the build cache with the other test
	number := run(t, source, "sed", "-n", "s/^appVersion: //p", "examples/kubernetes/chart/Chart.yaml")
	commit := commitSuffix(t, source)
	for build, want := range map[string]string{
		"go build -trimpath -o bin/ ./cmd/offset-sidecar":                 number + commit,
		"go build -trimpath -buildvcs=false -o bin/ ./cmd/offset-sidecar": number,
		"make build":                           number + commit,
		"make build VERSION=v1.2.3 COMMIT=abc": "v1.2.3 (commit abc)",
	} {
		run(t, source, "sh", "-c", build)
		if got := run(t, source, "bin/offset-sidecar", "version"); got != "offset-sidecar "+want {
			t.Errorf("%s: %q, want %q", build, got, want)
		}
	}
}

// Without E2E_LONG, only this machine's archive is built.
func TestUnpackedArchiveServesAConsumerGroup(t *testing.T) {
	source, platform, archives := clone(t), runtime.GOOS+"_"+runtime.GOARCH, 4
	if os.Getenv("E2E_LONG") == "" {
		file := filepath.Join(source, ".goreleaser.yaml")
		config := regexp.MustCompile(`targets: .*`).ReplaceAll(must(os.ReadFile(file))(t), []byte("targets: ["+platform+"]"))
		must(0, os.WriteFile(file, config, 0o644))(t)
		run(t, source, "git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-am", "one target")
		archives = 1
	}
	run(t, source, "git", "tag", "v1.2.3")
	run(t, source, "make", "release")

	archive := filepath.Join(source, "dist", "offset-sidecar_1.2.3_"+platform+".tar.gz")
	chart := filepath.Join(source, "dist", "offset-sidecar-1.2.3.tgz")
	checksums := string(must(os.ReadFile(filepath.Join(source, "dist", "checksums.txt")))(t))
	for _, file := range []string{archive, chart} {
		line := fmt.Sprintf("%x  %s\n", sha256.Sum256(must(os.ReadFile(file))(t)), filepath.Base(file))
		if !strings.Contains(checksums, line) || strings.Count(checksums, "\n") != archives+1 {
			t.Errorf("want %d checksums, including %sgot:\n%s", archives+1, line, checksums)
		}
	}
	if got := run(t, source, "helm", "show", "chart", chart); !strings.Contains(got, "\nversion: 1.2.3") {
		t.Errorf("the chart does not have the tag's version:\n%s", got)
	}

	unpacked, commit := t.TempDir(), commitSuffix(t, source)
	run(t, unpacked, "tar", "-xzf", archive)
	must(0, os.RemoveAll(source))(t)
	binary := filepath.Join(unpacked, "offset-sidecar")
	if got := run(t, unpacked, binary, "version"); got != "offset-sidecar 1.2.3"+commit {
		t.Errorf("%q does not name the tag", got)
	}
	checkNotices(t, binary, filepath.Join(unpacked, "licenses"))

	t.Setenv("E2E_BINARY", binary)
	s := &lab.Sidecar{Subcommand: "dev", Command: func(cmd *exec.Cmd) { cmd.Dir, cmd.Env = unpacked, []string{} }}
	must(0, s.Up())(t)
	defer s.Kill()
	for _, record := range []string{"first", "second"} { // the second run resumes from the first one's commit
		must(lab.Run(nil, "bash", "-c", "echo "+record+" | kcat -P -t orders -b "+s.Addr()))(t)
		got := must(lab.Run(nil,
			"kcat", "-q", "-e", "-b", s.Addr(), "-X", "auto.offset.reset=earliest", "-G", "billing", "orders"))(t)
		if got != record {
			t.Errorf("the group read %q, want %q", got, record)
		}
	}
}

// checkNotices checks that dir has a license for each module in the binary, and lists the module's version.
func checkNotices(t *testing.T, binary, dir string) {
	t.Helper()
	index := string(must(os.ReadFile(filepath.Join(dir, "README.txt")))(t))
	for _, module := range must(buildinfo.ReadFile(binary))(t).Deps {
		if run(t, dir, "find", module.Path, "-iname", "LICENSE*") == "" {
			t.Errorf("%s has no license", module.Path)
		}
		if !strings.Contains(index, "\n"+module.Path+"@"+module.Version+"\n") {
			t.Errorf("README.txt does not list %s@%s", module.Path, module.Version)
		}
	}
	run(t, dir, "grep", "Mozilla Public License", "github.com/hashicorp/raft/LICENSE")
}

// A new zsh profile, as on macOS, has not started the completion system.
func TestCompletionLoadsInZshWithoutAProfile(t *testing.T) {
	binary := must(lab.Binary())(t)
	must(lab.Install("release"))(t)
	t.Setenv("ZDOTDIR", t.TempDir())
	got := run(t, ".", "zsh", "-f", "-c", `source <($1 completion zsh); print $_comps[offset-sidecar]`, "zsh", binary)
	if !strings.HasSuffix(got, "-F _offset_sidecar") || strings.Contains(got, "\n") {
		t.Errorf("zsh printed %q, want only the completion function", got)
	}
}
