package rig

import (
	"flag"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// Long reports whether to run the slowest tests, and the long forms of the others.
var Long = os.Getenv("E2E_LONG") != ""

// Direct reports whether tests that can do without a sidecar should connect their clients to Kafka.
var Direct = os.Getenv("E2E_DIRECT") != ""

// Main runs a package's tests, and then stops the brokers that they share. Call it from TestMain.
func Main(m *testing.M) {
	flag.Parse()
	if Long { // the long forms are heavy
		if err := flag.Set("test.parallel", "1"); err != nil {
			panic(err)
		}
	}
	m.Run()
	for _, k := range shared.clusters {
		k.Stop()
	}
	lab.Cleanup()
}

// LongOnly skips the test unless E2E_LONG is set.
func LongOnly(t *testing.T, why string) {
	t.Helper()
	if !Long {
		t.Skip("E2E_LONG is not set: " + why)
	}
}

// TempDir returns a new directory. Unlike t.TempDir it outlives the test, as the shared clusters do.
func TempDir(t *testing.T, name string) string {
	t.Helper()
	d, err := lab.TempDir(name)
	Check(t, err)
	return d
}

// Check fails the test immediately if err is not nil.
func Check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// RunPhase runs test on all cases at once, as subtests of phase, and returns the cases that passed.
func RunPhase[T any](t *testing.T, phase string, cases map[string]T, test func(t *testing.T, c T)) (passed map[string]T) {
	t.Helper()
	t.Run(phase, func(t *testing.T) {
		passed = RunEach(t, cases, len(cases), func(t *testing.T, _ string, c T) { test(t, c) })
	})
	return passed
}

// RunEach runs test as a subtest for each case, up to limit at a time, and returns the cases that passed. It does not
// use t.Parallel, so that the flag -parallel counts whole tests.
func RunEach[T any](t *testing.T, cases map[string]T, limit int, test func(*testing.T, string, T)) map[string]T {
	var mu sync.Mutex
	var subtests sync.WaitGroup
	passed, running := map[string]T{}, make(chan struct{}, limit)
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		running <- struct{}{}
		subtests.Go(func() {
			defer func() { <-running }()
			if t.Run(name, func(t *testing.T) { test(t, name, cases[name]) }) {
				mu.Lock()
				defer mu.Unlock()
				passed[name] = cases[name]
			}
		})
	}
	subtests.Wait()
	return passed
}

// ReplaceFile replaces a file atomically, as Kubernetes does for a mounted secret.
func ReplaceFile(t *testing.T, path string, content []byte) {
	t.Helper()
	Check(t, os.WriteFile(path+".new", content, 0o600))
	Check(t, os.Rename(path+".new", path))
}

// Paths locates the source tree and the installed tools.
func Paths(t *testing.T) lab.Paths {
	t.Helper()
	p, err := lab.Setup()
	Check(t, err)
	return p
}

// Install installs one of the optional parts that e2e/setup lists.
func Install(t *testing.T, part string) {
	t.Helper()
	_, err := lab.Install(part)
	Check(t, err)
}

// KillRounds returns how many times a test repeats its fault: short by default, and 50 in the long form.
func KillRounds(short int) int {
	if Long {
		return 50
	}
	return short
}

// CheckContains checks that out contains all of wants, treating any run of whitespace as one space.
func CheckContains(t *testing.T, out string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("missing %q in:\n%s", want, out)
		}
	}
}
