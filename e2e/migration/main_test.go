//go:build e2e

// Package migration tests adopting and handing over running groups.
package migration

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
