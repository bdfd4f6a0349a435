//go:build e2e

// Package throttle tests rate limits.
package throttle

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
