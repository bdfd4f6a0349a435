package sidecars

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
)

// AdminUse is what a subcommand needs of the admin port.
type AdminUse int

const (
	// AdminIfNamed uses the port that --admin names, and fails if it cannot.
	AdminIfNamed AdminUse = iota
	// AdminIfConfigured also uses one that only the environment or --config names. 'groups history' reads that port, and
	// what relies on the history must act on the group that it has shown.
	AdminIfConfigured
	// AdminIfReachable falls back to the default address, which suits only a subcommand that changes nothing.
	AdminIfReachable
)

// Connect connects to the cluster that the flags, the environment or --config name.
func Connect(ctx context.Context, c *subcommand.Invocation, use AdminUse) (*Client, error) {
	config, err := c.LoadSettings("run")
	if err != nil {
		return nil, err
	}
	if c.IsSet("admin") {
		return ConnectByAdmin(ctx, c, use)
	}
	client, connectErr := Bootstrap(ctx, c)

	// The environment or --config may name only the admin port. The default client port then still comes first.
	namesClientPort := c.IsSet("bootstrap") || config.Proxy.Listen != settings.DefaultOf("listen")
	namesAdminPort := config.Admin.Admin != settings.DefaultOf("admin")
	if namesClientPort || !namesAdminPort {
		return client, connectErr
	}

	sidecar := statusAt(config.Net, config.Admin.Admin)
	switch {
	case sidecar == nil:
		return client, connectErr
	case connectErr != nil:
		return ConnectByAdmin(ctx, c, use)
	case use == AdminIfConfigured:
		return client.withAdmin(ctx, GroupOf(c), sidecar, sameSidecar)
	}
	return client, nil
}

// ConnectByAdmin connects to the cluster of the sidecar at --admin: at --bootstrap, or else at its client port.
func ConnectByAdmin(ctx context.Context, c *subcommand.Invocation, use AdminUse) (*Client, error) {
	sidecar, err := decode[status.Sidecar](remote.Get(c, "/status"))
	if err != nil && use == AdminIfReachable {
		phrase.Fprintf(c.Stderr, "warning: ignoring --admin: %v\n", err)
		return Bootstrap(ctx, c)
	}
	if err != nil {
		return nil, err
	}

	client, err := bootstrapAt(ctx, c, cmp.Or(c.String("bootstrap"), clientAddress(sidecar)))
	if err != nil && use == AdminIfReachable && !c.IsSet("bootstrap") {
		// The sidecar's client port may be forwarded under another number.
		client, err = Bootstrap(ctx, c)
	}
	if err != nil {
		return nil, err
	}

	required := sameSidecar
	if c.IsSet("bootstrap") {
		required = sameUpstream
	}
	return client.withAdmin(ctx, GroupOf(c), sidecar, required)
}

// GroupOf returns a subcommand's first argument, or else [AnyGroup].
func GroupOf(c *subcommand.Invocation) string {
	if len(c.Args) == 0 {
		return AnyGroup
	}
	return c.Args[0]
}

// Bootstrap connects to --bootstrap, which defaults to the local sidecar's --listen. It ignores --admin.
func Bootstrap(ctx context.Context, c *subcommand.Invocation) (*Client, error) {
	return bootstrapAt(ctx, c, c.String("bootstrap"))
}

// bootstrapAt is Bootstrap with another value for the flag.
func bootstrapAt(ctx context.Context, c *subcommand.Invocation, addrs string) (*Client, error) {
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

	k, err := remote.ConnectWithFile(ctx, c, "--bootstrap", addrs)
	if err != nil {
		return nil, err
	}
	k.AdminAddr = config.Admin.Admin
	return New(k), nil
}

// clientAddress returns the address at which a sidecar on this host accepts Kafka clients.
func clientAddress(sidecar *status.Sidecar) string {
	host, port, _ := net.SplitHostPort(sidecar.Listen)
	if net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port)
}

// adminMatch is what an admin port must have in common with a server that cannot name a sidecar cluster.
type adminMatch int

const (
	// sameSidecar is required if one of the two addresses is only a guess.
	sameSidecar adminMatch = iota
	// sameUpstream is enough if the user has chosen both.
	sameUpstream
)

// withAdmin returns c after useAdmin, or closes it.
func (c *Client) withAdmin(ctx context.Context, id string, sidecar *status.Sidecar, required adminMatch) (*Client, error) {
	if err := c.useAdmin(ctx, id, sidecar, required); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// useAdmin makes c read views from a sidecar's admin port. It fails if that belongs to another cluster, whose history
// an undo would otherwise apply to this one.
func (c *Client) useAdmin(ctx context.Context, id string, sidecar *status.Sidecar, required adminMatch) error {
	connected, err := c.Identify(ctx, id)
	if err != nil {
		return err
	}

	if connected.Kind == Sidecar {
		isPeer := connected.ClusterID != "" && connected.ClusterID == sidecar.ClusterID
		c.usesAdmin = isPeer || connected.NodeID == sidecar.NodeID
	} else {
		metadata, err := c.Kafka.BrokerMetadata(ctx)
		if err != nil {
			return c.Kafka.WrapErr("listing brokers", err)
		}
		upstreamDiffers := sidecar.Upstream.ClusterID != "" && sidecar.Upstream.ClusterID != metadata.Cluster
		sidecarDiffers := required == sameSidecar && !servesPorts(sidecar, metadata.Brokers)
		c.usesAdmin = !upstreamDiffers && !sidecarDiffers
	}

	if !c.usesAdmin {
		return exit.UsageError(fmt.Errorf("--admin %s and %s belong to different clusters; "+
			"set only --bootstrap, to the one that you mean", c.Kafka.AdminAddr, c.Kafka.Label))
	}
	return nil
}

// findAdmin looks for the admin port of a [SidecarOnOldKafka] at the configured address, and makes c use it.
func (c *Client) findAdmin(ctx context.Context, id string) error {
	if sidecar := c.localStatus(); sidecar != nil && c.useAdmin(ctx, id, sidecar, sameSidecar) == nil {
		return nil
	}
	return fmt.Errorf("the sidecar at %s is in front of Kafka before 2.4, so only its admin port serves reports, "+
		"and that is not at %s; set --admin", c.Kafka.Label, c.Kafka.AdminAddr)
}
