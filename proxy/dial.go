package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	dialTimeout      = 3 * time.Second        // for a broker that is down, and until any broker accepts the connection
	dialStagger      = 250 * time.Millisecond // delay before trying the next address in parallel
	maxParallelDials = 3                      // for one connection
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
// parallel, unless the cluster is known to be slow. After dialTimeout, it only waits for the addresses that it has
// tried. On error, the result holds the address that failed last, or the first one if ctx has ended.
func (p *Proxy) dialFirst(ctx context.Context, addrs []string, login loginMode) (dialResult, error) {
	if len(addrs) == 0 {
		return dialResult{}, errNoAddress
	}

	ctx, elapsed, cancel := dns.WithStopwatch(ctx) // a slow name server is no fault of the broker
	defer cancel()
	results := make(chan dialAttempt)
	stagger := time.NewTimer(0)
	defer stagger.Stop()
	overdue := time.NewTimer(dialTimeout)
	defer overdue.Stop()

	untried := addrs
	var pending []string
	for {
		select {
		case <-stagger.C:
			if len(untried) > 0 && len(pending) < maxParallelDials {
				addr := untried[0]
				untried = untried[1:]
				pending = append(pending, addr)
				p.running.Go(func() { p.attemptDial(ctx, addr, login, results) })
				if !p.health.isSlow() {
					stagger.Reset(dialStagger)
				}
			}
		case <-overdue.C:
			if remaining := dialTimeout - elapsed(); remaining > 0 {
				overdue.Reset(max(remaining, dialStagger))
				continue
			}
			untried = nil
			for _, addr := range pending {
				p.suspectUnlessSlow(addr, fmt.Errorf("no response within %v", dialTimeout))
			}
		case r := <-results:
			if r.err == nil {
				p.table.learnVersions(r.addr, r.versions)
				p.health.clear(r.addr)
				if elapsed() > retryTimeout {
					p.health.noteSlow()
				}
				return r.dialResult, nil
			}

			at := slices.Index(pending, r.addr)
			pending = slices.Delete(pending, at, at+1)
			if elapsed() >= dialTimeout {
				untried = nil
			}
			if len(pending)+len(untried) == 0 {
				return r.dialResult, r.err
			}
			// After a failure, the next address need not wait for its turn.
			stagger.Reset(0)
		case <-ctx.Done():
			return dialResult{addr: addrs[0]}, fmt.Errorf("connect to %s: %w", addrs[0], ctx.Err())
		}
	}
}

type dialAttempt struct {
	dialResult
	err error
}

// attemptDial connects to one address for dialFirst.
func (p *Proxy) attemptDial(ctx context.Context, addr string, login loginMode, results chan<- dialAttempt) {
	timeout := slowTimeout
	if p.health.isDown(addr) {
		timeout = dialTimeout
	}

	r, err := p.connect(ctx, addr, login, timeout)
	select {
	case results <- dialAttempt{r, err}:
	case <-ctx.Done():
		// Another address has won, or the caller has left, so nobody will use this connection.
		if err == nil {
			_ = r.conn.Close()
		}
	}
}

// connect dials addr, logs in unless the client will, and fetches the broker's API versions.
func (p *Proxy) connect(
	ctx context.Context, addr string, login loginMode, timeout time.Duration,
) (reached dialResult, err error) {
	ctx, cancel := dns.WithTimeout(ctx, timeout)
	defer cancel()
	dialCtx, cancelDial := dns.WithTimeout(ctx, dialTimeout)
	defer cancelDial()

	reached.addr = addr
	p.metrics.Add(tracing.UpstreamDials, 1)
	conn, err := p.config.Dial(dialCtx, "tcp", addr)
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
	p.health.markDown(addr)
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
	if _, ok := errors.AsType[*wire.InvalidFrameError](err); ok {
		return nil, fmt.Errorf("not a Kafka broker: %w", err)
	}
	if err != nil {
		return nil, err
	}
	return resp.(*kmsg.ApiVersionsResponse), nil
}
