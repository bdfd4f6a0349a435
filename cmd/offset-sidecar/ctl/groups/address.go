package groups

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/urfave/cli/v2"
)

// addressFlags are the two ways to name a cluster. A 'groups' subcommand needs only one of them.
func addressFlags() []cli.Flag {
	return slices.Concat(remote.BootstrapFlag, subcommand.Flags("run", "admin"))
}

// kafkaClient is the connection of a 'groups' subcommand.
type kafkaClient struct {
	*remote.Kafka

	probeOnce      sync.Once
	probedAsBroker bool // see isKnownBroker

	// server is nil until identify has run.
	server *server
	// adminMatches is set by useAdmin if AdminAddr belongs to the same cluster. Reports then come from that address.
	adminMatches bool
}

// newClient wraps the result of connecting.
func newClient(k *remote.Kafka, err error) (*kafkaClient, error) {
	if err != nil {
		return nil, err
	}
	return &kafkaClient{Kafka: k}, nil
}

// connectGroups connects to the cluster at --bootstrap or --admin. The first signal cancels ctx, and done frees both.
func connectGroups(c *subcommand.Invocation) (ctx context.Context, k *kafkaClient, done func(), err error) {
	ctx, stop := c.Interruptible()
	k, err = bootstrapGroups(ctx, c)
	if err != nil {
		stop()
		return nil, nil, nil, err
	}

	done = func() {
		k.Close()
		stop()
	}
	return ctx, k, done, nil
}

// bootstrapGroups connects to the cluster that the flags, the environment or --config name.
func bootstrapGroups(ctx context.Context, c *subcommand.Invocation) (*kafkaClient, error) {
	config, err := c.LoadSettings("run")
	if err != nil {
		return nil, err
	}
	if c.IsSet("admin") {
		return bootstrapByAdmin(ctx, c)
	}
	k, connectErr := newClient(remote.Bootstrap(ctx, c))

	// The environment or --config may name only the admin port. The default client port then still comes first.
	namesClientPort := c.IsSet("bootstrap") || config.Proxy.Listen != settings.DefaultOf("listen")
	namesAdminPort := config.Admin.Admin != settings.DefaultOf("admin")
	if namesClientPort || !namesAdminPort {
		return k, connectErr
	}
	sidecar := sidecarAt(config.Net, config.Admin.Admin)
	if sidecar == nil {
		return k, connectErr
	}
	if connectErr != nil {
		return bootstrapByAdmin(ctx, c)
	}

	// 'groups history' reads that admin port, and an undo or a range must act on the group that it has shown.
	if c.Command.Name == "undo" || c.Command.Name == "range" {
		if err := k.useAdmin(ctx, c, sidecar, sameSidecar); err != nil {
			k.Close()
			return nil, err
		}
	}
	return k, nil
}

// bootstrapByAdmin connects to the cluster of the sidecar at --admin: at --bootstrap, or else at its client port.
func bootstrapByAdmin(ctx context.Context, c *subcommand.Invocation) (*kafkaClient, error) {
	// A peek changes nothing, so it may fall back to the default address.
	mayFallBack := c.Command.Name == "peek"

	var sidecar status.Sidecar
	resp, err := remote.Get(c, "/status")
	if err == nil {
		err = resp.Decode(&sidecar)
	}
	if err != nil && mayFallBack {
		phrase.Fprintf(c.Stderr, "warning: ignoring --admin: %v\n", err)
		return newClient(remote.Bootstrap(ctx, c))
	}
	if err != nil {
		return nil, err
	}

	address := cmp.Or(c.String("bootstrap"), clientAddress(&sidecar))
	k, err := newClient(remote.BootstrapAt(ctx, c, address))
	if err != nil && mayFallBack && !c.IsSet("bootstrap") {
		// The sidecar's client port may be forwarded under another number.
		k, err = newClient(remote.Bootstrap(ctx, c))
	}
	if err != nil {
		return nil, err
	}

	required := sameSidecar
	if c.IsSet("bootstrap") {
		required = sameUpstream
	}
	if err := k.useAdmin(ctx, c, &sidecar, required); err != nil {
		k.Close()
		return nil, err
	}
	return k, nil
}

// clientAddress returns the address at which a sidecar on this host accepts Kafka clients.
func clientAddress(sidecar *status.Sidecar) string {
	host, port, _ := net.SplitHostPort(sidecar.Listen)
	if net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port)
}

// adminMatch is what an admin port must have in common with a broker or an older sidecar, which cannot name a sidecar
// cluster.
type adminMatch int

const (
	// sameSidecar is required if one of the two addresses is only a guess.
	sameSidecar adminMatch = iota
	// sameUpstream is enough if the user has chosen both.
	sameUpstream
)

// useAdmin makes k read reports from a sidecar's admin port. It fails if that belongs to another cluster, whose history
// an undo would otherwise apply to this one.
func (k *kafkaClient) useAdmin(
	ctx context.Context, c *subcommand.Invocation, sidecar *status.Sidecar, required adminMatch,
) error {
	connected, err := k.identify(ctx, commandGroup(c))
	if err != nil {
		return err
	}

	if connected.kind == currentSidecar {
		isPeer := connected.ClusterID != "" && connected.ClusterID == sidecar.ClusterID
		k.adminMatches = isPeer || connected.NodeID == sidecar.NodeID
	} else {
		metadata, err := k.BrokerMetadata(ctx)
		if err != nil {
			return k.WrapErr("listing brokers", err)
		}
		upstreamDiffers := sidecar.Upstream.ClusterID != "" && sidecar.Upstream.ClusterID != metadata.Cluster
		sidecarDiffers := required == sameSidecar && !servesPorts(sidecar, metadata.Brokers)
		k.adminMatches = !upstreamDiffers && !sidecarDiffers
	}

	if !k.adminMatches {
		return exit.UsageError(fmt.Errorf("--admin %s and %s belong to different clusters; "+
			"set only --bootstrap, to the one that you mean", k.AdminAddr, k.Label))
	}
	return nil
}

// findAdmin looks for an older sidecar's admin port at the configured address, and makes k use it.
func (k *kafkaClient) findAdmin(ctx context.Context, c *subcommand.Invocation) error {
	if sidecar := sidecarAt(k.Net, k.AdminAddr); sidecar != nil {
		if err := k.useAdmin(ctx, c, sidecar, sameSidecar); err == nil {
			return nil
		}
	}
	return fmt.Errorf("the sidecar at %s runs an older version, and --admin %s is not its admin port; "+
		"set --admin, or upgrade it", k.Label, k.AdminAddr)
}

// commandGroup returns the command's group, or any valid id if it has none.
func commandGroup(c *subcommand.Invocation) string {
	if len(c.Args) == 0 {
		return api.CommandClientID
	}
	return c.Args[0]
}
