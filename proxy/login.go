package proxy

import (
	"errors"
	"net"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A client's own SASL login is passed through to the upstream. Group requests are served locally, so the upstream's
// rejection alone would not stop them. The proxy therefore closes the connection, as a broker does.

var errLoginFailed = errors.New("the client's login failed")

func isLogin(key int16) bool { return key == keySaslHandshake || key == keySaslAuthenticate }

// awaitLogin blocks the reader until the upstream has accepted the SASL request just sent. After a rejection the slot
// is never released, and the connection closes.
func (c *conn) awaitLogin() error {
	c.saslPassthrough = true
	if !c.awaitWriter(func() bool { return c.inflight.len() == 0 }) {
		return net.ErrClosed
	}
	return nil
}

// relayLogin relays the response to a SASL request, and returns errLoginFailed if it is a rejection.
func (c *conn) relayLogin(s *slot, frame []byte) error {
	code, err := wire.SASLErrorCode(s.apiKey, s.version, frame)
	if err != nil {
		return badResponseError(err)
	}
	c.append(frame)
	if code != 0 {
		return c.loginFailed("err", kerr.ErrorForCode(code))
	}
	return nil
}

// rejectHandshakeV0 returns the error that ends a connection after SaslHandshake v0.
func (c *conn) rejectHandshakeV0() error {
	return c.loginFailed("err", "SaslHandshake v0 is not supported",
		"hint", "use v1 (sarama: Net.SASL.Version), or let the sidecar log in with --upstream-config "+
			"and turn SASL off in the client")
}

func (c *conn) loginFailed(fields ...any) error {
	c.proxy.warnings.WarnLimited("login "+c.session.client.Host, 1, "client login failed; closing the connection",
		append([]any{"client", c.client.RemoteAddr()}, fields...)...)
	return errLoginFailed
}
