package sidecars

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// The messages that distinguish a broker from a sidecar where both use the same error code.
const (
	// kafkaUnknownResourceType is part of how Kafka before 4.0 rejects a config resource of type GROUP.
	kafkaUnknownResourceType = "resource type"
	// kafkaRepeatedResource is how Kafka 4 rejects the request of [Client.probe].
	kafkaRepeatedResource = "Each resource must appear at most once."
	// sidecarDenialPrefix starts the message with which a sidecar denies a command.
	sidecarDenialPrefix = "not authorized: "
)

const (
	// probeTimeout limits the wait for a sidecar that has no coordinator.
	probeTimeout  = 3 * time.Second
	retryInterval = 250 * time.Millisecond
)

// ErrNotServed is wrapped by the error for a command that the server does not know, as a broker does not.
var ErrNotServed = errors.New("unexpected response")

// Client sends commands to a sidecar. Only [Client.Owners] may be called concurrently.
type Client struct {
	// Kafka is the connection, which also serves ordinary Kafka requests.
	Kafka *remote.Kafka

	probeOnce sync.Once
	probed    tunnel
	// servers has the results of Identify, by group.
	servers map[string]*Server
	// usesAdmin is set if views come from Kafka.AdminAddr, which is known to belong to the same cluster.
	usesAdmin bool
}

// New returns a client that uses a connection, and closes it in [Client.Close].
func New(k *remote.Kafka) *Client {
	c := &Client{Kafka: k, servers: map[string]*Server{}}
	k.ExplainRefusedPorts(c.forwardHint)
	return c
}

// Close closes the connection.
func (c *Client) Close() { c.Kafka.Close() }

// groupResponse is the part of a response that concerns one group.
type groupResponse struct {
	group string
	// code is nil if the command has succeeded. text is then its result, and otherwise the reason.
	code error
	text string
}

func groupResponsesOf(response kmsg.Response) (responses []groupResponse) {
	for _, r := range response.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		one := groupResponse{group: r.ResourceName, code: kerr.ErrorForCode(r.ErrorCode)}
		if r.ErrorMessage != nil {
			one.text = *r.ErrorMessage
		}
		responses = append(responses, one)
	}
	return responses
}

// isKafkaRejection reports whether a broker has rejected the command. Kafka 4 rejects the setting's name, and older
// versions the resource type.
func (r groupResponse) isKafkaRejection() bool {
	if r.code == kerr.InvalidRequest {
		return r.text == "" || strings.Contains(r.text, kafkaUnknownResourceType)
	}
	return r.code == kerr.InvalidConfig
}

// ask sends a command for one group, once. An error is ErrNotServed, or that of the connection.
func (c *Client) ask(ctx context.Context, req *kmsg.IncrementalAlterConfigsRequest) (groupResponse, error) {
	if !c.MayServeCommands(ctx) {
		return groupResponse{}, ErrNotServed
	}

	// Any sidecar will do, and the callers retry sooner than the Kafka client would.
	response, err := c.Kafka.Raw.AskSeed(ctx, wire.Unlimited(req))
	if err != nil {
		return groupResponse{}, err
	}
	responses := groupResponsesOf(response)
	if len(responses) != 1 {
		return groupResponse{}, ErrNotServed
	}
	return responses[0], nil
}

// retryUntil repeats a request through broken connections and failovers, until it has a response or the deadline has
// passed.
func retryUntil[T any](ctx context.Context, deadline time.Time, request func() (T, error)) (T, error) {
	for {
		result, err := request()
		isFinal := err == nil || IsRefusal(err) || errors.Is(err, ErrNotServed)
		if isFinal || time.Now().After(deadline) || !sleep.For(ctx, retryInterval) {
			return result, err
		}
	}
}

// tunnel is what a server's version of IncrementalAlterConfigs can carry. A sidecar offers that of its brokers.
type tunnel int

const (
	// mayCarryAll is also assumed if the server does not respond.
	mayCarryAll tunnel = iota
	// carriesNoViews is version 0, of Kafka 2.3, whose messages are too short for reports.
	carriesNoViews
	// noTunnel is Kafka before 2.3.
	noTunnel
	// endsAtBroker means that the server is certainly a broker. Not all brokers are recognized.
	endsAtBroker
)

// MayServeCommands reports false if the server is known to be a broker, or to lack the request that carries commands.
func (c *Client) MayServeCommands(ctx context.Context) bool {
	found := c.tunnel(ctx)
	return found != endsAtBroker && found != noTunnel
}

func (c *Client) tunnel(ctx context.Context) tunnel {
	c.probeOnce.Do(func() { c.probed = c.probe(ctx) })
	return c.probed
}

// probe examines the server with a request that changes nothing.
//
// Kafka 4 forwards our commands to the KRaft controller, which may be down. But a broker itself rejects a request that
// names a resource twice, and logs nothing (ConfigAdminManager.preprocess). No sidecar forwards a migration request to
// Kafka, so only a broker responds like that.
func (c *Client) probe(ctx context.Context) tunnel {
	probeCtx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	response, err := c.Kafka.Raw.AskSeed(probeCtx, brokerProbe())
	switch {
	case err != nil:
		return c.advertisedTunnel(ctx)
	case isFromBroker(response):
		return endsAtBroker
	case response.GetVersion() == 0:
		return carriesNoViews
	}
	return mayCarryAll
}

func brokerProbe() *kmsg.IncrementalAlterConfigsRequest {
	return command.HomesRequest(command.WarningQuery, []string{api.CommandClientID, api.CommandClientID}, true)
}

func isFromBroker(probed kmsg.Response) bool {
	responses := groupResponsesOf(probed)
	return len(responses) > 0 && responses[0].code == kerr.InvalidRequest && responses[0].text == kafkaRepeatedResource
}

// advertisedTunnel is probe for a server that has not responded to it.
func (c *Client) advertisedTunnel(ctx context.Context) tunnel {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	response, err := remote.VersionsRequest().RequestWith(ctx, c.Kafka.Raw)
	if err != nil {
		return mayCarryAll
	}
	version, isServed := kversion.FromApiVersionsResponse(response).LookupMaxKeyVersion(kmsg.IncrementalAlterConfigs.Int16())
	switch {
	case !isServed:
		return noTunnel
	case version == 0:
		return carriesNoViews
	}
	return mayCarryAll
}
