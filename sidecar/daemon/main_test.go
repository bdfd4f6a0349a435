package daemon

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

func TestMain(m *testing.M) {
	tier.RaiseParallel(12)
	m.Run()
}
