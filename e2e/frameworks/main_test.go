//go:build e2e

// Package frameworks tests pauses and live seeks with applications that are built on frameworks. Sidecars and
// applications have their default settings.
package frameworks

import (
	"flag"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) {
	// The tests mostly wait for slow batches, so all of them can run at once.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	rig.Main(m)
}
