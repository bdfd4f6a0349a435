//go:build e2e

// Package core tests the main promises, with one or a few tests for each.
package core

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
