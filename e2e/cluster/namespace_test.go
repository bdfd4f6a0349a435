//go:build e2e

package cluster

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Staging is usually upgraded first. Production's older sidecar accepts its pod in gossip, and tries to add it.
func TestOlderSidecarCannotAddOneOfAnotherNamespace(t *testing.T) {
	t.Parallel()
	const noKafka = "127.0.0.1:1"
	older := rig.BuildVersion(t, "0.8.0") // it does not check the namespace
	production := rig.NewSidecar(t, noKafka, "--cluster", "shop", "--namespace", "production")
	production.Command = func(cmd *exec.Cmd) { cmd.Path = older }
	rig.Check(t, production.AssignPeerPorts())
	rig.Check(t, production.Up())

	staging := rig.NewSidecar(t, noKafka, "--cluster", "shop", "--namespace", "staging")
	staging.Join = production.Gossip
	rig.Check(t, staging.Up())
	_, err := staging.WaitLine(0, func(line string) bool { return strings.Contains(line, "in different namespaces") })
	rig.Check(t, err)
	wait.For(t, "the staging sidecar to say why it has no cluster", func() bool {
		status, err := staging.Admin("status")
		return strings.Contains(fmt.Sprint(status, err), "--join leads to another namespace")
	})
}
