package ctl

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
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/urfave/cli/v2"
)

const (
	connectTimeout = 5 * time.Second
	retryTimeout   = 15 * time.Second // per request, while its broker or coordinator is unavailable
)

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

// loginError is the failure to connect without credentials to a server that requires them.
type loginError struct{ error }

// kafkaClient is an admin client for a Kafka cluster or a sidecar.
type kafkaClient struct {
	*kadm.Client
	raw   *kgo.Client
	label string // "--bootstrap 127.0.0.1:19092"

	adminAddr string        // admin address of the local sidecar, which may not be the one connected to
	waitLimit time.Duration // the effective --wait

	server       *server // nil until identify has run
	adminMatches bool    // adminAddr belongs to the same cluster, and serves the reports
}

// connect returns a client after checking that a broker responds at addrs. A nil security means no TLS and no SASL.
func connect(ctx context.Context, flag, addrs string, security *auth.Config) (*kafkaClient, error) {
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
	k := &kafkaClient{label: flag + " " + addrs}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, addr)
		if flag == "--bootstrap" && refusedLocally(addr, err) && !slices.Contains(seeds, addr) {
			err = fmt.Errorf("%w%s", err, k.brokerForwardHint(ctx, seeds[0], security.Opts(dialer.DialContext)))
		}
		return conn, err
	}
	client, err := kgo.NewClient(append(security.Opts(dial),
		kgo.SeedBrokers(seeds...), kgo.MaxVersions(byName),
		kgo.ClientID(api.CommandClientID), kgo.SoftwareNameAndVersion("offset-sidecar", "1"),
		kgo.RetryTimeout(retryTimeout), kgo.DisableClientMetrics())...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	k.Client, k.raw = kadm.NewClient(client), client
	pingCtx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if err := client.Ping(pingCtx); err != nil {
		client.Close()
		server := identify.At(ctx, seeds[0], security)
		fix := strings.NewReplacer("--upstream-config", configFlags[flag], "--upstream", flag).Replace(server.Fix)
		if flag == "--bootstrap" && refusedLocally(seeds[0], err) {
			fix += forwardHint("this port", settings.PortOf(seeds[0])) +
				", adding each broker's port (the pod's --listen port + 1 + broker id mod 256)"
		}
		switch {
		case ctx.Err() != nil:
		case len(server.SASL) > 0:
			return nil, loginError{fmt.Errorf("%s requires SASL authentication (%s); "+
				"set %s to a client properties file with credentials",
				k.label, strings.Join(server.SASL, ", "), configFlags[flag])}
		case server.LoginFailed:
			return nil, fmt.Errorf("cannot authenticate to %s: %s; %s", k.label, server.Problem, fix)
		case !server.Kafka:
			return nil, fmt.Errorf("cannot reach a Kafka broker at %s: %s; %s", k.label, server.Problem, fix)
		}
		return nil, k.wrapErr("connecting", err)
	}
	return k, nil
}

// connectWithFile is connect with the properties file that belongs to flag, if one is set.
func connectWithFile(ctx context.Context, c *subcommand.Invocation, flag, addrs string) (_ *kafkaClient, err error) {
	var security *auth.Config
	if path := c.String(strings.TrimPrefix(configFlags[flag], "--")); path != "" {
		if security, err = auth.Load(path); err != nil {
			return nil, exit.UsageError(fmt.Errorf("%s %q: %w", configFlags[flag], path, err))
		}
	}
	return connect(ctx, flag, addrs, security)
}

// bootstrap connects to --bootstrap, which defaults to the local sidecar's --listen.
func bootstrap(ctx context.Context, c *subcommand.Invocation) (*kafkaClient, error) {
	return bootstrapAt(ctx, c, c.String("bootstrap"))
}

// bootstrapAt is bootstrap with another value for the flag.
func bootstrapAt(ctx context.Context, c *subcommand.Invocation, addrs string) (*kafkaClient, error) {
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
	k, err := connectWithFile(ctx, c, "--bootstrap", addrs)
	if err == nil {
		k.adminAddr = config.Admin.Admin
	}
	return k, err
}

// connectBootstrap is like bootstrap, and also returns a context that the first signal cancels. done frees both.
func connectBootstrap(c *subcommand.Invocation) (ctx context.Context, k *kafkaClient, done func(), err error) {
	return connectUsing(c, bootstrap)
}

func connectUsing(
	c *subcommand.Invocation, open func(context.Context, *subcommand.Invocation) (*kafkaClient, error),
) (ctx context.Context, k *kafkaClient, done func(), err error) {
	ctx, stop := c.Interruptible()
	if k, err = open(ctx, c); err != nil {
		stop()
		return nil, nil, nil, err
	}
	return ctx, k, func() { k.Close(); stop() }, nil
}

// wrapErr adds the client's address and the failed operation to err.
func (k *kafkaClient) wrapErr(what string, err error) error {
	if shards := (*kadm.ShardErrors)(nil); errors.As(err, &shards) && len(shards.Errs) == 1 {
		err = shards.Errs[0].Err // drop the count of failed brokers
	}
	switch {
	case errors.Is(err, context.Canceled):
		err = errors.New("interrupted")
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("timed out; if this is a sidecar, check 'offset-sidecar status' (%w)", err)
	}
	return fmt.Errorf("%s: %s: %w", k.label, phrase.Escape(what), err)
}

// member is a member of a consumer group.
type member struct {
	ClientID      string `json:"client_id"`
	Host          string `json:"host"`
	id            string
	pod           string // set by memberLiveness
	heartbeatNote string // suffix for messages; set by memberLiveness
}

// claimingClusters returns the sidecar cluster name of each placeholder member in members.
func claimingClusters(members []member) (clusters []string) {
	for _, m := range members {
		if name, ok := strings.CutPrefix(m.ClientID, api.SidecarClientIDPrefix); ok {
			cluster, _, _ := strings.Cut(name, "@")
			clusters = append(clusters, cluster)
		}
	}
	return clusters
}

// members returns the members of a classic or KIP-848 group.
func (k *kafkaClient) members(ctx context.Context, group kadm.ListedGroup) (all []member, err error) {
	if group.State == "Empty" || group.State == "Dead" {
		return nil, nil
	}
	classic, err := k.DescribeGroups(ctx, group.Group)
	if err != nil {
		return nil, k.wrapErr("describing group "+group.Group, err)
	}
	for _, m := range classic[group.Group].Members {
		all = append(all, member{id: m.MemberID, ClientID: m.ClientID, Host: strings.TrimPrefix(m.ClientHost, "/")})
	}
	// Kafka before 2.6 lists no states and has only classic groups.
	if len(all) > 0 || classic[group.Group].State == "Empty" || group.State == "" {
		return all, nil
	}
	kip848, err := k.DescribeConsumerGroups(ctx, group.Group)
	if err != nil {
		return nil, k.wrapErr("describing group "+group.Group, err)
	}
	for _, m := range kip848[group.Group].Members {
		all = append(all, member{id: m.MemberID, ClientID: m.ClientID, Host: strings.TrimPrefix(m.ClientHost, "/")})
	}
	return all, nil
}

// formatMembers lists the first few members for a message.
func formatMembers(all []member) string {
	const maxShown = 5
	var names []string
	for _, m := range all[:min(len(all), maxShown)] {
		name := m.ClientID + " at " + m.Host
		if m.pod != "" {
			name = group.MemberName{ID: m.id, Client: m.ClientID, Pod: m.pod}.String()
		}
		names = append(names, name+m.heartbeatNote)
	}
	if len(all) > maxShown {
		names = append(names, fmt.Sprintf("and %d more", len(all)-maxShown))
	}
	return phrase.Escape(strings.Join(names, ", "))
}
