package upstream

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// joinVersion is the JoinGroup version in groupVersions.
const joinVersion = 7

// groupVersions returns the maximum API versions for group requests. They are those of Kafka 2.8, which all later
// brokers support, and in which offset requests use topic names and cover one group. Two additions are ListGroups v5,
// for group types, and the transaction listing APIs of Kafka 3.0.
func groupVersions() *kversion.Versions {
	v := kversion.V2_8_0()
	v.SetMaxKeyVersion(int16(kmsg.ListGroups), 5)
	v.SetMaxKeyVersion(int16(kmsg.ListTransactions), 0)
	v.SetMaxKeyVersion(int16(kmsg.DescribeTransactions), 0)
	return v
}

// Request sends req to the appropriate broker: group and offset requests go to the group's coordinator. The response
// may contain Kafka error codes. If there is no usable response, the error is [ErrLoginRequired], [ErrLoginRejected],
// [auth.ErrThrottled], [api.ErrUndecodable], UNSUPPORTED_VERSION if the upstream lacks the API, or a network error.
//
// A DeleteGroups must name exactly one group. The caller must not modify req afterwards, because it may still be in use
// if ctx is done.
func (c *Client) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if err := ctx.Err(); err != nil { // kgo would still look up the coordinator, in goroutines that outlive the call
		return nil, err
	}
	response, err := c.sendUntilDone(ctx, req)
	if errors.Is(err, kerr.GroupAuthorizationFailed) || api.HasError(response, kerr.GroupAuthorizationFailed.Code) {
		// Amazon MSK also says this on a connection whose credentials have expired. A denial lets a group start without
		// its offsets, so it counts only if a recent login gets it too.
		if c.security.UsesSASL() && c.groupClients.renew() {
			c.relays.renew()
		}
		response, err = c.sendUntilDone(ctx, req)
	}
	err = c.classifyError(ctx, req, err)
	if errors.Is(err, api.ErrUndecodable) {
		if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok && fetch.Topics == nil && len(fetch.Groups) == 0 {
			return c.fetchByName(ctx, fetch)
		}
		return nil, err // drop kgo's partly decoded response
	}
	if kafkaErr := (*kerr.Error)(nil); err != nil && !errors.As(err, &kafkaErr) {
		c.groupClients.needsRefresh.Store(true)
		c.RequestRefresh() // so that Err reports the failure soon
	}
	return response, err
}

// cancelGrace is how long kgo gets to return the partial results of a cancelled request.
const cancelGrace = 200 * time.Millisecond

// sendUntilDone is like send, but returns soon after ctx is done. kgo ignores ctx while it waits for a new connection
// to a broker that hangs.
func (c *Client) sendUntilDone(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	type result struct {
		response kmsg.Response
		err      error
	}
	done := make(chan result, 1)
	go func() {
		response, err := c.send(ctx, req)
		done <- result{response, err}
	}()
	select {
	case r := <-done:
		return r.response, r.err
	case <-ctx.Done():
	}
	select {
	case r := <-done:
		return r.response, r.err
	case <-time.After(cancelGrace):
		return nil, ctx.Err()
	}
}

func (c *Client) send(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	// These APIs are newer than groupVersions.
	if api.TraitsOf(req).Strategy == api.Relay || req.Key() == int16(kmsg.ConsumerGroupDescribe) {
		return c.requestCoordinator(ctx, "", req)
	}
	if join, joins := req.(*kmsg.JoinGroupRequest); joins {
		return c.join(ctx, join)
	}
	if response, err := c.sendUrgently(ctx, req); !errors.Is(err, errUsualWay) {
		return response, err
	}
	if isUnfenced(req) {
		return c.sendUnfenced(ctx, req)
	}
	if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok && len(fetch.Topics) > 0 {
		req = withDummyTopicIDs(fetch)
	}
	response, err := c.sendPooled(ctx, req)
	if groups := api.GroupsOf(req); errors.Is(err, errTruncated) && len(groups) > 0 {
		// kgo returns the same error if it could not decode its own FindCoordinator response.
		if _, lookupErr := c.coordinatorOf(ctx, groups[0]); errors.Is(lookupErr, api.ErrUndecodable) {
			return nil, lookupErr
		}
	}
	return response, err
}

// sendPooled sends req with kgo, and again if a broker had closed the pooled connection. kgo does that itself, except
// in the coordinator lookup of a request that can name several groups.
// It allows one retry per broker and seed, because each may have a closed connection.
func (c *Client) sendPooled(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	until := time.Now().Add(resendWindow)
	for retries := len(c.Brokers().Brokers) + len(c.seeds); ; retries-- {
		response, err := c.groupClients.get().Request(ctx, req)
		_, newConnection := errors.AsType[*kgo.ErrFirstReadEOF](err)
		pooledWasClosed := isClosedByPeer(err) && !newConnection
		if !pooledWasClosed || retries == 0 || time.Now().After(until) || ctx.Err() != nil {
			return response, err
		}
	}
}

// resendWindow is how long sendPooled retries. kgo's requestRetries take longer, so a request that exhausts them is not
// sent again.
const resendWindow = time.Second

// withDummyTopicIDs keeps kgo from looking up the ids of a request's topics. Otherwise each concurrent request would
// download the topics' metadata. The dummy ids are never sent, because the OffsetFetch version in groupVersions uses
// names.
func withDummyTopicIDs(req *kmsg.OffsetFetchRequest) *kmsg.OffsetFetchRequest {
	group := kmsg.NewOffsetFetchRequestGroup()
	group.Group = req.Group
	for _, t := range req.Topics {
		group.Topics = append(group.Topics,
			kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, TopicID: [16]byte{1}, Partitions: t.Partitions})
	}
	withIDs := *req
	withIDs.Groups = []kmsg.OffsetFetchRequestGroup{group}
	return &withIDs
}

// join sends a JoinGroup on a dedicated connection. Its response can take seconds and would delay other requests.
func (c *Client) join(ctx context.Context, req *kmsg.JoinGroupRequest) (kmsg.Response, error) {
	wait := time.Duration(max(req.RebalanceTimeoutMillis, req.SessionTimeoutMillis)) * time.Millisecond
	ctx, cancel := dns.WithTimeout(ctx, wait+requestTimeout)
	defer cancel()
	req.Version = joinVersion
	return c.requestCoordinator(ctx, cmp.Or(api.ClientIDOf(ctx), c.config.ClientID), req)
}

// requestCoordinator sends a single-group request to that group's coordinator. API versions are negotiated per
// connection, because brokers may run different versions.
func (c *Client) requestCoordinator(ctx context.Context, clientID string, req kmsg.Request) (kmsg.Response, error) {
	return c.Relay(ctx, clientID, api.GroupsOf(req)[0], req, time.Time{})
}
