package production

import (
	"context"
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
)

// To the brokers, a group with private offsets looks stopped even while it runs, at any offsets that they have from
// earlier. Only its sidecars know better, and only one on this machine can be found without being named.

// localGroup is what a sidecar on this machine says of a group.
type localGroup struct {
	listen   string // the sidecar's client address
	upstream string // the id of its Kafka cluster; "" if that is unknown
	report   report.Report
}

// RefusePrivate returns an error if c reads from the brokers, and the local sidecar has the group's offsets privately.
func (c *Client) RefusePrivate(ctx context.Context, invocation *subcommand.Invocation) error {
	// Either port may be out of reach: the admin port can be off, and the client port can need a login.
	for _, local := range []*localGroup{askAdminPort(invocation, c.Group), askClientPort(ctx, invocation, c.Group)} {
		if local == nil || !local.isPrivate() {
			continue
		}
		if server, err := sidecars.New(c.Kafka).Identify(ctx, c.Group); err == nil && server.Kind != sidecars.Broker {
			return nil
		}
		metadata, err := c.BrokerMetadata(ctx)
		if err != nil {
			return c.WrapErr("listing brokers", err)
		}
		if local.upstream == "" || local.upstream == metadata.Cluster {
			return fmt.Errorf("the sidecar at %s has private offsets for group %s, so the brokers show neither where the "+
				"group is nor whether it runs. Keep that sidecar running, and use --bootstrap %[1]s. Nothing was changed",
				local.listen, phrase.Group(c.Group))
		}
	}
	return nil
}

// connectToLocalOwner returns nil, unless c reads from the brokers and the local sidecar has the same group.
func (c *Client) connectToLocalOwner(ctx context.Context, invocation *subcommand.Invocation) *remote.Kafka {
	if c.MayBeSidecar {
		return nil
	}
	local := askClientPort(ctx, invocation, c.Group)
	if local == nil || !local.isOwned() {
		return nil
	}
	if metadata, err := c.BrokerMetadata(ctx); err != nil || metadata.Cluster != local.upstream {
		return nil
	}

	k, _ := remote.Connect(ctx, invocation.Net, "--bootstrap", local.listen, nil)
	return k
}

func (g *localGroup) isOwned() bool { return g.report.Known && g.report.Home != sidecars.OwnerUpstream }

func (g *localGroup) isPrivate() bool {
	r := &g.report
	isUnmirrored := r.Mode == ownership.Off.String() || r.Mode == ownership.ImportOffsets.String() || r.Denied
	return g.isOwned() && isUnmirrored
}

// askAdminPort returns nil unless a sidecar at the configured admin address knows the group.
func askAdminPort(c *subcommand.Invocation, id string) *localGroup {
	addr := localAddress(c, "admin")
	if addr == "" {
		return nil
	}
	var sidecar status.Sidecar
	if response, err := remote.GetAt(c.Net, addr, "/status"); err != nil || response.Decode(&sidecar) != nil {
		return nil
	}

	local := &localGroup{listen: settings.DialAddr(sidecar.Listen), upstream: sidecar.Upstream.ClusterID}
	if response, err := sidecars.AdminViewAt(c.Net, addr, api.GroupView, id); err != nil || response.Decode(&local.report) != nil {
		return nil
	}
	return local
}

// askClientPort is like askAdminPort for the configured client address.
func askClientPort(ctx context.Context, c *subcommand.Invocation, id string) *localGroup {
	addr := localAddress(c, "listen")
	if addr == "" {
		return nil
	}
	k, err := remote.Connect(ctx, c.Net, "--bootstrap", addr, nil)
	if err != nil {
		return nil
	}
	defer k.Close()

	metadata, _ := k.BrokerMetadata(ctx)
	local := &localGroup{listen: addr, upstream: metadata.Cluster}
	if response, err := sidecars.New(k).View(ctx, api.GroupView, id); err != nil || response.Decode(&local.report) != nil {
		return nil
	}
	return local
}

// localAddress returns where a sidecar with this command's environment and --config listens, or "" if it has no fixed port.
// Its other settings need not be valid here.
func localAddress(c *subcommand.Invocation, name string) string {
	setting := &settings.All[slices.IndexFunc(settings.All, func(s settings.Setting) bool { return s.Name == name })]
	addr := setting.Default
	sources, _ := c.Sources("run") // the command has read them before
	for _, source := range slices.Backward(sources) {
		if value, isSet := source.Get(setting); isSet {
			addr = value
		}
	}

	if port := settings.PortOf(addr); port == "" || port == "0" {
		return ""
	}
	return settings.DialAddr(addr)
}
