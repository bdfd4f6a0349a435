package dns

import (
	"cmp"
	"context"
	"net"
	"sync"
	"time"
)

// headStart is how long an address may take before the next one is tried as well (RFC 8305).
const headStart = 250 * time.Millisecond

// Dial is like [net.Dialer.DialContext] for TCP. It connects to the first of a host's addresses that accepts.
func (r *Resolver) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	addrs, err := r.resolve(ctx, addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	if len(addrs) == 1 {
		return r.Connect(ctx, network, addrs[0])
	}
	return r.race(ctx, network, addrs)
}

// race tries each address once the one before it has failed or has had its head start. If all fail, it returns the
// error of the first.
func (r *Resolver) race(ctx context.Context, network string, addrs []string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	conns := make([]net.Conn, len(addrs))
	errs := make([]error, len(addrs))
	var attempts sync.WaitGroup
	for i, addr := range addrs {
		failed := make(chan struct{})
		attempts.Go(func() {
			conns[i], errs[i] = r.Connect(ctx, network, addr)
			if errs[i] == nil {
				cancel()
			} else {
				close(failed)
			}
		})

		select {
		case <-failed:
		case <-time.After(headStart):
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			break
		}
	}
	attempts.Wait()

	winner := cmp.Or(conns...)
	if winner == nil {
		return nil, errs[0]
	}
	for _, conn := range conns {
		if conn != nil && conn != winner {
			_ = conn.Close()
		}
	}
	return winner, nil
}
