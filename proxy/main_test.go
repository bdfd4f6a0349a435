package proxy_test

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

// Tests that mostly wait are parallel, unless they set a short UpstreamTimeout or move megabytes. Under the race
// detector, the latter can stall the process for longer than such a timeout.
func TestMain(m *testing.M) {
	tier.RaiseParallel(12)
	m.Run()
}
