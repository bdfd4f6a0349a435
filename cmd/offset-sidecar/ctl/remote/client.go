package remote

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// Client is a kgo.Client whose requests depend on as few brokers as possible. kgo asks a random broker for metadata
// and coordinators, so one that hangs can fail any request. Client asks a seed that has responded.
type Client struct {
	*kgo.Client
	Leaders peek.Leaders // for [peek.Query]
	seeds   *seedList

	mu           sync.Mutex
	coordinators map[string]int32             // by group
	versions     map[int32]*kversion.Versions // by broker
	exhausted    map[int32]error              // the coordinators that have failed for a whole RetryTimeout, and how
}

func newClient(seeds *seedList, opts ...kgo.Opt) (*Client, error) {
	client, err := kgo.NewClient(slices.Concat(seeds.opts, opts, []kgo.Opt{kgo.SeedBrokers(seeds.current)})...)
	if err != nil {
		return nil, err
	}
	return &Client{
		Client:       client,
		seeds:        seeds,
		coordinators: map[string]int32{},
		versions:     map[int32]*kversion.Versions{},
		exhausted:    map[int32]error{},
	}, nil
}

// Request sends a request to the broker that serves it. A group request must name a single group.
func (c *Client) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	switch kmsg.Key(req.Key()) {
	case kmsg.Metadata, kmsg.FindCoordinator, kmsg.ApiVersions, kmsg.IncrementalAlterConfigs:
		return c.askAnyBroker(ctx, req)
	case kmsg.OffsetFetch, kmsg.OffsetCommit, kmsg.DeleteGroups, kmsg.DescribeGroups, kmsg.ConsumerGroupDescribe,
		kmsg.ShareGroupDescribe, kmsg.StreamsGroupDescribe, kmsg.DescribeShareGroupOffsets:
		return c.askCoordinator(ctx, req)
	}
	return c.Client.Request(ctx, req)
}

// Relay implements [api.Upstream].
func (c *Client) Relay(ctx context.Context, _, _ string, req kmsg.Request, _ time.Time) (kmsg.Response, error) {
	return c.Request(ctx, req)
}

// askAnyBroker sends a request to the seed, and only if that fails to the other brokers.
func (c *Client) askAnyBroker(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp, err := c.AskSeed(ctx, req)
	if err == nil || ctx.Err() != nil {
		return resp, err
	}
	return c.Client.Request(ctx, req)
}

// AskSeed sends a request to the seed in use. If that fails, later requests go to a seed that responds.
func (c *Client) AskSeed(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp, err := send(ctx, responseTimeout, c.SeedBrokers()[0], req)
	if err != nil {
		c.seeds.replace(ctx, c.Client)
	}
	return resp, err
}

// send sends a request to a broker, and once more if the broker has closed the connection, as it does with idle ones.
func send(ctx context.Context, timeout time.Duration, broker *kgo.Broker, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := dns.WithTimeout(ctx, timeout)
	defer cancel()

	resp, err := broker.Request(ctx, req)
	if kgo.IsRetryableBrokerErr(err) && !isTimeout(err) {
		return broker.Request(ctx, req)
	}
	return resp, err
}

func isTimeout(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)
}

// askBroker sends a request to the broker with this id.
func (c *Client) askBroker(ctx context.Context, node int32, req kmsg.Request) (kmsg.Response, error) {
	return c.askBrokerWithin(ctx, responseTimeout, node, req)
}

// askBrokerWithin is askBroker with another time limit.
func (c *Client) askBrokerWithin(
	ctx context.Context, timeout time.Duration, node int32, req kmsg.Request,
) (kmsg.Response, error) {
	resp, err := send(ctx, timeout, c.Broker(int(node)), req)
	if isTimeout(err) {
		return nil, fmt.Errorf("broker %d does not respond: %w", node, err)
	}
	return resp, err
}

// checkVersion returns UNSUPPORTED_VERSION unless a broker serves a request in this version or a later one.
func (c *Client) checkVersion(ctx context.Context, node int32, key, version int16) error {
	c.mu.Lock()
	versions := c.versions[node]
	c.mu.Unlock()

	if versions == nil {
		resp, err := c.askBroker(ctx, node, VersionsRequest())
		if err != nil {
			return err
		}
		versions = kversion.FromApiVersionsResponse(resp.(*kmsg.ApiVersionsResponse))

		c.mu.Lock()
		c.versions[node] = versions
		c.mu.Unlock()
	}

	if newest, served := versions.LookupMaxKeyVersion(key); !served || newest < version {
		return kerr.UnsupportedVersion
	}
	return nil
}

// VersionsRequest returns an ApiVersions request. Kafka rejects one that does not name the client's software.
func VersionsRequest() *kmsg.ApiVersionsRequest {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName = softwareName
	req.ClientSoftwareVersion = softwareVersion
	return req
}

// metadataRequest returns a request for the brokers and the given topics.
func metadataRequest(topics ...string) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	return req
}
