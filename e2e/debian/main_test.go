//go:build e2e

// Package debian tests the sidecar with servers that e2e/setup unpacks from the packages of Debian 12: logins with MIT's
// KDC and other short-lived credentials, and telemetry with Prometheus.
package debian

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
