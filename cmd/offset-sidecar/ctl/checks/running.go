package checks

import (
	"fmt"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
)

// The functions in this file fill in missing flags by querying the running sidecar.

// ConfigWithUpstream returns the configuration for a subcommand that contacts the upstream cluster directly. If
// --upstream is not set, it uses the running sidecar's.
func ConfigWithUpstream(c *subcommand.Invocation) (*settings.Config, error) {
	config, err := c.Config("run")
	if err != nil || len(config.Upstream.Seeds) > 0 {
		return config, err
	}
	running, err := runningSource(c.Net, config.Admin.Admin)
	if err != nil {
		return nil, exit.UsageError(fmt.Errorf(
			"--upstream HOST:PORT is missing, and cannot be read from a sidecar at --admin %s: %w; %s",
			config.Admin.Admin, err, execHint))
	}
	return c.Config("run", running)
}

// runningSource returns a Source for the upstream settings of the sidecar at addr.
func runningSource(from hostnet.Host, addr string) (settings.Source, error) {
	var running status.Sidecar
	if err := admin.FetchJSON(from, addr, "/status", &running); err != nil {
		return settings.Source{}, err
	}
	known := map[string]string{"upstream": strings.Join(running.Upstream.Seeds, ",")}
	for _, name := range []string{"upstream-config", "upstream-offsets"} {
		known[name] = running.Settings[name]
	}
	return settings.Source{
		From: func(*settings.Setting) string { return "the sidecar at --admin " + addr },
		Get:  func(s *settings.Setting) (string, bool) { return known[s.Name], known[s.Name] != "" },
	}, nil
}

// execHint is the fix for subcommands that connect to the upstream cluster, which a port-forward does not reach.
const execHint = "if the sidecar is in a pod, run this command there: " +
	"'kubectl exec POD -c offset-sidecar -- /offset-sidecar …'"

// fetchStatus returns the status of the sidecar at the admin address addr, or nil if there is none.
func fetchStatus(from hostnet.Host, addr string) (*status.Sidecar, error) {
	if addr == "" || settings.PortOf(addr) == "0" {
		return nil, nil
	}
	var s status.Sidecar
	if err := admin.FetchJSON(from, addr, "/status", &s); err != nil || s.NodeID == "" {
		return nil, err
	}
	return &s, nil
}

const originRunningSidecar = "the running sidecar"

// settingsOf returns a Source for a running sidecar's non-default settings.
func settingsOf(s *status.Sidecar) settings.Source {
	return settings.Source{
		From: func(*settings.Setting) string { return originRunningSidecar },
		Get: func(of *settings.Setting) (string, bool) {
			v := s.Settings[of.Name]

			// Beyond loopback, a sidecar with a login needs this setting even with its default value.
			mayBeStated := of.Name == "client-acls" && !strings.HasPrefix(s.Listen, "127.")
			return v, v != "" && (v != of.DefaultFor("run") || mayBeStated)
		},
	}
}

// isDev reports whether s was started with 'dev'.
func isDev(s *status.Sidecar) bool {
	if s == nil {
		return false
	}
	_, known := s.Settings["upstream"]
	return !known
}
