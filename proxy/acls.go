package proxy

import (
	"errors"
	"math"
	"net"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/proxy/acl"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file enforces the decisions of package acl. All checks run on the reader goroutine. When a check needs a
// response from the upstream or the coordinator, the reader queues a slot and waits until the queue is empty. The
// writer passes that response to the reader, not to the client. Like a broker, the reader reads no request meanwhile.
//
// Probes are only sent when the client sends a request, never by a timer. After the SASL session has expired, a
// probe would make the broker close a connection on which the client is about to log in again.

// probeCorrelation is the correlation id of the proxy's own requests on a client's upstream connection.
const probeCorrelation = math.MinInt32

var errCannotCheck = errors.New("the client's ACLs cannot be checked")

// clientACLs is what is known about the permissions of a connection's client. It belongs to the reader goroutine.
type clientACLs struct {
	login       loginState
	loginExpiry time.Time // set by the writer while the reader is in awaitLogin; zero for never
	cache       acl.Cache
	pending     []*exchange // probes whose results are not in the cache yet, oldest first
}

// loginState is how far a client's login has come.
type loginState uint8

const (
	noLogin      loginState = iota
	loginStarted            // the upstream has accepted a step of it, which may or may not be the last
	loginProven             // the upstream has responded to a probe since
)

// exchange is a request whose response is for the reader. The writer fills it in, and then sets done.
type exchange struct {
	probe   *acl.Probe // nil for a part of the client's request
	sentAt  time.Time
	frame   []byte // the response without its size prefix, unless this is a probe
	results acl.Results
	done    atomic.Bool
}

// reset discards all permissions. It is called after each step of a login, since any step could be the last.
func (a *clientACLs) reset() {
	a.login = loginStarted
	a.cache = acl.Cache{}
	a.pending = nil
}

// collect moves the results that have arrived to the cache.
func (a *clientACLs) collect() {
	for len(a.pending) > 0 && a.pending[0].done.Load() {
		oldest := a.pending[0]
		a.cache.Store(oldest.results, oldest.sentAt)
		a.pending[0] = nil
		a.pending = a.pending[1:]
	}
}

// forgetIfExpired discards the permissions of a login that has expired. The next check then sends a probe, on which the
// broker closes the connection.
func (a *clientACLs) forgetIfExpired(now time.Time) {
	if !a.loginExpiry.IsZero() && now.After(a.loginExpiry) {
		a.cache = acl.Cache{}
	}
}

// newCheck brings the cache up to date, and starts the check of a request.
func (c *conn) newCheck() acl.Check {
	now := time.Now()
	c.acls.collect()
	c.acls.forgetIfExpired(now)
	return acl.Check{Cache: &c.acls.cache, Now: now, Topics: (*topicNames)(c.proxy)}
}

// proveLogin sends the upstream a probe, which it rejects if the client has not finished its login.
func (c *conn) proveLogin(h wire.RequestHeader) error {
	check := c.newCheck()
	check.RequireLogin()
	err := c.resolveMissing(h, &check)
	if err == nil {
		c.acls.login = loginProven
	}
	return err
}

// topicNames resolves topic ids as the coordinator does.
type topicNames Proxy

func (p *topicNames) TopicName(id [16]byte) (string, bool) {
	if t := p.config.Topic; t != nil && id == t.ID() {
		return topic.Name, true
	}
	return p.upstream.TopicName(id)
}

func (p *topicNames) IsHidden(name string, id [16]byte) bool { return p.upstream.IsHidden(name, id) }

// serveChecked serves as much of a request as the client's ACLs allow, and pushes its slot.
func (c *conn) serveChecked(q *wholeRequest, s slot) error {
	check := c.newCheck()
	plan := check.Request(q.body)
	isForCoordinator := q.route.action == coordinate

	// Usually the cache grants everything, and the reader need not wait.
	if check.Complete() && plan.Unchanged() && isForCoordinator {
		s.kind = slotCoordinator
		s.call = c.submit(q, s.span)
		c.push(s)
		return c.refresh(q.header, &check)
	}

	// A slow broker or client must not hold up the other clients.
	submitsAtOnce := check.Complete() && plan.Allowed != nil && isForCoordinator
	if !submitsAtOnce {
		c.freeAdmission(q)
	}

	plan, err := c.completePlan(q, &check, plan)
	if err == nil {
		s.response, err = c.execute(q, &s, &check, plan)
	}
	if err != nil {
		s.failSpan()
		return err
	}

	c.proxy.firstJoin.noteOutcome(q.body, outcome{response: s.response})
	if denial, denied := check.Denial(); denied && plan.Denied != nil {
		c.proxy.warnings.WarnLimited("denied "+c.session.client.Host, 1, "client is not authorized",
			"client", c.client.RemoteAddr(), "client_id", c.clientOf(q.header).ID, "request", kmsg.NameForKey(s.apiKey),
			"needs", denial, "hint", "grant the ACL to the client's principal in the upstream cluster")
	}

	// The queue has not grown since the slot was reserved, so it still fits.
	c.push(s)
	return c.refresh(q.header, &check)
}

// completePlan asks the upstream about the permissions that a plan has assumed, until it has a plan that assumes none.
func (c *conn) completePlan(q *wholeRequest, check *acl.Check, plan acl.Plan) (acl.Plan, error) {
	if check.TooLarge() {
		return acl.Plan{}, protocolErrorf(tracing.ProtocolErrorFrameSize,
			"%s request needs over %d permissions, the limit of --client-acls; split it",
			kmsg.NameForKey(q.header.APIKey), acl.MaxPermissions)
	}

	for !check.Complete() {
		if err := c.resolveMissing(q.header, check); err != nil {
			return acl.Plan{}, err
		}
		plan = check.Request(q.body)
	}
	return plan, nil
}

// execute carries out the parts of a plan, and returns their merged response.
func (c *conn) execute(q *wholeRequest, s *slot, check *acl.Check, plan acl.Plan) (kmsg.Response, error) {
	var response kmsg.Response
	if plan.Allowed != nil {
		frame, err := c.executeAllowed(q, s, plan.Allowed)
		if err != nil {
			return nil, err
		}

		response, err = c.filterResponse(q.header, check, plan, frame)
		if err != nil {
			return nil, err
		}
	}

	if plan.Upstream != nil {
		relayed, err := c.roundTripAsClient(q.header, plan.Upstream)
		if err != nil {
			return nil, err
		}
		response = acl.Merge(response, relayed)
	}
	return acl.Merge(response, plan.Denied), nil
}

// executeAllowed has the sidecars execute the allowed part of q, and returns their response without its size prefix.
func (c *conn) executeAllowed(q *wholeRequest, s *slot, allowed kmsg.Request) ([]byte, error) {
	if q.route.action == local {
		found := findGroupCoordinator(allowed.(*kmsg.FindCoordinatorRequest), c.coordinatorOf)
		return wire.AppendResponse(nil, 0, found)[4:], nil
	}

	// A client that has disconnected during the check may have sent a newer commit since, which this would overwrite.
	if api.TraitsOf(allowed).WritesOffsets && hungUp(c.client) {
		c.freeAdmission(q)
		return nil, net.ErrClosed
	}

	part := *q
	part.body = allowed
	part.frame = replaceBody(q.header, q.frame, allowed)

	// The part gets a slot of its own, which inherits the span.
	withheld := *s
	s.span = nil
	withheld.kind = slotWithheld
	withheld.exchange = new(exchange)
	withheld.call = c.submit(&part, withheld.span)
	c.push(withheld)

	if err := c.awaitQueue(); err != nil {
		return nil, err
	}
	return withheld.exchange.frame, nil
}

// filterResponse decodes the response to plan.Allowed, and removes what the client may not see. Filtering changes the
// response, so it starts from the frame again whenever it has had to ask for more permissions.
func (c *conn) filterResponse(
	h wire.RequestHeader, check *acl.Check, plan acl.Plan, frame []byte,
) (kmsg.Response, error) {
	// Cached permissions may have expired while the request was executed.
	check.Now = time.Now()

	for {
		response, err := wire.DecodeResponse(h.APIKey, h.APIVersion, frame)
		if err != nil {
			return nil, err
		}
		if plan.FilterResponse {
			check.Response(plan.Allowed, response)
		}

		if check.Complete() {
			return response, nil
		}

		if err := c.resolveMissing(h, check); err != nil {
			return nil, err
		}
	}
}

// checkOffsetsTopic returns what the client may do with a request for the local offsets topic.
func (c *conn) checkOffsetsTopic(h wire.RequestHeader, req kmsg.Request) (acl.TopicAccess, error) {
	if c.acls == nil {
		return acl.TopicAccess{}, nil
	}
	return runCheck(c, h, req, (*acl.Check).OffsetsTopic)
}

// runCheck repeats decide until the check is complete, and returns its last result.
func runCheck[R, T any](c *conn, h wire.RequestHeader, req R, decide func(*acl.Check, R) T) (result T, _ error) {
	check := c.newCheck()
	for {
		result = decide(&check, req)
		if check.Complete() {
			return result, c.refresh(h, &check)
		}
		if err := c.resolveMissing(h, &check); err != nil {
			return result, err
		}
	}
}

// resolveMissing looks up the topic ids and permissions that a check is missing.
func (c *conn) resolveMissing(h wire.RequestHeader, check *acl.Check) error {
	if ids := check.UnknownTopicIDs(); len(ids) > 0 {
		// A failure needs no handling: the check rejects an id that stays unknown.
		_ = c.refreshTopics(nil, ids)
	}
	if err := c.sendProbes(h, check.Probes()); err != nil {
		return err
	}

	if err := c.awaitQueue(); err != nil {
		return err
	}

	for _, e := range c.acls.pending {
		check.Record(e.results)
	}
	c.acls.collect()
	return nil
}

// refresh asks again for the permissions that a check has used and that expire soon. It does not wait for the results.
func (c *conn) refresh(h wire.RequestHeader, check *acl.Check) error {
	return c.sendProbes(h, check.Refreshes())
}

// sendProbes sends probes on the client's upstream connection, without waiting for their results.
func (c *conn) sendProbes(h wire.RequestHeader, probes []acl.Probe) error {
	for i := range probes {
		e := &exchange{probe: &probes[i], sentAt: time.Now()}
		c.acls.pending = append(c.acls.pending, e)
		if err := c.sendAsClient(h, e.probe.Request, e); err != nil {
			return err
		}
	}
	return nil
}

// roundTripAsClient sends a request on the client's upstream connection, and waits for its response.
func (c *conn) roundTripAsClient(h wire.RequestHeader, req kmsg.Request) (kmsg.Response, error) {
	e := new(exchange)
	if err := c.sendAsClient(h, req, e); err != nil {
		return nil, err
	}
	if err := c.awaitQueue(); err != nil {
		return nil, err
	}
	return wire.DecodeResponse(req.Key(), req.GetVersion(), e.frame)
}

// sendAsClient sends a request on the client's upstream connection, with the client id of h.
func (c *conn) sendAsClient(h wire.RequestHeader, req kmsg.Request, e *exchange) error {
	if !c.reserve(0) {
		return net.ErrClosed
	}

	s := slot{
		kind: slotProbe, apiKey: req.Key(), version: req.GetVersion(), correlation: probeCorrelation, exchange: e,
	}

	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(c.clientOf(h).ID))
	if err := c.sendToPrimary(s, formatter.AppendRequest(nil, req, s.correlation)); err != nil {
		return c.cannotCheck(c.primary, err)
	}
	return nil
}

// awaitQueue waits until the writer has finished all slots. A slot that fails is never finished.
func (c *conn) awaitQueue() error {
	if c.inflight.len() > 0 && !c.awaitWriter(func() bool { return c.inflight.len() == 0 }) {
		return net.ErrClosed
	}
	return nil
}

// receiveProbeResponse reads the upstream's response to a slotProbe. It runs on the writer goroutine.
func (c *conn) receiveProbeResponse(s *slot) error {
	up := s.upstream
	e := s.exchange
	defer up.requestDone()

	size, err := c.awaitResponseHeader(s)
	if err == nil && size > int(c.proxy.config.MaxFrame) {
		err = protocolErrorf(tracing.ProtocolErrorUpstream, "response of %d bytes exceeds --max-frame", size)
	}
	if err != nil {
		return c.cannotCheck(up, err)
	}

	up.noAcks.confirmUpTo(s.noAckSentBefore)
	up.setReadTimeout(c.proxy.config.UpstreamTimeout)
	frame, err := up.in.readWhole(4 + size)
	if err != nil {
		return c.cannotCheck(up, err)
	}
	if e.probe == nil {
		e.frame = frame[4:]
		return nil
	}

	response, err := wire.DecodeResponse(s.apiKey, s.version, frame[4:])
	if err == nil {
		e.results, err = e.probe.Interpret(response)
	}
	if err != nil {
		return c.cannotCheck(up, err)
	}
	e.done.Store(true)
	return nil
}

// withhold takes the coordinator's response to a slotWithheld out of the write buffer. It runs on the writer goroutine.
func (c *conn) withhold(s *slot) error {
	if err := c.flush(); err != nil {
		return err
	}
	if err := c.respondFromCoordinator(s); err != nil {
		return err
	}
	s.exchange.frame = c.out[4:]
	c.out = nil
	return nil
}

// cannotCheck logs why the upstream has not responded to a probe, and returns the error that disconnects the client.
func (c *conn) cannotCheck(up *upstreamConn, cause error) error {
	switch {
	case c.ctx.Err() != nil:
		return net.ErrClosed
	case errors.Is(cause, acl.ErrNotLoggedIn):
		return c.loginFailed("err", acl.ErrNotLoggedIn, "upstream", up.address())
	}

	c.proxy.warnings.WarnLimited("acls "+up.address(), 1,
		"upstream did not respond to a check of a client; closing the client connection",
		"upstream", up.address(), "client", c.client.RemoteAddr(), "err", cause,
		"hint", "the broker is down, or has closed an idle connection or an expired login; the client will reconnect")
	return errCannotCheck
}
