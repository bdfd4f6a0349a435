//go:build e2e

// Package transactions tests offsets that are committed in transactions.
package transactions

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
