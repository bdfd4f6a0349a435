//go:build e2e

package core

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestRollingUpgradeFromLatestVersion(t *testing.T) {
	t.Parallel()
	rig.CheckRollingUpgrade(t)
}
