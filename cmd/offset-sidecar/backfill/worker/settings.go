package worker

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// SharedSettings are the settings that a worker reads as 'run' does. It ignores all others in the environment and in
// --config, because they may be those of production's sidecars.
var SharedSettings = []string{"upstream", "upstream-config", "max-drain", "log-level", "log-format"}

// listenSettings are read only from flags.
var listenSettings = []string{"listen", "http", "advertise-clients", "listen-cert", "listen-key", "client-acls"}

// privateSettings replace the defaults of 'run'.
var privateSettings = map[string]string{
	"cluster":          "backfill",
	"upstream-offsets": "off",
	"offsets-topic":    "upstream",
	"admin":            "off",
	"fsync":            "never",

	// The lag would be reported under the name of production's group.
	"lag-every":      "0s",
	"metrics-compat": "none",

	// All members are in one application, whose settings production's coordinator accepts.
	"group-initial-rebalance-delay": "500ms",
	"group-min-session-timeout":     "1ms",
	"group-max-session-timeout":     "24h",
	"offset-metadata-max-bytes":     "32767",
}

// LoadSettings returns the configuration of a worker's sidecar, without a data directory.
func LoadSettings(c *subcommand.Invocation) (*settings.Config, error) {
	sources, err := c.Sources("run")
	if err != nil {
		return nil, err
	}

	// The first source is the flags.
	for i := 1; i < len(sources); i++ {
		sources[i] = onlyShared(sources[i])
	}
	config, err := settings.Load("run", append(sources, settings.MapSource(privateSettings)))
	if err != nil {
		return nil, exit.UsageError(err)
	}
	config.Version = c.Version
	config.Net = c.Net
	config.Peers = settings.PeersConfig{}

	if config.Proxy.CheckACLs {
		return nil, c.UsageError("--client-acls upstream: a worker cannot check its clients, so listen on 127.0.0.1")
	}
	if len(config.Upstream.Seeds) == 0 {
		return nil, c.UsageError("--upstream is missing: set it to the Kafka brokers, as in --upstream kafka:9092")
	}
	return config, nil
}

func onlyShared(source settings.Source) settings.Source {
	return settings.Source{
		From: source.From,
		Get: func(s *settings.Setting) (string, bool) {
			value, ok := source.Get(s)
			return value, ok && slices.Contains(SharedSettings, s.Name)
		},
	}
}
