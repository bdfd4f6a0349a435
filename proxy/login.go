package proxy

import (
	"errors"
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A client's own SASL login is passed through to the upstream. Group requests are served locally, so the upstream's
// rejection alone would not stop them. The proxy therefore closes the connection, as a broker does.

var errLoginFailed = errors.New("the client's login failed")

func isLogin(key int16) bool { return key == keySaslHandshake || key == keySaslAuthenticate }

// startLogin is called before a SaslHandshake is relayed. It replaces the upstream connection if the sidecar has logged
// in on it, or if it was closed for being idle.
func (c *conn) startLogin() error {
	hasSidecarLogin := !c.saslPassthrough && c.proxy.config.Authenticate != nil
	if !hasSidecarLogin && !c.checkPrimaryIdledOut() {
		return nil
	}

	c.saslPassthrough = true
	_, err := c.redialPrimary()
	return err
}

// checkPrimaryIdledOut reports whether the primary connection has closed without losing a request, and may be replaced.
// A client that sends only group requests looks idle to its broker.
func (c *conn) checkPrimaryIdledOut() bool {
	// A client whose ACLs are checked has one upstream connection, and ends with it.
	up := c.primary
	if c.acls != nil || up == nil {
		return false
	}
	return up.checkDead() && up.outstanding.Load() == 0 && !up.noAckMayFail()
}

// awaitLogin blocks the reader until the upstream has accepted the SASL request just sent. After a rejection the slot
// is never freed, and the connection closes.
func (c *conn) awaitLogin() error {
	c.saslPassthrough = true
	if !c.awaitWriter(func() bool { return c.inflight.len() == 0 }) {
		return net.ErrClosed
	}
	if c.acls != nil {
		c.acls.reset()
	}

	// The proxy cannot repeat this login, so the writer must disconnect the client if the broker closes its connection.
	if !c.servedLocally {
		c.loginConn.Store(c.primary)
		c.inflight.notifyWriter()
	}
	return nil
}

// markServedLocally keeps a client connected from now on if its broker closes the connection that it logged in on.
// Group requests and reads of the offsets topic need no broker.
func (c *conn) markServedLocally() {
	if !c.servedLocally {
		c.servedLocally = true
		c.loginConn.Store(nil)
	}
}

// requireLogin returns an error unless the client has logged in, or needs no login for this request. It runs before the
// request's body is read, so a client without a password costs the sidecar no memory and no lookups.
func (c *conn) requireLogin(h wire.RequestHeader, total int) error {
	switch {
	case c.acls == nil || c.acls.login == loginProven:
		return nil
	case total <= maxInspectBytes && (h.APIKey == keyApiVersions || h.APIKey == keySaslHandshake):
		return nil
	case c.acls.login == loginStarted && h.APIKey == keySaslAuthenticate:
		return nil
	case c.acls.login == loginStarted:
		return c.proveLogin(h)
	}

	return c.loginFailed("err", "the client sent "+kmsg.NameForKey(h.APIKey)+" without logging in",
		"hint", "--client-acls upstream requires a SASL login: set security.protocol and sasl.* in the client, "+
			"or pass --command-config to offset-sidecar")
}

// relayLogin relays the response to a SASL request, and returns errLoginFailed if it is a rejection.
func (c *conn) relayLogin(s *slot, frame []byte) error {
	code, err := wire.SASLErrorCode(s.apiKey, s.version, frame)
	if err != nil {
		return badResponseError(err)
	}

	c.bufferFrame(frame)
	if code != 0 {
		if filter := c.proxy.config.Filter; filter != nil && s.apiKey == keySaslHandshake {
			filter.SASLRefused()
		}
		return c.loginFailed("err", kerr.ErrorForCode(code), "upstream", s.upstream.addr)
	}
	if c.acls != nil {
		c.acls.loginExpiry = loginExpiry(s, frame)
	}
	return nil
}

// loginExpiry returns when the session that a SASL response has started expires (KIP-368), or zero for never.
func loginExpiry(s *slot, frame []byte) time.Time {
	resp, _ := wire.DecodeResponse(s.apiKey, s.version, frame)
	if login, ok := resp.(*kmsg.SASLAuthenticateResponse); ok && login.SessionLifetimeMillis > 0 {
		const never = 1 << 40 // milliseconds; much more would overflow a Duration
		return time.Now().Add(time.Duration(min(login.SessionLifetimeMillis, never)) * time.Millisecond)
	}
	return time.Time{}
}

// rejectHandshakeV0 returns the error that ends a connection after SaslHandshake v0.
func (c *conn) rejectHandshakeV0() error {
	return c.loginFailed("err", "SaslHandshake v0 is not supported",
		"hint", "use v1 (sarama: Net.SASL.Version), or let the sidecar log in with --upstream-config "+
			"and turn SASL off in the client")
}

// loginFailed logs a failed login with the given fields, and returns the error that closes the connection.
func (c *conn) loginFailed(fields ...any) error {
	c.proxy.warnings.WarnLimited("login "+c.session.client.Host, 1, "client login failed; closing the connection",
		append([]any{"client", c.client.RemoteAddr()}, fields...)...)
	return errLoginFailed
}
