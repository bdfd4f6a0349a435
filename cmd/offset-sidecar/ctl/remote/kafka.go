package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/urfave/cli/v2"
)

const connectTimeout = 5 * time.Second

// RetryTimeout is how long a request is retried while its broker or coordinator is unavailable.
const RetryTimeout = 15 * time.Second

// BootstrapFlag is --bootstrap and --command-config, for subcommands that use the Kafka protocol.
var BootstrapFlag = []cli.Flag{&cli.StringFlag{
	Name:        "bootstrap",
	Usage:       "`HOST:PORT` of a sidecar or a Kafka broker",
	DefaultText: "the sidecar's --listen address",
}, &cli.StringFlag{
	Name:  "command-config",
	Usage: "Kafka client properties `FILE` with the TLS and SASL settings for --bootstrap",
}}

// configFlags maps each flag with Kafka addresses to the flag with their client properties file.
var configFlags = map[string]string{
	"--upstream": "--upstream-config", "--bootstrap": "--command-config", "--from": "--from-config",
}

// LoginError is the failure to connect without credentials to a server that requires them.
type LoginError struct{ error }

// Kafka is an admin client for a Kafka cluster or a sidecar.
type Kafka struct {
	*kadm.Client
	Raw   *kgo.Client
	Label string // "--bootstrap 127.0.0.1:19092"

	AdminAddr string // admin address of the local sidecar, which may not be the one connected to
}

// Connect returns a client after checking that a broker responds at addrs. A nil security means no TLS and no SASL.
func Connect(ctx context.Context, flag, addrs string, security *auth.Config) (*Kafka, error) {
	var seeds []string
	if err := settings.ParseHostPorts(&seeds, addrs); err != nil {
		return nil, exit.UsageError(fmt.Errorf("%s: %w", flag, err))
	}
	if len(seeds) == 0 {
		return nil, exit.UsageError(fmt.Errorf("%s HOST:PORT is missing", flag))
	}
	byName := kversion.Stable() // later versions use topic ids, and cannot name a deleted topic's offsets
	byName.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	// From version 8, kgo also requests metadata after every fetch, which waits during an upstream outage.
	byName.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 7)
	dialer := &net.Dialer{Timeout: connectTimeout}
	k := &Kafka{Label: flag + " " + addrs}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, addr)
		if flag == "--bootstrap" && RefusedLocally(addr, err) && !slices.Contains(seeds, addr) {
			err = fmt.Errorf("%w%s", err, k.brokerForwardHint(ctx, seeds[0], security.Opts(dialer.DialContext)))
		}
		return conn, err
	}
	client, err := kgo.NewClient(append(security.Opts(dial),
		kgo.SeedBrokers(seeds...), kgo.MaxVersions(byName),
		kgo.ClientID(api.CommandClientID), kgo.SoftwareNameAndVersion("offset-sidecar", "1"),
		kgo.RetryTimeout(RetryTimeout), kgo.DisableClientMetrics())...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	k.Client, k.Raw = kadm.NewClient(client), client
	pingCtx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if err := client.Ping(pingCtx); err != nil {
		client.Close()
		server := identify.At(ctx, seeds[0], security)
		fix := strings.NewReplacer("--upstream-config", configFlags[flag], "--upstream", flag).Replace(server.Fix)
		if flag == "--bootstrap" && RefusedLocally(seeds[0], err) {
			fix += ForwardHint("this port", settings.PortOf(seeds[0])) +
				", adding each broker's port (the pod's --listen port + 1 + broker id mod 256)"
		}
		switch {
		case ctx.Err() != nil:
		case len(server.SASL) > 0:
			return nil, LoginError{fmt.Errorf("%s requires SASL authentication (%s); "+
				"set %s to a client properties file with credentials",
				k.Label, strings.Join(server.SASL, ", "), configFlags[flag])}
		case server.LoginFailed:
			return nil, fmt.Errorf("cannot authenticate to %s: %s; %s", k.Label, server.Problem, fix)
		case !server.Kafka:
			return nil, fmt.Errorf("cannot reach a Kafka broker at %s: %s; %s", k.Label, server.Problem, fix)
		}
		return nil, k.WrapErr("connecting", err)
	}
	return k, nil
}

// ConnectWithFile is Connect with the properties file that belongs to flag, if one is set.
func ConnectWithFile(ctx context.Context, c *subcommand.Invocation, flag, addrs string) (_ *Kafka, err error) {
	var security *auth.Config
	if path := c.String(strings.TrimPrefix(configFlags[flag], "--")); path != "" {
		if security, err = auth.Load(path); err != nil {
			return nil, exit.UsageError(fmt.Errorf("%s %q: %w", configFlags[flag], path, err))
		}
	}
	return Connect(ctx, flag, addrs, security)
}

// Bootstrap connects to --bootstrap, which defaults to the local sidecar's --listen.
func Bootstrap(ctx context.Context, c *subcommand.Invocation) (*Kafka, error) {
	return BootstrapAt(ctx, c, c.String("bootstrap"))
}

// BootstrapAt is Bootstrap with another value for the flag.
func BootstrapAt(ctx context.Context, c *subcommand.Invocation, addrs string) (*Kafka, error) {
	config, err := c.Config("run")
	if err != nil {
		return nil, err
	}
	if addrs == "" {
		host, port, _ := net.SplitHostPort(config.Proxy.Listen)
		if port == "0" {
			return nil, exit.UsageError(errors.New(
				`--bootstrap is missing; use the listen address from the sidecar's "ready" log line`))
		}
		addrs = net.JoinHostPort(cmp.Or(host, "127.0.0.1"), port)
	}
	k, err := ConnectWithFile(ctx, c, "--bootstrap", addrs)
	if err == nil {
		k.AdminAddr = config.Admin.Admin
	}
	return k, err
}

// WrapErr adds the client's address and the failed operation to err.
func (k *Kafka) WrapErr(what string, err error) error {
	if shards := (*kadm.ShardErrors)(nil); errors.As(err, &shards) && len(shards.Errs) == 1 {
		err = shards.Errs[0].Err // drop the count of failed brokers
	}
	switch {
	case errors.Is(err, context.Canceled):
		err = errors.New("interrupted")
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("timed out; if this is a sidecar, check 'offset-sidecar status' (%w)", err)
	}
	return fmt.Errorf("%s: %s: %w", k.Label, phrase.Escape(what), err)
}

// RepeatAddress returns the flags that make a suggested command reach the same cluster.
func RepeatAddress(c *subcommand.Invocation) string {
	return RepeatFlags(c, "config", "admin", "bootstrap", "command-config")
}

// RepeatFlags returns those of the named flags that are set, for a suggested command. Each starts with a space.
func RepeatFlags(c *subcommand.Invocation, names ...string) (text string) {
	for _, name := range names {
		if c.IsSet(name) {
			text += " --" + name + " " + phrase.ShellQuote(c.String(name))
		}
	}
	return text
}

// ExecuteFlags returns the flags that execute a suggested command in the same cluster and manner as c.
func ExecuteFlags(c *subcommand.Invocation) string {
	if c.Bool("live") {
		return RepeatAddress(c) + " --live --execute"
	}
	return RepeatAddress(c) + " --execute"
}
