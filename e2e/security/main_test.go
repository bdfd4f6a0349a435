//go:build e2e

// Package security tests ACLs, TLS and peer authentication.
package security

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
