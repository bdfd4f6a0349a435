package upstream

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// joinVersion is that of groupVersions.
const joinVersion = 7

// groupVersions are those of requests to the upstream's group coordinator: Kafka 2.8's, which all later ones know, with offsets
// by topic name and one group per request; the list of groups with types; and the answers of Kafka 3.0 and later about
// transactions.
func groupVersions() *kversion.Versions {
	v := kversion.V2_8_0()
	v.SetMaxKeyVersion(int16(kmsg.ListGroups), 5)
	v.SetMaxKeyVersion(int16(kmsg.ListTransactions), 0)
	v.SetMaxKeyVersion(int16(kmsg.DescribeTransactions), 0)
	return v
}

// Request sends a request to the right broker: group and offset requests go to the group's coordinator. The response may
// hold Kafka errors. Without a usable response there is an error: [ErrLoginRequired], [ErrLoginRejected],
// [api.ErrUndecodable], UNSUPPORTED_VERSION if the upstream does not know the request, or a network error.
func (c *Client) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if err := ctx.Err(); err != nil { // kgo would still search for the coordinator, with goroutines that outlive the call
		return nil, err
	}
	response, err := c.send(ctx, req)
	err = c.classify(ctx, req, err)
	if errors.Is(err, api.ErrUndecodable) {
		if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok && fetch.Topics == nil && len(fetch.Groups) == 0 {
			return c.fetchByName(ctx, fetch)
		}
		return nil, err // kgo also returns the part that it has decoded
	}
	if answered := (*kerr.Error)(nil); err != nil && !errors.As(err, &answered) {
		c.Nudge() // status should soon show it
	}
	return response, err
}

func (c *Client) send(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if api.Is(req).Served == api.Relay || req.Key() == int16(kmsg.ConsumerGroupDescribe) { // newer than groupVersions
		return c.requestCoordinator(ctx, "", req)
	}
	if join, joins := req.(*kmsg.JoinGroupRequest); joins {
		return c.join(ctx, join)
	}
	response, err := c.groups.get().Request(ctx, req)
	if groups := api.GroupsOf(req); errors.Is(err, errTruncated) && len(groups) > 0 {
		// kgo returns the same error if it could not decode its own FindCoordinator response.
		if _, lookupErr := c.coordinatorOf(ctx, groups[0]); errors.Is(lookupErr, api.ErrUndecodable) {
			return nil, lookupErr
		}
	}
	return response, err
}

// join sends a JoinGroup over a connection that it has for itself: it may be answered after seconds, and would delay others.
func (c *Client) join(ctx context.Context, req *kmsg.JoinGroupRequest) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(req.RebalanceTimeoutMillis)*time.Millisecond+requestTimeout)
	defer cancel()
	req.Version = joinVersion
	return c.requestCoordinator(ctx, c.config.ClientID, req)
}

// requestCoordinator sends a request for one group to its coordinator. That broker's versions are requested at each connection, as
// others may have other ones.
func (c *Client) requestCoordinator(ctx context.Context, clientID string, req kmsg.Request) (kmsg.Response, error) {
	id := api.GroupsOf(req)[0]
	response, err := c.Relay(ctx, clientID, id, req, time.Time{})
	if err != nil {
		return nil, err
	}
	if api.HasError(response, kerr.NotCoordinator.Code) {
		c.relays.forget(id)
	}
	return response, nil
}
