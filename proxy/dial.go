package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	dialTimeout      = 3 * time.Second        // for connect and ApiVersions, across all addresses
	dialStagger      = 250 * time.Millisecond // delay before trying the next address in parallel
	maxVersionsBytes = 1 << 20                // size limit of an ApiVersions response
)

var (
	errSelfLoop = errors.New("the address is one of this sidecar's own listeners: " +
		"check --upstream and the broker's advertised.listeners")
	errNoAddress = errors.New("no upstream address is known")
)

// loginMode specifies who logs in on a new broker connection.
type loginMode uint8

const (
	sidecarLogsIn loginMode = iota // with Config.Authenticate, if that is set
	clientLogsIn
)

// dialResult is a newly established connection to a broker.
type dialResult struct {
	conn        net.Conn
	addr        string // also set on error
	versions    *kmsg.ApiVersionsResponse
	loginExpiry time.Time // zero if the SASL session never expires
}

// dialFirst connects to the first of addrs that responds to ApiVersions. If an address is slow, the next is tried in
// parallel. On error, the result holds the address that failed last, or the first one after a timeout.
func (p *Proxy) dialFirst(ctx context.Context, addrs []string, login loginMode) (dialResult, error) {
	if len(addrs) == 0 {
		return dialResult{}, errNoAddress
	}

	ctx, cancel := dns.WithTimeout(ctx, dialTimeout)
	defer cancel()

	type result struct {
		dialResult
		err error
	}

	results := make(chan result)
	attempt := func(addr string) {
		defer p.running.Done()
		r, err := p.connect(ctx, addr, login)
		select {
		case results <- result{r, err}:
		case <-ctx.Done():
			// Another address has won, or time is up, so nobody will use this connection.
			if err == nil {
				_ = r.conn.Close()
			}
		}
	}

	stagger := time.NewTimer(0)
	defer stagger.Stop()

	started := 0
	failed := 0
	for {
		select {
		case <-stagger.C:
			if started < len(addrs) {
				p.running.Add(1)
				go attempt(addrs[started])
				started++
				stagger.Reset(dialStagger)
			}
		case r := <-results:
			if r.err == nil {
				p.table.learnVersions(r.addr, r.versions)
				p.health.clear(r.addr)
				return r.dialResult, nil
			}
			failed++
			if failed == len(addrs) {
				return r.dialResult, r.err
			}
			// After a failure, the next address need not wait for its turn.
			if started < len(addrs) {
				stagger.Reset(0)
			}
		case <-ctx.Done():
			if p.ctx.Err() == nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
				p.suspect(addrs[0], fmt.Errorf("no response within %v", dialTimeout))
			}
			return dialResult{addr: addrs[0]}, fmt.Errorf("connect to %s: %w", addrs[0], ctx.Err())
		}
	}
}

// connect dials addr, logs in unless the client will, and fetches the broker's API versions.
func (p *Proxy) connect(ctx context.Context, addr string, login loginMode) (reached dialResult, err error) {
	reached.addr = addr
	p.metrics.Add(tracing.UpstreamDials, 1)
	conn, err := p.config.Dial(ctx, "tcp", addr)
	if err == nil && p.table.isSelf(conn.RemoteAddr(), conn.LocalAddr()) {
		_ = conn.Close()
		err = errSelfLoop
	}

	if err != nil {
		p.dialFailed(ctx, addr, err)
		return reached, fmt.Errorf("connect to %s: %w", addr, err)
	}

	disablePacing(conn)
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	step := "log in to"
	if login == sidecarLogsIn && p.config.Authenticate != nil {
		reached.loginExpiry, err = p.config.Authenticate(ctx, conn, addr)
	}
	if err == nil {
		step = "ApiVersions request to"
		reached.versions, err = negotiateVersions(conn)
	}

	// If ctx has closed the connection, that is the real cause, and even a completed exchange is useless.
	closedByContext := !stop()
	if closedByContext && (err == nil || errors.Is(err, net.ErrClosed)) {
		err = fmt.Errorf("no response: %w", ctx.Err())
	}
	if err != nil {
		_ = conn.Close()
		p.dialFailed(ctx, addr, err)
		return reached, fmt.Errorf("%s %s: %w", step, addr, err)
	}
	reached.conn = conn
	return reached, nil
}

// dialFailed counts a failed dial, and makes the broker a suspect unless the address is the sidecar's own.
func (p *Proxy) dialFailed(ctx context.Context, addr string, err error) {
	if errors.Is(ctx.Err(), context.Canceled) {
		// Another address has responded first, or the client has left. The broker is not at fault.
		return
	}
	p.metrics.Add(tracing.UpstreamDialsFailed, 1)
	if errors.Is(err, errSelfLoop) {
		p.warnings.WarnLimited("loop "+addr, 1, "refusing to connect to upstream address", "upstream", addr, "err", err)
		return
	}
	p.suspect(addr, err)
}

// negotiateVersions fetches a broker's API versions. A broker that does not support the request's version responds in
// v0 with UNSUPPORTED_VERSION (KIP-511), and the request is repeated in the broker's highest version.
func negotiateVersions(conn net.Conn) (*kmsg.ApiVersionsResponse, error) {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName = "offset-sidecar"
	req.ClientSoftwareVersion = "1"

	// Versions below 4 omit the features whose minimum is 0.
	version := int16(4)
	for {
		req.SetVersion(version)
		resp, err := exchangeVersions(conn, req)
		if err != nil {
			return nil, err
		}

		if resp.ErrorCode != kerr.UnsupportedVersion.Code {
			return resp, kerr.ErrorForCode(resp.ErrorCode)
		}
		lower := int16(0)
		for _, k := range resp.ApiKeys {
			if k.ApiKey == keyApiVersions {
				lower = k.MaxVersion
			}
		}

		// Each attempt must use a lower version, so that the loop ends.
		if lower >= version {
			return nil, kerr.UnsupportedVersion
		}
		version = lower
	}
}

func exchangeVersions(conn net.Conn, req *kmsg.ApiVersionsRequest) (*kmsg.ApiVersionsResponse, error) {
	resp, err := wire.RoundTrip(conn, "offset-sidecar", req, maxVersionsBytes)
	var invalid *wire.InvalidFrameError
	if errors.As(err, &invalid) {
		return nil, fmt.Errorf("not a Kafka broker: %w", err)
	}
	if err != nil {
		return nil, err
	}
	return resp.(*kmsg.ApiVersionsResponse), nil
}
