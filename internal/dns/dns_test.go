package dns

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const (
	hangs   = "192.0.2.98"
	refuses = "192.0.2.99"
	limit   = 3 * time.Second
)

type fakeConn struct {
	net.Conn
	ip string
}

func connect(ctx context.Context, _, addr string) (net.Conn, error) {
	ip, _, _ := net.SplitHostPort(addr)
	switch ip {
	case hangs:
		<-ctx.Done()
		return nil, ctx.Err()
	case refuses:
		return nil, syscall.ECONNREFUSED
	}
	return fakeConn{ip: ip}, nil
}

// step is one dial, and how the name server responds to it.
type step struct {
	delay time.Duration
	ips   []string
	err   error

	want  string // the IP address that is reached, or a part of the error
	takes time.Duration
}

func TestDial(t *testing.T) {
	const first, second, slow = "192.0.2.1", "192.0.2.2", 5 * time.Second
	known := step{ips: []string{first}, want: first}
	timeout := &net.DNSError{Err: "i/o timeout", IsTimeout: true}
	notFound := &net.DNSError{Err: "no such host", IsNotFound: true}

	for name, steps := range map[string][]step{
		"the first lookup does not count":    {{delay: slow, ips: []string{first}, want: first, takes: slow}},
		"the limit applies after the lookup": {{delay: slow, ips: []string{hangs}, want: "deadline", takes: slow + limit}},
		"a fast lookup is never stale":       {known, {ips: []string{second}, want: second}},
		"a slow lookup serves the next dial": {
			known,
			{delay: slow, ips: []string{second}, want: first, takes: slowLookup},
			{delay: slow, ips: []string{second}, want: second, takes: slowLookup},
		},
		"addresses outlast the name servers": {
			known,
			{delay: slow, err: timeout, want: first, takes: slowLookup},
			{delay: slow, err: timeout, want: first, takes: slowLookup},
		},
		"addresses outlast SERVFAIL and a refused connection": {
			known,
			{err: &net.DNSError{Err: "server misbehaving", IsTemporary: true}, want: first},
			{err: &net.DNSError{Err: "read: connection refused"}, want: first},
		},
		"dead name servers are awaited once": {
			{delay: slow, err: timeout, want: timeout.Err, takes: slow},
			{delay: slow, err: timeout, want: timeout.Err, takes: slowLookup},
			known,
		},
		"a deleted name fails":    {known, {err: notFound, want: notFound.Err}},
		"every address is tried":  {{ips: []string{refuses, hangs, first, second}, want: first, takes: headStart}},
		"the first error is kept": {{ips: []string{refuses, hangs}, want: "refused", takes: limit}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runSteps(t, steps) })
		})
	}
}

func runSteps(t *testing.T, steps []step) {
	var lookups atomic.Int32
	r := Resolver{Connect: connect, Lookup: func(context.Context, string) ([]string, error) {
		s := steps[lookups.Add(1)-1]
		time.Sleep(s.delay)
		return s.ips, s.err
	}}

	for i, s := range steps {
		request, cancelRequest := WithTimeout(t.Context(), limit)
		ctx, cancel := WithTimeout(request, limit+time.Second)
		start := time.Now()
		conn, err := r.Dial(ctx, "tcp", "broker.test:9092")
		cancel()
		cancelRequest()

		var got string
		if err == nil {
			got = conn.(fakeConn).ip
		} else {
			got = err.Error()
		}
		if took := time.Since(start); !strings.Contains(got, s.want) || took != s.takes {
			t.Errorf("dial %d: %s after %v, want %s after %v", i, got, took, s.want, s.takes)
		}
		time.Sleep(time.Minute)
	}
}

func TestLookupOutlivesAnOrdinaryDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := Resolver{Connect: connect, Lookup: func(ctx context.Context, _ string) ([]string, error) {
			time.Sleep(5 * time.Second)
			return []string{"192.0.2.1"}, ctx.Err()
		}}
		for _, want := range []error{context.DeadlineExceeded, nil} {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			if _, err := r.Dial(ctx, "tcp", "broker.test:9092"); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			cancel()
		}
	})
}

func TestTimeoutEndsWithItsParent(t *testing.T) {
	parent, cancelParent := context.WithCancel(t.Context())
	ctx, cancel := WithTimeout(parent, time.Hour)
	defer cancel()
	pauseTimeouts(ctx)

	cancelParent()
	<-ctx.Done()
	if ctx.Err() != context.Canceled {
		t.Error(ctx.Err())
	}
}
