//go:build e2e

// Package groups tests group membership in both protocols, and topics that change under a group.
package groups

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
