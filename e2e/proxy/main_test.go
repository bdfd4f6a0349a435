//go:build e2e

// Package proxy tests listeners, bad requests, broker outages and __consumer_offsets.
package proxy

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
