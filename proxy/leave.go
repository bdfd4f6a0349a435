package proxy

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A sidecar that is stopping leaves the group for each member whose application has exited, so that the others need not
// wait for its session to expire. A sidecar that keeps running does not: the application may restart and take the
// member's place without a rebalance (departures.go).
const (
	// exitedAfter is how long a client that has closed all its connections must stay away to count as exited.
	exitedAfter      = 500 * time.Millisecond
	exitPollInterval = 50 * time.Millisecond
	maxLeaves        = 64          // in flight
	leaveTimeout     = time.Second // after which the client is checked again, because it may have returned
)

// WatchExits removes members from their groups as their applications exit, until ctx is done or the proxy stops.
func (p *Proxy) WatchExits(ctx context.Context) {
	for p.awaitExitPoll(ctx) {
		p.RemoveExited(ctx)
	}
}

// RemoveExited removes the members whose applications have exited. It retries until ctx is done or the proxy stops.
func (p *Proxy) RemoveExited(ctx context.Context) {
	for {
		anyAbandoned := p.tryRemoveExited(ctx)
		if !anyAbandoned || !p.awaitExitPoll(ctx) {
			return
		}
	}
}

// awaitExitPoll waits until the next check for exits is due. It returns false if ctx is done or the proxy has stopped.
func (p *Proxy) awaitExitPoll(ctx context.Context) bool {
	select {
	case <-time.After(exitPollInterval):
		return p.ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// tryRemoveExited makes one attempt, and reports whether any member was without a client.
func (p *Proxy) tryRemoveExited(ctx context.Context) bool {
	p.leaveMu.Lock()
	defer p.leaveMu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()

	abandoned := p.clients.abandonedMembers(time.Now())
	var leaves sync.WaitGroup
	started := 0
	for key, m := range abandoned {
		mayReconnect := time.Since(m.goneAt) < exitedAfter
		if mayReconnect || started == maxLeaves {
			continue
		}

		started++
		leaves.Go(func() {
			err := p.leave(ctx, key, m)
			shouldRetry := ctx.Err() != nil || kerr.IsRetriable(err)
			if !shouldRetry {
				p.clients.forgetMember(key)
			}
		})
	}
	leaves.Wait()
	return len(abandoned) > 0
}

// leave removes a member as an administrator would, which works for both protocols.
func (p *Proxy) leave(ctx context.Context, key memberKey, m ownMember) error {
	// A static member must keep its place. KIP-848 heartbeats may omit the instance id, so only the coordinator knows
	// whether this is one.
	if m.kip848 {
		if dynamic, err := p.isDynamicConsumer(ctx, key); !dynamic {
			return err
		}
	}

	resp, err := p.Ask(ctx, &kmsg.LeaveGroupRequest{
		Version: 5, Group: key.group,
		Members: []kmsg.LeaveGroupRequestMember{{MemberID: key.id, Reason: new(core.ExitReason)}},
	})
	if err != nil {
		return err
	}

	if err := kerr.ErrorForCode(api.FirstError(resp)); err != nil {
		return err
	}
	p.logger.Info("left the group for an application that has exited", "group", key.group, "member", key.id)
	return nil
}

// isDynamicConsumer reports whether a KIP-848 group has the member, without an instance id.
func (p *Proxy) isDynamicConsumer(ctx context.Context, key memberKey) (bool, error) {
	resp, err := p.Ask(ctx, &kmsg.ConsumerGroupDescribeRequest{Groups: []string{key.group}})
	if err != nil {
		return false, err
	}
	matches := func(m kmsg.ConsumerGroupDescribeResponseGroupMember) bool {
		return m.MemberID == key.id && m.InstanceID == nil
	}
	groups := resp.(*kmsg.ConsumerGroupDescribeResponse).Groups
	isDynamic := len(groups) == 1 && slices.ContainsFunc(groups[0].Members, matches)
	return isDynamic, kerr.ErrorForCode(api.FirstError(resp))
}
