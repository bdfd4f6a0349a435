package production

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/urfave/cli/v2"
)

// AddressFlags name a sidecar through which a backfill by key reaches its group.
var AddressFlags = []cli.Flag{
	&cli.StringFlag{
		Name: "bootstrap", DefaultText: "--upstream",
		Usage: "with --by-key, reach the group through the sidecar at `HOST:PORT`, as a claimed group and private offsets need",
	},
	&cli.StringFlag{Name: "command-config", Usage: "Kafka client properties `FILE` with the TLS and SASL settings for --bootstrap"},
}

// Client reads one group.
type Client struct {
	*remote.Kafka
	Group string
	// Address has the flags with which a 'groups' subcommand reaches the same server.
	Address []string
	// MayBeSidecar is unset if the server is known to be a broker.
	MayBeSidecar bool

	sidecars *sidecars.Client
}

// Connect connects to --bootstrap if that is set, and otherwise to --upstream.
func Connect(ctx context.Context, c *subcommand.Invocation, config *settings.Config, id string) (*Client, error) {
	addr := c.String("bootstrap")
	if addr == "" {
		k, err := remote.ConnectBySettings(ctx, config)
		return AtUpstream(k, config, id), err
	}

	k, err := remote.ConnectWithFile(ctx, c, "--bootstrap", addr)
	if err != nil {
		return nil, err
	}
	return Through(ctx, sidecars.New(k), id, addressArgs(addr, c.String("command-config"))), nil
}

// Through returns a client that shares a connection to a sidecar or a broker.
func Through(ctx context.Context, client *sidecars.Client, id string, address []string) *Client {
	return &Client{
		Kafka: client.Kafka, Group: id, Address: address, MayBeSidecar: client.MayServeCommands(ctx), sidecars: client,
	}
}

// AtUpstream returns a client that shares a connection to --upstream.
func AtUpstream(k *remote.Kafka, config *settings.Config, id string) *Client {
	var loginFile string
	if config.IsSet("upstream-config") {
		loginFile = config.Origins["upstream-config"].Value
	}
	return &Client{Kafka: k, Group: id, Address: addressArgs(strings.Join(config.Upstream.Seeds, ","), loginFile)}
}

func addressArgs(addr, loginFile string) []string {
	if loginFile == "" {
		return []string{"--bootstrap", addr}
	}
	return []string{"--bootstrap", addr, "--command-config", loginFile}
}

// State is a snapshot of a group.
type State struct {
	Group     string
	Offsets   map[group.Partition]int64
	Consumers []remote.Member
	// Claims has the sidecar clusters with a placeholder member. That hides whether they have consumers.
	Claims []string
	Pauses group.Pauses

	// IsCoordinated is set if the snapshot comes from the sidecars that coordinate the group. Revoking then has the consumers
	// that may still read a paused partition.
	IsCoordinated bool
	Revoking      []group.MemberName

	address []string
}

// Read returns the group's state.
func (c *Client) Read(ctx context.Context) (*State, error) {
	members, err := c.Members(ctx, kadm.ListedGroup{Group: c.Group})
	if err != nil {
		return nil, err
	}
	s := &State{Group: c.Group, Offsets: map[group.Partition]int64{}, Claims: remote.ClaimingClusters(members), address: c.Address}
	s.Consumers = slices.DeleteFunc(members, remote.Member.IsPlaceholder)

	// The offsets come after the members, because a member commits before it leaves.
	offsets, err := lookup.FetchOffsets(ctx, c.Raw, c.Group)
	if err != nil {
		return nil, c.WrapErr("fetching offsets of group "+phrase.Group(c.Group), err)
	}
	offsets, pauseRow := lookup.CutPauseRow(offsets)
	if err := c.ResolveStarts(ctx, offsets); err != nil {
		return nil, err
	}
	for _, o := range offsets {
		if o.Offset >= 0 {
			s.Offsets[o.Partition] = o.Offset
		}
	}

	// Only the claim shows which sidecars have the group, and so where they save its pauses.
	if len(s.Claims) > 0 {
		saved, err := lookup.VisiblePauses(ctx, c.Raw, s.Claims[0], c.Group, pauseRow)
		if err != nil {
			return nil, c.WrapErr("fetching the pauses of group "+phrase.Group(c.Group), err)
		}
		if saved != nil {
			s.Pauses = saved.Pauses
		}
	}

	if c.MayBeSidecar {
		err = c.readControl(ctx, s)
	}
	return s, err
}

// AddSavedPauses adds the pauses of a group that no sidecars have at present, and that apply again when they return. It
// lists all groups to find them, so Read does not. They only select advice, so it leaves out what it cannot read.
func (c *Client) AddSavedPauses(ctx context.Context, s *State) {
	if s.IsCoordinated || len(s.Claims) > 0 {
		return
	}

	listed, _, _ := c.Groups(ctx, nil)
	for _, name := range listed.Groups() {
		cluster, isCopy := lookup.ClusterOfPauses(name, c.Group)
		if !isCopy {
			continue
		}
		if saved, _ := lookup.VisiblePauses(ctx, c.Raw, cluster, c.Group, nil); saved != nil && len(saved.Pauses) > 0 {
			s.Pauses = saved.Pauses
		}
	}
}

// readControl adds what the sidecars know of the group's pauses, if they coordinate it.
func (c *Client) readControl(ctx context.Context, s *State) error {
	described, err := c.sidecars.State(ctx, c.Group)
	if unavailable, ok := errors.AsType[sidecars.Unavailable](err); ok {
		return c.WrapErr("reading the pauses of group "+phrase.Group(c.Group), unavailable.Cause)
	}

	if err == nil {
		s.IsCoordinated = true
		s.Pauses = described.Control.Pauses
		s.Revoking = described.Control.Holding
	}
	return nil
}
