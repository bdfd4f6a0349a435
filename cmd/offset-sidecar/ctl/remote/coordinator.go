package remote

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// NoCoordinator stands for the broker of a group whose coordinator cannot be found.
const NoCoordinator = -1

// firstBatchedFetch is the version from which an OffsetFetch names several groups (Kafka 3.0).
const firstBatchedFetch = 8

// singleFetch is an OffsetFetch in a version that names one group.
type singleFetch struct{ *kmsg.OffsetFetchRequest }

func (singleFetch) MaxVersion() int16 { return firstBatchedFetch - 1 }

// askCoordinator sends a request to its group's coordinator, and waits up to RetryTimeout for that to be available.
// A command waits that long only once for each broker, or its groups would hold up all the others.
func (c *Client) askCoordinator(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	id := api.GroupsOf(req)[0]
	if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok {
		req = singleFetch{fetch}
	}
	deadline := time.Now().Add(RetryTimeout)

	for {
		var resp kmsg.Response
		node, err := c.findCoordinator(ctx, id)
		if err == nil {
			resp, err = c.tryCoordinator(ctx, node, req)
		}
		failure := err
		if err == nil {
			failure = kerr.ErrorForCode(api.FirstError(resp))
		}

		isFinal := failure == nil || api.IsRejection(failure)
		if isFinal || ctx.Err() != nil {
			return resp, err
		}
		c.forgetCoordinator(id)
		if time.Now().After(deadline) {
			c.giveUpOn(node, failure)
		}
		if c.whyGivenUp(node) != nil || !sleep.For(ctx, retryInterval) {
			return resp, err
		}
	}
}

func (c *Client) tryCoordinator(ctx context.Context, node int32, req kmsg.Request) (kmsg.Response, error) {
	if err := c.whyGivenUp(node); isUnreachable(err) {
		return nil, err
	}

	// Older brokers lack the requests for the newer types of group, and kgo does not export its error for that.
	if req.Key() >= kmsg.ConsumerGroupDescribe.Int16() {
		if err := c.checkVersion(ctx, node, req.Key(), 0); err != nil {
			return nil, err
		}
	}

	resp, err := c.askBroker(ctx, node, req)
	if isUnreachable(err) {
		// The broker may have a new address.
		c.ForceMetadataRefresh()
	}
	return resp, err
}

func (c *Client) findCoordinator(ctx context.Context, id string) (int32, error) {
	c.mu.Lock()
	node, known := c.coordinators[id]
	c.mu.Unlock()
	if known {
		return node, nil
	}

	req := &kmsg.FindCoordinatorRequest{CoordinatorKey: id, CoordinatorKeys: []string{id}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return NoCoordinator, err
	}
	found := kmsg.FindCoordinatorResponseCoordinator{NodeID: resp.NodeID, ErrorCode: resp.ErrorCode}
	if len(resp.Coordinators) > 0 {
		found = resp.Coordinators[0]
	}
	if found.ErrorCode != 0 {
		return NoCoordinator, kerr.ErrorForCode(found.ErrorCode)
	}

	c.rememberCoordinator(id, found.NodeID)
	return found.NodeID, nil
}

func (c *Client) rememberCoordinator(id string, node int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.coordinators[id] = node
}

func (c *Client) forgetCoordinator(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.coordinators, id)
}

func (c *Client) giveUpOn(node int32, why error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.exhausted[node] = why
}

func (c *Client) whyGivenUp(node int32) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.exhausted[node]
}
