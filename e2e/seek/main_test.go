//go:build e2e

// Package seek tests live seeks and pauses.
package seek

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
