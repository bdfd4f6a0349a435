//go:build full && !race

package repocheck

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The notices are collected once, for Linux, and go into the archives of all platforms.
func TestNoticesCoverEveryPlatform(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "licenses")
	if out, err := exec.Command(".ci/licenses", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	for _, system := range []string{"linux", "darwin"} {
		for _, arch := range []string{"amd64", "arm64"} {
			for _, module := range linkedModules(t, system, arch) {
				if !hasLicense(filepath.Join(dir, module)) {
					t.Errorf("%s/%s links %s, whose license is missing", system, arch, module)
				}
			}
		}
	}
	for file, want := range map[string]string{
		"go/LICENSE": "The Go Authors",
		"github.com/hashicorp/memberlist/LICENSE": "Mozilla Public License",
		"github.com/aws/aws-sdk-go-v2/NOTICE.txt": "Amazon",
	} {
		if text, err := os.ReadFile(filepath.Join(dir, file)); !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q (error: %v)", file, want, err)
		}
	}
}

// linkedModules returns the module of each package that a release links from other modules.
func linkedModules(t *testing.T, system, arch string) []string {
	t.Helper()
	list := exec.Command("go", "list", "-deps", "-tags", "grpcnotrace,urfave_cli_no_docs",
		"-f", "{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}", "./cmd/offset-sidecar")
	list.Env = append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0")
	out, err := list.Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("%s listed no module: %v", list, err)
	}
	return strings.Fields(string(out))
}

func hasLicense(dir string) (found bool) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		found = found || strings.HasPrefix(filepath.Base(path), "LICENSE")
		return nil
	})
	return found
}
