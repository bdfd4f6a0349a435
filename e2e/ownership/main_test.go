//go:build e2e

// Package ownership tests importing, claiming and mirroring groups, on each Kafka version.
package ownership

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
