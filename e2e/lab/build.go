package lab

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

const sidecarPackage = "./cmd/offset-sidecar"

// Binary builds the sidecar once and returns its path. If E2E_BINARY is set, it returns that instead.
func Binary() (string, error) {
	if prebuilt := os.Getenv("E2E_BINARY"); prebuilt != "" {
		return prebuilt, nil
	}
	return Build(sidecarPackage)
}

// builds maps a package or a version to the function that builds it once.
var builds sync.Map

// Build builds a main package of this module once, and returns the binary's path.
func Build(pkg string) (string, error) {
	once, _ := builds.LoadOrStore(pkg, sync.OnceValues(func() (string, error) {
		paths, err := Setup()
		if err != nil {
			return "", err
		}
		return build(paths.Root, pkg)
	}))
	return once.(func() (string, error))()
}

// versionCommits maps each earlier version to its commit in this repository.
var versionCommits = map[string]string{
	"0.1.0": "9e45027", "0.2.0": "f95a1aa", "0.3.0": "440e1a71", "0.4.0": "62f6f312", "0.5.0": "7fb89363",
	"0.6.0": "84cf0a01", "0.7.0": "31244c12", "0.8.0": "263b8cf5", "0.9.0": "5d0f8ef5",
	"0.10.0": "69501660",
}

// Releases returns the earlier versions, oldest first.
func Releases() []string {
	return slices.SortedFunc(maps.Keys(versionCommits), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
	})
}

// BuildVersion builds the sidecar of an earlier version once, and returns the binary's path.
func BuildVersion(version string) (string, error) {
	once, _ := builds.LoadOrStore(version, sync.OnceValues(func() (string, error) { return buildVersion(version) }))
	return once.(func() (string, error))()
}

func buildVersion(version string) (string, error) {
	commit, ok := versionCommits[version]
	if !ok {
		return "", fmt.Errorf("unknown version %q", version)
	}
	paths, err := Setup()
	if err != nil {
		return "", err
	}
	source, err := TempDir(commit)
	if err != nil {
		return "", err
	}
	archive := filepath.Join(source, "source.tar")
	if _, err := Run(nil, "git", "-C", paths.Root, "archive", "-o", archive, commit); err != nil {
		return "", fmt.Errorf("commit %s must be in the git history; in a shallow clone run 'git fetch --unshallow': %w",
			commit, err)
	}
	if _, err := Run(nil, "tar", "-C", source, "-xf", archive); err != nil {
		return "", err
	}
	if err := useCurrentRaft(paths.Root, source); err != nil {
		return "", err
	}
	return build(source, sidecarPackage, "-mod=mod") // go.sum lacks those versions
}

// useCurrentRaft makes the module in source require root's versions of raft and of the modules that must
// match it. Earlier releases name raft 1.8.0, which is not approved for our builds.
func useCurrentRaft(root, source string) error {
	edits, err := Run(nil, "go", "-C", root, "list", "-m", "-f", "-require={{.Path}}@{{.Version}}",
		"github.com/hashicorp/raft", "github.com/hashicorp/serf", "github.com/hashicorp/memberlist",
		"github.com/hashicorp/go-metrics", "github.com/armon/go-metrics")
	if err == nil {
		_, err = Run(nil, "go", append([]string{"-C", source, "mod", "edit"}, strings.Fields(edits)...)...)
	}
	return err
}

// build compiles a package as a release does. With -trimpath, the build cache also serves copies of the source in
// other directories.
func build(source, pkg string, flags ...string) (string, error) {
	dir, err := TempDir("bin")
	if err != nil {
		return "", err
	}
	binary := filepath.Join(dir, filepath.Base(pkg))
	args := []string{"-C", source, "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", binary}
	_, err = RunSlow([]string{"CGO_ENABLED=0"}, "go", append(append(args, flags...), pkg)...)
	return binary, err
}
