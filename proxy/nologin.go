package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A sidecar without a login cannot import or claim groups, but a client with its own login still gets records. So when
// such a client first uses a group on a connection, the proxy looks the group up over that connection. The group is not
// served if it has members upstream, or has offsets upstream and none in the sidecars.
//
// Only a group's upstream coordinator can tell, so FindCoordinator sends these clients to that broker's listener.

const (
	maxCheckedGroups = 1024        // remembered per connection
	refusalDelay     = time.Second // clients retry at once, and each attempt costs several upstream requests
)

// checksGroups reports whether the client has logged in itself, behind a sidecar that lacks a login.
func (c *conn) checksGroups() bool {
	return c.saslPassthrough && c.acls == nil && c.proxy.config.Authenticate == nil && c.proxy.config.Imports != nil
}

// uncheckedGroups returns the groups that must be looked up before a request is served.
func (c *conn) uncheckedGroups(req kmsg.Request) []string {
	if !c.checksGroups() {
		return nil
	}

	traits := api.TraitsOf(req)
	joins, _ := api.Joins(req)
	startsToUseGroup := joins || traits.Commits || traits.Fetches
	if traits.UpstreamOnly() || !startsToUseGroup {
		return nil
	}

	return slices.DeleteFunc(slices.Clone(api.GroupsOf(req)), func(id string) bool {
		return c.checkedGroups[id] || !c.proxy.config.Imports(id)
	})
}

// checkGroups returns the response that refuses a request, or nil if all its groups may be served.
func (c *conn) checkGroups(h wire.RequestHeader, req kmsg.Request, ids []string) (kmsg.Response, error) {
	for _, id := range ids {
		upstream := &asClient{conn: c, header: h}
		why, cause := c.whyNotServed(upstream, id)
		if upstream.broken != nil {
			return nil, upstream.broken
		}
		if why != "" {
			return c.refuseGroup(h, req, id, why, cause)
		}

		if c.checkedGroups == nil || len(c.checkedGroups) >= maxCheckedGroups {
			c.checkedGroups = map[string]bool{}
		}
		c.checkedGroups[id] = true
	}

	// A client that has disconnected during the lookups may have sent a newer commit since, which this would overwrite.
	if hungUp(c.client) {
		return nil, net.ErrClosed
	}
	return nil, nil
}

// refuseGroup reports the result of whyNotServed to the coordinator, and returns the error response after refusalDelay.
func (c *conn) refuseGroup(h wire.RequestHeader, req kmsg.Request, id, why string, cause error) (kmsg.Response, error) {
	code := api.WaitCode(req)
	if api.IsDenied(cause) {
		code = kerr.GroupAuthorizationFailed.Code
	}

	sender := c.clientOf(h)
	rejection := core.NewRejection(req, &sender, code, core.RejectOther)
	rejection.Group = id
	rejection.Why = why
	rejection.Hint = api.LoginHint
	c.proxy.backend().Coordinator.Refused(rejection)
	c.pause(refusalDelay)

	// The lookup needs another broker. A disconnect is the only signal after which every client finds it.
	if errors.Is(cause, kerr.NotCoordinator) {
		return nil, errUpstreamClosed
	}
	return api.ErrorResponse(req, code), nil
}

// whyNotServed returns why the sidecars must not serve a group, or "". cause is the error of the lookup, if any.
func (c *conn) whyNotServed(upstream *asClient, id string) (why string, cause error) {
	const noLogin = ", and the sidecar has no login of its own"
	g, describeErr := lookup.Describe(c.ctx, upstream, id)
	offsets, fetchErr := lookup.FetchOffsets(c.ctx, upstream, id)
	err := cmp.Or(fetchErr, describeErr)

	switch {
	case g.HasConsumers():
		why = "the group has members in the upstream cluster" + noLogin
	case len(g.Members) > 0 || slices.ContainsFunc(offsets, hasOffset):
		// Members that are not consumers are placeholders, so other sidecars have claimed the group.
		why = "the group has offsets in the upstream cluster" + noLogin
	case err == nil, api.IsDenied(err) && !c.proxy.config.RequireImport:
		return "", nil
	default:
		why = fmt.Sprintf("the group's upstream offsets cannot be read with the client's login (%v)%s", err, noLogin)
	}

	// A group that has offsets in the sidecars resumes from those, so only direct consumers stand in its way.
	// This fetch also shows the active sidecar that the group needs a login, for its status and reports.
	local, _ := lookup.FetchOffsets(c.ctx, asSidecar{c.proxy}, id)
	if !g.HasConsumers() && slices.ContainsFunc(local, hasOffset) {
		return "", nil
	}
	return why, err
}

func hasOffset(o core.Offset) bool { return o.Offset >= 0 }

// findUpstreamCoordinator is like findGroupCoordinator, but names a group's upstream coordinator if it has one.
func (c *conn) findUpstreamCoordinator(h wire.RequestHeader, req *kmsg.FindCoordinatorRequest) (kmsg.Response, error) {
	response, err := c.roundTripAsClient(h, req)
	if err != nil {
		return nil, err
	}

	resp := response.(*kmsg.FindCoordinatorResponse)
	table := &c.proxy.table
	if req.Version < firstBatchedLookup {
		resp.Coordinators = []kmsg.FindCoordinatorResponseCoordinator{
			{Key: req.CoordinatorKey, NodeID: resp.NodeID, Host: resp.Host, Port: resp.Port, ErrorCode: resp.ErrorCode},
		}
	}

	nodes := map[string]int32{}
	for _, found := range resp.Coordinators {
		if found.ErrorCode == 0 {
			table.learnBrokers([]wire.Endpoint{{ID: found.NodeID, Host: found.Host, Port: found.Port}}, someBrokers)
			nodes[found.Key] = found.NodeID
		}
	}

	return findGroupCoordinator(req, func(id string) (node int32, host string, port int32, ok bool) {
		if node, ok = nodes[id]; !ok {
			return table.coordinatorOf(id)
		}
		host, port, ok = table.advertise(node)
		return node, host, port, ok
	}), nil
}

// maxFetchOfOneGroup is the last OffsetFetch version without a list of groups.
const maxFetchOfOneGroup = 7

// asClient is an api.Requester that uses a client's upstream connection. The reader must wait for its requests.
type asClient struct {
	conn   *conn
	header wire.RequestHeader
	mu     sync.Mutex
	broken error // why the connection must close
}

// Request sends req in a version that the client's broker supports. Calls take turns, because each acts as the reader.
func (u *asClient) Request(_ context.Context, req kmsg.Request) (response kmsg.Response, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()

	broker := u.conn.proxy.table.versionInfo(u.conn.listener.node).upstream
	if u.broken != nil || broker == nil {
		return nil, errUpstreamUnreachable
	}

	i := slices.IndexFunc(broker.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == req.Key() })

	// The broker would close the connection on a request that it does not advertise.
	if i < 0 {
		return nil, kerr.UnsupportedVersion
	}

	req.SetVersion(min(broker.ApiKeys[i].MaxVersion, req.MaxVersion(), maxFetchOfOneGroup))
	response, u.broken = u.conn.roundTripAsClient(u.header, req)
	return response, u.broken
}

// asSidecar is an api.Requester that asks the active sidecar instead.
type asSidecar struct{ proxy *Proxy }

func (s asSidecar) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	req.SetVersion(maxFetchOfOneGroup)
	return s.proxy.Ask(ctx, req)
}
