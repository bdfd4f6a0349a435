package dns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// LookupTimeout limits a lookup. A name server that is down costs 5 s for each search domain, and a pod has up to five.
const LookupTimeout = 35 * time.Second

const (
	slowLookup = 500 * time.Millisecond // from the start of a lookup until the previous result is used
	maxNames   = 4096                   // beyond that, all results are forgotten
)

// Resolver looks up hosts and connects to them. Only tests need one of their own. It is safe for concurrent use.
type Resolver struct {
	Lookup  func(ctx context.Context, host string) ([]string, error)
	Connect func(ctx context.Context, network, addr string) (net.Conn, error) // is given only IP addresses

	mu     sync.Mutex
	latest map[string]*lookup // by host
}

// System is the resolver of this machine.
var System = Resolver{Lookup: lookupIPs, Connect: new(net.Dialer).DialContext}

// lookupIPs is the lookup that a net.Dialer makes. Unlike net.LookupHost, it sorts the entries of /etc/hosts too.
func lookupIPs(ctx context.Context, host string) (ips []string, err error) {
	addrs, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	for _, addr := range addrs {
		ips = append(ips, addr.String())
	}
	return ips, err
}

type lookup struct {
	startedAt time.Time
	previous  *result // nil for the first lookup of a name
	done      chan struct{}
	result    *result // set under Resolver.mu, before done is closed
}

type result struct {
	ips []string
	err error
}

// LookupAll looks up the hosts of several HOST:PORT addresses at once, and returns one IP:PORT for each. Like
// [net.ResolveTCPAddr], it prefers IPv4. An address whose lookup fails is returned unchanged.
func (r *Resolver) LookupAll(ctx context.Context, addrs []string) []string {
	isIPv4 := func(addr string) bool { return !strings.HasPrefix(addr, "[") }
	resolved := slices.Clone(addrs)

	var lookups sync.WaitGroup
	for i, addr := range addrs {
		lookups.Go(func() {
			if found, err := r.resolve(ctx, addr); err == nil {
				resolved[i] = found[max(slices.IndexFunc(found, isIPv4), 0)]
			}
		})
	}
	lookups.Wait()
	return resolved
}

// resolve replaces the host of addr with each of its IP addresses. It leaves a malformed addr to the dialer.
func (r *Resolver) resolve(ctx context.Context, addr string) (addrs []string, err error) {
	host, port, _ := net.SplitHostPort(addr)
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return []string{addr}, nil
	}

	found := r.await(ctx, host)
	for _, ip := range found.ips {
		addrs = append(addrs, net.JoinHostPort(ip, port))
	}
	return addrs, found.err
}

// await looks host up, by the package's two rules.
func (r *Resolver) await(ctx context.Context, host string) *result {
	l := r.start(host)
	var isSlow <-chan time.Time
	if l.previous == nil {
		resume := pauseTimeouts(ctx)
		defer resume()
	} else {
		isSlow = time.After(slowLookup - time.Since(l.startedAt))
	}

	select {
	case <-l.done:
		return l.result
	case <-isSlow:
		return l.previous
	case <-ctx.Done():
		err := ctx.Err()
		isTimeout := errors.Is(err, context.DeadlineExceeded)
		return &result{err: &net.DNSError{Name: host, Err: err.Error(), UnwrapErr: err, IsTimeout: isTimeout}}
	}
}

// start returns the running lookup of host, and starts one if there is none.
func (r *Resolver) start(host string) *lookup {
	r.mu.Lock()
	defer r.mu.Unlock()

	last := r.latest[host]
	if last != nil && last.result == nil {
		return last
	}

	l := &lookup{startedAt: time.Now(), done: make(chan struct{})}
	if last != nil {
		l.previous = last.result
	}
	if r.latest == nil || len(r.latest) >= maxNames {
		r.latest = map[string]*lookup{}
	}
	r.latest[host] = l
	go r.run(l, host)
	return l
}

func (r *Resolver) run(l *lookup, host string) {
	ctx, cancel := context.WithTimeout(context.Background(), LookupTimeout)
	defer cancel()
	ips, err := r.Lookup(ctx, host)

	r.mu.Lock()
	defer r.mu.Unlock()
	l.result = &result{ips, err}
	hadAddresses := l.previous != nil && l.previous.err == nil
	failure, _ := errors.AsType[*net.DNSError](err)
	isDeleted := failure != nil && failure.IsNotFound
	if err != nil && !isDeleted && hadAddresses {
		l.result = l.previous
	}
	close(l.done)
}
