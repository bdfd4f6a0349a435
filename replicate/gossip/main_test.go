package gossip

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/tier"
)

func TestMain(m *testing.M) {
	tier.RaiseParallel(4)
	m.Run()
}
