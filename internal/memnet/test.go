package memnet

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
)

// lingerTime is how long goroutines may outlive a test, such as those of serf that wait for their next tick.
const lingerTime = 2 * time.Hour

// startTime is when each Test starts. A bubble's own start, in 2000, would put the dates in tests into the future.
var startTime = time.Date(2030, time.January, 1, 12, 0, 0, 0, time.UTC)

// localHosts has the host of each running Test, by testing.TB.
var localHosts sync.Map

// Test is like [synctest.Test], and gives the test a network with one host, which [Local] and [Net] return. A goroutine
// that is still there long after the test's cleanups fails it.
func Test(t *testing.T, test func(*testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(startTime))
		localHosts.Store(t, New().AddHost())
		t.Cleanup(func() {
			time.Sleep(lingerTime)
			localHosts.Delete(t)
		})
		test(t)
	})
}

// Run runs test in Test, as a subtest. A bubble cannot have subtests of its own.
func Run(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Test(t, test) })
}

// Local returns the host that Test has given to t.
func Local(t testing.TB) *Host {
	t.Helper()
	host, ok := localHosts.Load(t)
	if !ok {
		t.Fatal("this test must run in memnet.Test")
	}
	return host.(*Host)
}

// Net returns the network of the Local host, or this machine's if t is not in Test. A helper that listens and dials
// through it serves both kinds of test.
func Net(t testing.TB) hostnet.Host {
	if host, ok := localHosts.Load(t); ok {
		return host.(*Host).Net()
	}
	return hostnet.Host{}
}

// IsFake reports whether t is in Test.
func IsFake(t testing.TB) bool {
	_, ok := localHosts.Load(t)
	return ok
}

// Network returns the network that h is part of.
func (h *Host) Network() *Network { return h.network }

// Net returns h as the value that the program takes.
func (h *Host) Net() hostnet.Host { return hostnet.On(h) }

// Hooks is a host whose dials or lookups a test observes or replaces. A nil function leaves them to the host.
type Hooks struct {
	*Host
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
	Lookup func(ctx context.Context, name string) ([]string, error)
}

// Net returns h as the value that the program takes.
func (h Hooks) Net() hostnet.Host { return hostnet.On(h) }

// DialContext implements hostnet.Stack.
func (h Hooks) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	if h.Dial == nil {
		return h.Host.DialContext(ctx, network, addr)
	}
	return h.Dial(ctx, network, addr)
}

// LookupHost implements hostnet.Stack.
func (h Hooks) LookupHost(ctx context.Context, name string) ([]string, error) {
	if h.Lookup == nil {
		return h.Host.LookupHost(ctx, name)
	}
	return h.Lookup(ctx, name)
}
