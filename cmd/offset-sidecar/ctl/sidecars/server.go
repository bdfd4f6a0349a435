package sidecars

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// Server is what a client is connected to, and how that treats one group.
type Server struct {
	Kind Kind
	// SidecarInfo is empty unless the kind is Sidecar.
	api.SidecarInfo
}

// Kind distinguishes sidecars from brokers.
type Kind int

// The kinds of servers.
const (
	Broker Kind = iota
	Sidecar
	// SidecarOnOldKafka is in front of Kafka before 2.4, whose protocol cannot carry views. It serves them only on its
	// admin port.
	SidecarOnOldKafka
)

// IsUnmirrored reports whether a sidecar is known to keep the group's offsets from the upstream cluster.
func (s *Server) IsUnmirrored() bool {
	return s.Mode == ownership.Off.String() || s.Mode == ownership.ImportOffsets.String()
}

// Identify returns what c is connected to, and remembers it. id is the subcommand's group, to which the login may be
// limited, or [AnyGroup].
func (c *Client) Identify(ctx context.Context, id string) (*Server, error) {
	if known := c.servers[id]; known != nil {
		return known, nil
	}

	server, err := c.identify(ctx, id)
	if err != nil {
		return nil, err
	}
	c.servers[id] = server
	return server, nil
}

func (c *Client) identify(ctx context.Context, id string) (*Server, error) {
	switch c.tunnel(ctx) {
	case noTunnel:
		return c.identifyByPorts(ctx), nil
	case carriesNoViews:
		return c.identifyByControl(ctx, id)
	}

	// A broken connection must not make a sidecar look like a broker.
	result, err := retryUntil(ctx, time.Now().Add(remote.RetryTimeout), func() (*api.ViewResult, error) {
		return c.requestView(ctx, api.SidecarView, id)
	})
	if errors.Is(err, ErrNotServed) {
		return &Server{Kind: Broker}, nil
	}
	if err != nil {
		return nil, c.wrapErr(id, err)
	}
	server := &Server{Kind: Sidecar}
	return server, json.Unmarshal(result.Body, &server.SidecarInfo)
}

// identifyByControl recognizes a sidecar by its response to a control command.
func (c *Client) identifyByControl(ctx context.Context, id string) (*Server, error) {
	_, err := c.Validate(ctx, id, nil)
	switch {
	case errors.Is(err, ErrNotServed), isBrokerDenial(err):
		return &Server{Kind: Broker}, nil
	case err == nil, IsRefusal(err):
		return &Server{Kind: SidecarOnOldKafka}, nil
	}
	return nil, err
}

// identifyByPorts recognizes the sidecar at the configured admin address by the brokers that it advertises.
func (c *Client) identifyByPorts(ctx context.Context) *Server {
	metadata, _ := c.Kafka.BrokerMetadata(ctx)
	if sidecar := c.localStatus(); sidecar != nil && servesPorts(sidecar, metadata.Brokers) {
		return &Server{Kind: SidecarOnOldKafka}
	}
	return &Server{Kind: Broker}
}

// servesPorts reports whether the advertised brokers are ports of this sidecar, which has a listener for each broker.
func servesPorts(sidecar *status.Sidecar, brokers kadm.BrokerDetails) bool {
	return slices.ContainsFunc(brokers, func(broker kadm.BrokerDetail) bool {
		listener := sidecar.Upstream.Listeners[strconv.Itoa(int(broker.NodeID))]
		return settings.PortOf(listener) == strconv.Itoa(int(broker.Port))
	})
}

// UpstreamSeeds returns the --upstream of a sidecar, or nil unless its admin port can be reached.
func (c *Client) UpstreamSeeds(server *Server) []string {
	sidecar := c.localStatus()
	if sidecar == nil || (!c.usesAdmin && sidecar.NodeID != server.NodeID) {
		return nil
	}
	return sidecar.Upstream.Seeds
}

// localStatus returns the status of the sidecar at the configured admin address, which may belong to another cluster.
func (c *Client) localStatus() *status.Sidecar { return statusAt(c.Kafka.Net, c.Kafka.AdminAddr) }

// statusAt returns the status of the sidecar at an admin address, or nil if none responds there.
func statusAt(from hostnet.Host, adminAddr string) *status.Sidecar {
	var sidecar status.Sidecar
	if err := admin.FetchJSON(from, adminAddr, "/status", &sidecar); err != nil {
		return nil
	}
	return &sidecar
}

// CheckControl returns an error unless the server can seek and pause a running group. what names the flag or subcommand
// that needs that.
func (c *Client) CheckControl(ctx context.Context, id, what string) error {
	if c.tunnel(ctx) == noTunnel {
		return fmt.Errorf("%s is a Kafka broker before 2.3, or a sidecar in front of one; "+
			"%s needs the --listen address of a sidecar in front of Kafka 2.3 or later", c.Kafka.Label, what)
	}

	_, err := c.Validate(ctx, id, nil)
	switch {
	case errors.Is(err, ErrNotServed), isBrokerDenial(err):
		return c.NeedsSidecarError(what)
	case IsRefusal(err):
		// Even a refusal shows that the request was understood. The command itself will report it.
		return nil
	}
	return err
}

// isBrokerDenial reports whether an error from a control command is a denial by a broker, not by a sidecar.
func isBrokerDenial(err error) bool {
	refusal, isRefusal := errors.AsType[Refusal](err)
	return isRefusal && refusal.Code == kerr.GroupAuthorizationFailed && !refusal.isSidecarDenial()
}

// NeedsSidecarError returns the error for a flag or subcommand that does not work at a broker.
func (c *Client) NeedsSidecarError(what string) error {
	return fmt.Errorf("%s is a Kafka broker, and %s needs a sidecar; set --bootstrap to a sidecar's --listen address",
		c.Kafka.Label, what)
}
