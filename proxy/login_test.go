package proxy_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// checkLogin accepts the mechanism PLAIN with the token "secret". Unlike Kafka it leaves the connection open after a
// failure, so the sidecar has to act on the error code.
var checkLogin = decodingHandler(func(req kmsg.Request) kmsg.Response {
	resp := req.ResponseKind()
	switch req := req.(type) {
	case *kmsg.SASLHandshakeRequest:
		if req.Mechanism != "PLAIN" {
			resp.(*kmsg.SASLHandshakeResponse).ErrorCode = kerr.UnsupportedSaslMechanism.Code
		}
	case *kmsg.SASLAuthenticateRequest:
		if string(req.SASLAuthBytes) != "secret" {
			resp.(*kmsg.SASLAuthenticateResponse).ErrorCode = kerr.SaslAuthenticationFailed.Code
		}
	}
	return resp
})

func handshake(version int16, mechanism string) kmsg.Request {
	return &kmsg.SASLHandshakeRequest{Version: version, Mechanism: mechanism}
}

func authenticate(version int16, token string) kmsg.Request {
	return &kmsg.SASLAuthenticateRequest{Version: version, SASLAuthBytes: []byte(token)}
}

// pipeline sends requests in one write. Their correlation ids count from 0.
func (c *client) pipeline(requests ...kmsg.Request) {
	c.t.Helper()
	var all []byte
	for id, req := range requests {
		all = append(all, kmsg.NewRequestFormatter().AppendRequest(nil, req, int32(id))...)
	}
	c.sendBytes(all)
}

func TestFailedLoginClosesTheConnection(t *testing.T) {
	plain := handshake(1, "PLAIN")
	for name, login := range map[string][]kmsg.Request{
		"wrong password":           {plain, authenticate(1, "guess")},
		"wrong password, flexible": {plain, authenticate(2, "guess")},
		"large token":              {plain, authenticate(2, strings.Repeat("x", 100<<10))},
		"unsupported mechanism":    {handshake(1, "GSSAPI")},
		"SaslHandshake v0":         {handshake(0, "PLAIN")},
		"re-authentication":        {plain, authenticate(2, "secret"), plain, authenticate(2, "guess")},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBroker(t, 1, checkLogin)
			s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
			c := dial(t, s.Addrs()[1])
			c.pipeline(slices.Concat(login, []kmsg.Request{commitOf(0, 1)})...)
			for range login {
				c.receive() // the client learns why
			}
			c.closed()
			wait.For(t, "the connection is freed", func() bool { return s.Clients() == 0 })
			if n := len(s.echo.requests()); n > 0 {
				t.Errorf("%d requests reached the coordinator", n)
			}
			if !strings.Contains(s.logs.String(), "client login failed") {
				t.Error("the failure was not logged")
			}
		})
	}
}

func TestRequestsPipelinedBehindASuccessfulLoginAreServed(t *testing.T) {
	b := newBroker(t, 1, checkLogin)
	s := start(t, config(b.addr()), func(s *testProxy) { s.brokers.set(b.broker()) })
	c := dial(t, s.Addrs()[1])
	login := []kmsg.Request{handshake(1, "PLAIN"), authenticate(2, "secret"), commitOf(0, 1)}
	c.pipeline(slices.Concat(login, login)...)
	for want := range int32(2 * len(login)) {
		if id, _ := c.receive(); id != want {
			t.Fatalf("correlation id %d, want %d", id, want)
		}
	}
}

// librdkafka up to 2.11 sends v1, but only if v0 is advertised.
func TestSaslHandshakeV0IsAdvertisedAndRejected(t *testing.T) {
	b := newBroker(t, 1, checkLogin)
	for _, upstream := range []string{b.addr(), "127.0.0.1:1"} {
		c := dial(t, start(t, config(upstream)).Addr().String())
		keys := c.call(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse).ApiKeys
		k := keys[slices.IndexFunc(keys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == 17 })]
		if k.MinVersion != 0 || k.MaxVersion != 1 {
			t.Errorf("SaslHandshake is advertised as %d to %d", k.MinVersion, k.MaxVersion)
		}
		code := c.call(handshake(0, "PLAIN")).(*kmsg.SASLHandshakeResponse).ErrorCode
		if code != kerr.UnsupportedVersion.Code || len(b.requests()) != 0 {
			t.Errorf("error %d, %d requests went upstream", code, len(b.requests()))
		}
	}
}
