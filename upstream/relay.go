package upstream

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits of the relay connection pool.
const (
	relayIdleTimeout  = 30 * time.Second // how long an unused connection is kept
	maxIdleRelayConns = 256

	// pacedDialInterval spaces the connections that claims open. Confluent Cloud's smallest clusters allow five a second,
	// and the application needs some of them.
	pacedDialInterval = time.Second / 3

	// coordinatorCacheTTL is how long a group's coordinator is cached. A broker that is cut off from its cluster still
	// names itself as the coordinator and serves old offsets, but cannot write. So only a successful commit or
	// rebalance renews the entry.
	coordinatorCacheTTL = 15 * time.Second
	// expiredCoordinatorTTL is how much longer the entry is kept for urgent requests and unfenced writes. Like kgo,
	// they trust it as long as its broker is listed.
	expiredCoordinatorTTL = time.Minute
)

// errSendDeadline means that the send deadline had passed, so the request was not sent.
var errSendDeadline = fmt.Errorf("request expired before it was sent: %w", os.ErrDeadlineExceeded)

// relayPool pools connections to upstream group coordinators. A broker handles the requests on a connection in order,
// and JoinGroup and SyncGroup block until other members arrive, so each connection carries one request at a time.
type relayPool struct {
	mu           sync.Mutex
	idle         []*relayConn                 // most recently used last
	coordinators map[string]cachedCoordinator // by group
	sweptAt      time.Time                    // when the expired coordinators were last removed
	renewedAt    time.Time                    // older connections may have an expired login
	closed       bool

	pacing      chan struct{} // held by the first request that waits in getPaced
	pacedDialAt time.Time     // when the next one may dial
}

// cachedCoordinator is the address of a group's coordinator, with its expiry time.
type cachedCoordinator struct {
	addr  string
	until time.Time
	// generation is that of the group's last successful SyncGroup. Only the first SyncGroup of a generation writes to
	// the broker's log, so only that one proves that the broker is still the coordinator.
	generation int32
}

// relayConn is a connection to a broker that carries one request at a time.
type relayConn struct {
	net.Conn
	addr     string
	versions map[int16]int16 // the broker's maximum version, by API key
	dialedAt time.Time
	lastUsed time.Time
	retireAt time.Time // well before the broker ends the SASL session (KIP-368); zero for never
}

// Relay forwards a client's request to the group's upstream coordinator, keeping its version and client id. If the
// broker does not support that version, the request is downgraded and the response is converted back.
//
// A request that has not been sent by sendBy is dropped with os.ErrDeadlineExceeded. The zero time means no deadline.
func (c *Client) Relay(
	ctx context.Context, clientID, group string, req kmsg.Request, sendBy time.Time,
) (kmsg.Response, error) {
	lookUp := c.coordinatorOf
	if api.IsUrgent(ctx) {
		lookUp = c.lastCoordinatorOf
	}
	addr, err := lookUp(ctx, group)
	if err != nil {
		return nil, fmt.Errorf("find upstream group coordinator: %w", err)
	}
	for {
		conn, fresh, err := c.relayConnTo(ctx, addr)
		if err != nil {
			c.relays.noteOutcome(group, addr, req, nil)
			return nil, err
		}
		response, err := c.relayOnConn(ctx, conn, clientID, req, sendBy)
		if unsent := (*kerr.Error)(nil); err == nil || errors.As(err, &unsent) || errors.Is(err, errSendDeadline) {
			c.relays.put(conn)
			if err == nil {
				c.relays.noteOutcome(group, addr, req, response)
			}
			return response, err
		}
		_ = conn.Close()
		if fresh || ctx.Err() != nil || api.IsIncrementalHeartbeat(req) {
			c.relays.noteOutcome(group, addr, req, nil)
			return nil, c.classifyError(ctx, req, err)
		}
		// The broker may have closed the pooled connection while it was idle, so retry on another.
	}
}

// lastCoordinatorOf is like coordinatorOf, but accepts an expired address while its broker is listed.
func (c *Client) lastCoordinatorOf(ctx context.Context, group string) (string, error) {
	if cached := c.relays.cachedFor(group); time.Since(cached.until) < expiredCoordinatorTTL && c.isListed(cached.addr) {
		return cached.addr, nil
	}
	return c.coordinatorOf(ctx, group)
}

// coordinatorOf returns the address of a group's coordinator.
func (c *Client) coordinatorOf(ctx context.Context, group string) (string, error) {
	if cached := c.relays.cachedFor(group); time.Now().Before(cached.until) {
		return cached.addr, nil
	}

	addr, err := c.findCoordinator(ctx, group)
	if err != nil {
		return "", err
	}

	c.relays.mu.Lock()
	defer c.relays.mu.Unlock()
	now := time.Now()
	c.relays.forgetExpiredCoordinators(now)
	cached := c.relays.coordinators[group]
	if now.Before(cached.until) { // a concurrent lookup finished first
		return cached.addr, nil
	}
	if c.relays.coordinators == nil {
		c.relays.coordinators = map[string]cachedCoordinator{}
	}
	c.relays.coordinators[group] = cachedCoordinator{
		addr:       addr,
		until:      now.Add(coordinatorCacheTTL),
		generation: cached.generation,
	}
	return addr, nil
}

// cachedFor returns a group's entry, or the zero value.
func (r *relayPool) cachedFor(group string) cachedCoordinator {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.coordinators[group]
}

// forgetExpiredCoordinators removes those that not even lastCoordinatorOf may use. It does so at most once a second,
// because thousands of new groups may each call it. The caller holds mu.
func (r *relayPool) forgetExpiredCoordinators(now time.Time) {
	if now.Sub(r.sweptAt) < time.Second {
		return
	}
	r.sweptAt = now
	for id, cached := range r.coordinators {
		if now.Sub(cached.until) >= expiredCoordinatorTTL {
			delete(r.coordinators, id)
		}
	}
}

// findCoordinator asks the upstream cluster for the address of a group's coordinator.
func (c *Client) findCoordinator(ctx context.Context, group string) (string, error) {
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.CoordinatorKey = group
	req.CoordinatorKeys = []string{group}
	response, err := c.askAnyBroker(ctx, req)
	if err != nil {
		return "", c.classifyError(ctx, req, err)
	}

	// From v4, the coordinator is in a list instead of at the top level (KIP-699).
	resp := response.(*kmsg.FindCoordinatorResponse)
	found := kmsg.FindCoordinatorResponseCoordinator{ErrorCode: resp.ErrorCode, Host: resp.Host, Port: resp.Port}
	if len(resp.Coordinators) == 1 {
		found = resp.Coordinators[0]
	}
	if found.ErrorCode != 0 {
		return "", kerr.ErrorForCode(found.ErrorCode)
	}
	return net.JoinHostPort(found.Host, strconv.Itoa(int(found.Port))), nil
}

// noteOutcome renews or drops a group's cached coordinator after a request to addr. response is nil if there was none.
func (r *relayPool) noteOutcome(group, addr string, req kmsg.Request, response kmsg.Response) {
	gone := response == nil || coordinatorGone(response)
	syncGroup, isSync := req.(*kmsg.SyncGroupRequest)

	r.mu.Lock()
	defer r.mu.Unlock()
	cached, known := r.coordinators[group] // it may have been evicted while the request waited
	isFirstSync := isSync && syncGroup.Generation != cached.generation
	writes := api.TraitsOf(req).Commits || isFirstSync
	switch {
	case known && cached.addr != addr: // it has changed since
	case gone:
		delete(r.coordinators, group)
	case writes && api.HasError(response, 0):
		cached.addr = addr
		cached.until = time.Now().Add(coordinatorCacheTTL)
		if isSync {
			cached.generation = syncGroup.Generation
		}
		r.coordinators[group] = cached
	}
}

// coordinatorGone reports whether a response tells the client to look up the coordinator again.
func coordinatorGone(response kmsg.Response) (gone bool) {
	check := func(code int16) bool {
		switch code {
		case kerr.NotCoordinator.Code, kerr.CoordinatorNotAvailable.Code, kerr.RequestTimedOut.Code:
			gone = true
		}
		return !gone
	}
	api.EachError(response, check)
	if fetch, ok := response.(*kmsg.OffsetFetchResponse); ok { // v1 has only per-partition errors
		api.EachFetched(fetch, func(_ api.FetchedTopic, p *api.FetchedPartition) { check(p.ErrorCode) })
	}
	return gone
}

// put returns a healthy connection to the pool, and closes connections that are surplus or have been idle too long.
func (r *relayPool) put(conn *relayConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed || conn.dialedAt.Before(r.renewedAt) {
		_ = conn.Close()
		return
	}
	now := time.Now()
	conn.lastUsed = now
	r.idle = append(r.idle, conn)
	for len(r.idle) > maxIdleRelayConns || now.Sub(r.idle[0].lastUsed) > relayIdleTimeout {
		_ = r.idle[0].Close()
		r.idle = slices.Delete(r.idle, 0, 1)
	}
}

// get removes and returns the most recently used connection to addr, or nil if there is none.
func (r *relayPool) get(addr string) *relayConn {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, conn := range slices.Backward(r.idle) {
		if conn.addr == addr && time.Since(conn.lastUsed) <= relayIdleTimeout &&
			(conn.retireAt.IsZero() || time.Now().Before(conn.retireAt)) {
			r.idle = slices.Delete(r.idle, i, i+1)
			return conn
		}
	}
	return nil
}

// getPaced is like get, but returns nil at most once per pacedDialInterval, or when ctx is done.
func (r *relayPool) getPaced(ctx context.Context, addr string) *relayConn {
	select {
	case r.pacing <- struct{}{}:
		defer func() { <-r.pacing }()
	case <-ctx.Done():
		return nil
	}
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		if conn := r.get(addr); conn != nil {
			return conn
		}
		if now := time.Now(); !now.Before(r.pacedDialAt) {
			r.pacedDialAt = now.Add(pacedDialInterval)
			break
		}
	}
	return nil
}

func (r *relayPool) close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.renew()
}

// renew closes the idle connections, and the others when their requests end.
func (r *relayPool) renew() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.renewedAt = time.Now()
	for _, conn := range r.idle {
		_ = conn.Close()
	}
	r.idle = nil
}

// relayConnTo returns a connection to addr for the caller's exclusive use. fresh reports whether it was newly dialed.
func (c *Client) relayConnTo(ctx context.Context, addr string) (conn *relayConn, fresh bool, err error) {
	if api.IsPaced(ctx) {
		conn = c.relays.getPaced(ctx, addr)
	} else {
		conn = c.relays.get(addr)
	}
	if conn != nil {
		return conn, false, nil
	}
	dialedAt := time.Now()
	raw, err := c.dial(ctx, "tcp", addr)
	if err != nil {
		return nil, true, err
	}
	expiry, err := c.security.Authenticate(ctx, raw, addr)
	if err != nil {
		_ = raw.Close()
		return nil, true, err
	}
	conn = &relayConn{Conn: raw, addr: addr, dialedAt: dialedAt}
	if !expiry.IsZero() {
		conn.retireAt = time.Now().Add(time.Until(expiry) / 2)
	}
	req := kmsg.NewPtrApiVersionsRequest() // version 0, which all brokers support
	sentAt := time.Now()
	response, err := conn.roundTrip(ctx, "", req, time.Time{})
	if err != nil {
		_ = conn.Close()
		return nil, true, err
	}
	c.pace.noteRoundTrip(time.Since(sentAt))
	conn.versions = map[int16]int16{}
	for _, k := range response.(*kmsg.ApiVersionsResponse).ApiKeys {
		conn.versions[k.ApiKey] = k.MaxVersion
	}
	return conn, true, nil
}

func (c *Client) relayOnConn(
	ctx context.Context, conn *relayConn, clientID string, req kmsg.Request, sendBy time.Time,
) (kmsg.Response, error) {
	newest, known := conn.versions[req.Key()]
	version := req.GetVersion()
	if !known {
		return nil, kerr.UnsupportedVersion
	}
	if newest >= version {
		return conn.roundTrip(ctx, clientID, req, sendBy)
	}
	older, err := c.downgradeRequest(req, newest)
	if err != nil {
		return nil, err
	}
	response, err := conn.roundTrip(ctx, clientID, older, sendBy)
	if err != nil {
		return nil, err
	}
	if unknown := c.topicsWithoutID(response, req); len(unknown) > 0 {
		if err := c.RefreshUrgently(ctx, unknown, nil); err != nil {
			return nil, err
		}
	}
	c.upgradeResponse(response, req)
	return response, nil
}

// topicsWithoutID returns the topics of a downgraded OffsetFetch that are not cached, if the client expects their ids. It
// would take their offsets for missing.
func (c *Client) topicsWithoutID(response kmsg.Response, req kmsg.Request) (unknown []string) {
	const firstFetchByID = 10
	fetched, isFetch := response.(*kmsg.OffsetFetchResponse)
	if !isFetch || req.GetVersion() < firstFetchByID {
		return nil
	}

	var names []string
	for _, t := range fetched.Topics {
		names = append(names, t.Topic)
	}
	for _, g := range fetched.Groups {
		for _, t := range g.Topics {
			names = append(names, t.Topic)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		_, _, isKnown := c.Topic(name)
		return isKnown
	})
}

// roundTrip sends a request and waits for its response.
func (r *relayConn) roundTrip(
	ctx context.Context, clientID string, req kmsg.Request, sendBy time.Time,
) (kmsg.Response, error) {
	tooLate := !sendBy.IsZero() && !time.Now().Before(sendBy)
	if ctx.Err() != nil || tooLate {
		return nil, errSendDeadline
	}

	stop := context.AfterFunc(ctx, func() { _ = r.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	response, err := wire.RoundTrip(r, clientID, req, maxResponseBytes)
	if err != nil {
		return nil, err
	}
	if !stop() {
		return nil, ctx.Err() // cancellation has set a deadline, so the connection cannot be reused
	}
	return response, nil
}

// downgradeRequest returns a copy of req in an older version. It replaces topic ids with names and, if needed, converts
// an OffsetFetch to the single-group form.
func (c *Client) downgradeRequest(req kmsg.Request, version int16) (kmsg.Request, error) {
	older := kmsg.RequestForKey(req.Key())
	older.SetVersion(req.GetVersion())
	if err := older.ReadFrom(wire.Unlimited(req).AppendTo(nil)); err != nil {
		return nil, err
	}
	older.SetVersion(version)
	name := func(name *string, id [16]byte) error {
		if id == [16]byte{} {
			return nil
		}
		known := false
		if *name, known = c.TopicName(id); !known {
			c.Refresh(nil, [][16]byte{id}, func(error) {})
			return kerr.UnknownTopicID
		}
		return nil
	}
	var err error
	switch older := older.(type) {
	case *kmsg.LeaveGroupRequest:
		if len(older.Members) == 1 { // versions before 3 have no list
			older.MemberID = older.Members[0].MemberID
		}
	case *kmsg.TxnOffsetCommitRequest:
		for i := range older.Topics {
			err = errors.Join(err, name(&older.Topics[i].Topic, older.Topics[i].TopicID))
		}
	case *kmsg.OffsetCommitRequest:
		for i := range older.Topics {
			err = errors.Join(err, name(&older.Topics[i].Topic, older.Topics[i].TopicID))
		}
	case *kmsg.OffsetFetchRequest:
		for _, g := range older.Groups {
			for i := range g.Topics {
				err = errors.Join(err, name(&g.Topics[i].Topic, g.Topics[i].TopicID))
			}
		}
		if version < 8 && len(older.Groups) == 1 {
			g := older.Groups[0]
			older.Group, older.Topics = g.Group, nil
			for _, t := range g.Topics {
				topic := kmsg.OffsetFetchRequestTopic{Topic: t.Topic, Partitions: t.Partitions}
				older.Topics = append(older.Topics, topic)
			}
		}
	}
	return older, err
}

// upgradeResponse converts the response to a downgraded request back to the version of req.
func (c *Client) upgradeResponse(response kmsg.Response, req kmsg.Request) {
	version := response.GetVersion()
	response.SetVersion(req.GetVersion())
	switch r := response.(type) {
	case *kmsg.TxnOffsetCommitResponse:
		for i := range r.Topics {
			r.Topics[i].TopicID, _, _ = c.Topic(r.Topics[i].Topic)
		}
	case *kmsg.OffsetCommitResponse:
		for i := range r.Topics {
			r.Topics[i].TopicID, _, _ = c.Topic(r.Topics[i].Topic)
		}
	case *kmsg.OffsetFetchResponse:
		if version < 8 && req.GetVersion() >= 8 {
			group := req.(*kmsg.OffsetFetchRequest).Groups[0].Group
			g := kmsg.OffsetFetchResponseGroup{ErrorCode: r.ErrorCode, Group: group}
			for _, t := range r.Topics {
				gt := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic}
				for _, p := range t.Partitions {
					gt.Partitions = append(gt.Partitions, kmsg.OffsetFetchResponseGroupTopicPartition{
						Partition:   p.Partition,
						Offset:      p.Offset,
						LeaderEpoch: p.LeaderEpoch,
						Metadata:    p.Metadata,
						ErrorCode:   p.ErrorCode,
					})
				}
				g.Topics = append(g.Topics, gt)
			}
			r.Groups = []kmsg.OffsetFetchResponseGroup{g}
		}
		for _, g := range r.Groups {
			for i := range g.Topics {
				g.Topics[i].TopicID, _, _ = c.Topic(g.Topics[i].Topic)
			}
		}
	}
}
