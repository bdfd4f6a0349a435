//go:build e2e

// Package operations tests commands, signals, manifests and the examples.
package operations

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
