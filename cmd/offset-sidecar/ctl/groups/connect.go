package groups

import (
	"context"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/urfave/cli/v2"
)

// addressFlags are the two ways to name a cluster. A 'groups' subcommand needs only one of them.
func addressFlags() []cli.Flag {
	return slices.Concat(remote.BootstrapFlag, subcommand.Flags("run", "admin"))
}

// connect connects to the cluster at --bootstrap or --admin. The first signal cancels ctx, and done frees both.
func connect(
	c *subcommand.Invocation, use sidecars.AdminUse,
) (ctx context.Context, client *sidecars.Client, done func(), err error) {
	ctx, stop := c.Interruptible()
	client, err = sidecars.Connect(ctx, c, use)
	if err != nil {
		stop()
		return nil, nil, nil, err
	}

	done = func() {
		client.Close()
		stop()
	}
	return ctx, client, done, nil
}
