//go:build e2e

// Package cluster tests failover, network partitions, rollouts, upgrades and recovery.
package cluster

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
