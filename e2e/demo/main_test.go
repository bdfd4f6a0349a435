//go:build e2e

// Package demo follows the README's quick start and the backfill example, and compares the output that the manual shows
// with the real one. It needs no Kafka, but root, because the demo runs on its default ports, in a network
// namespace.
package demo

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
