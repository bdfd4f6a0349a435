package groups

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/status"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// addressFlags are the two ways to name a cluster. A 'groups' subcommand needs only one of them.
func addressFlags() []cli.Flag {
	return slices.Concat(remote.BootstrapFlag, subcommand.Flags("run", "admin"))
}

// kafkaClient is the connection of a 'groups' subcommand.
type kafkaClient struct {
	*remote.Kafka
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
	if k, err = bootstrapGroups(ctx, c); err != nil {
		stop()
		return nil, nil, nil, err
	}
	return ctx, k, func() { k.Close(); stop() }, nil
}

func bootstrapGroups(ctx context.Context, c *subcommand.Invocation) (*kafkaClient, error) {
	config, err := c.LoadSettings("run")
	if err != nil {
		return nil, err
	}
	if c.IsSet("admin") {
		return bootstrapByAdmin(ctx, c)
	}
	k, err := newClient(remote.Bootstrap(ctx, c))
	// The environment or --config may name only the admin port. The default client port then still comes first.
	onlyAdmin := !c.IsSet("bootstrap") && config.Proxy.Listen == settings.DefaultOf("listen") &&
		config.Admin.Admin != settings.DefaultOf("admin")
	var sidecar status.Sidecar
	switch {
	case !onlyAdmin || admin.FetchJSON(config.Admin.Admin, "/status", &sidecar) != nil:
	case err != nil:
		return bootstrapByAdmin(ctx, c)
	case c.Command.Name == "undo": // it must act on the group that 'history' shows
		if err = k.useAdmin(ctx, c, &sidecar, false); err != nil {
			k.Close()
		}
	}
	return k, err
}

// bootstrapByAdmin connects to the cluster of the sidecar at --admin: at --bootstrap, or else at its client port.
func bootstrapByAdmin(ctx context.Context, c *subcommand.Invocation) (*kafkaClient, error) {
	var sidecar status.Sidecar
	resp, err := remote.Get(c, "/status")
	if err == nil {
		err = resp.Decode(&sidecar)
	}
	if err != nil && c.Command.Name == "peek" { // it changes nothing, and its --admin is optional
		phrase.Fprintf(c.Stderr, "warning: ignoring --admin: %v\n", err)
		return newClient(remote.Bootstrap(ctx, c))
	} else if err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(sidecar.Listen)
	if net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	k, err := newClient(remote.BootstrapAt(ctx, c, cmp.Or(c.String("bootstrap"), net.JoinHostPort(host, port))))
	if err != nil && !c.IsSet("bootstrap") && c.Command.Name == "peek" { // the port may be forwarded under another number
		k, err = newClient(remote.Bootstrap(ctx, c))
	}
	if err != nil {
		return nil, err
	}
	if err := k.useAdmin(ctx, c, &sidecar, c.IsSet("bootstrap")); err != nil {
		k.Close()
		return nil, err
	}
	return k, nil
}

// useAdmin makes k read reports from the admin port, if that sidecar belongs to k's cluster. If the user has chosen both
// addresses, a broker or an older sidecar only needs to have the same Kafka cluster.
func (k *kafkaClient) useAdmin(ctx context.Context, c *subcommand.Invocation, sidecar *status.Sidecar, chosen bool) error {
	s, err := k.identify(ctx, commandGroup(c))
	if err != nil {
		return err
	}
	if s.kind == currentSidecar {
		k.adminMatches = s.NodeID == sidecar.NodeID || s.ClusterID != "" && s.ClusterID == sidecar.ClusterID
	} else {
		metadata, err := k.BrokerMetadata(ctx)
		if err != nil {
			return k.WrapErr("listing brokers", err)
		}
		sameKafka := sidecar.Upstream.ClusterID == "" || sidecar.Upstream.ClusterID == metadata.Cluster
		k.adminMatches = sameKafka && (chosen || servesPorts(sidecar, metadata.Brokers))
	}
	if !k.adminMatches {
		return exit.UsageError(fmt.Errorf("--admin %s and %s belong to different clusters; "+
			"set only --bootstrap, to the one that you mean", k.AdminAddr, k.Label))
	}
	return nil
}

// findAdmin looks for an older sidecar's admin port at the configured address.
func (k *kafkaClient) findAdmin(ctx context.Context, c *subcommand.Invocation) error {
	var sidecar status.Sidecar
	if admin.FetchJSON(k.AdminAddr, "/status", &sidecar) != nil || k.useAdmin(ctx, c, &sidecar, false) != nil {
		return fmt.Errorf("the sidecar at %s runs an older version, and --admin %s is not its admin port; "+
			"set --admin, or upgrade it", k.Label, k.AdminAddr)
	}
	return nil
}

// commandGroup returns the command's group, or any valid id if it has none.
func commandGroup(c *subcommand.Invocation) string {
	if len(c.Args) == 0 {
		return api.CommandClientID
	}
	return c.Args[0]
}
