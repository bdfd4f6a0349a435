//go:build e2e

// Package limits tests little memory, CPU or disk, and large loads.
// Its tests need the whole machine, so none is parallel, and no other package may run beside it.
package limits

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
