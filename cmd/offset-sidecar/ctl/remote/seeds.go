package remote

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kgo"
)

// seedHeadStart is how long a seed may take before the next one is tried as well.
const seedHeadStart = 200 * time.Millisecond

// seedList is the addresses that the user has given. A Client uses one of them at a time.
type seedList struct {
	addrs []string
	opts  []kgo.Opt

	mu      sync.Mutex
	current string
}

// firstToRespond returns a seed that responds, or else one that has failed and its error. A sole seed is not tried.
func (s *seedList) firstToRespond(ctx context.Context) (string, error) {
	if len(s.addrs) == 1 {
		return s.addrs[0], nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	errs := make([]error, len(s.addrs))
	finished := make(chan int, len(s.addrs))
	for i, addr := range s.addrs {
		go func() {
			errs[i] = s.ping(ctx, addr, time.Duration(i)*seedHeadStart)
			finished <- i
		}()
	}

	for range s.addrs {
		i := <-finished
		if errs[i] == nil {
			return s.addrs[i], nil
		}
	}

	// A seed that has accepted the connection knows more about the cause, such as a wrong password.
	i := max(0, slices.IndexFunc(errs, func(err error) bool { return !isUnreachable(err) }))
	return s.addrs[i], errs[i]
}

// isUnreachable reports whether an error means that a server has not accepted a connection, or has not responded.
func isUnreachable(err error) bool {
	netErr, isNetErr := errors.AsType[*net.OpError](err)
	failedToDial := isNetErr && netErr.Op == "dial"
	return failedToDial || isTimeout(err)
}

func (s *seedList) ping(ctx context.Context, addr string, delay time.Duration) error {
	if !sleep.For(ctx, delay) {
		return ctx.Err()
	}
	client, err := kgo.NewClient(append(slices.Clone(s.opts), kgo.SeedBrokers(addr))...)
	if err != nil {
		return err
	}
	defer client.Close()

	ctx, cancel := dns.WithTimeout(ctx, connectTimeout)
	defer cancel()
	_, err = client.SeedBrokers()[0].Request(ctx, metadataRequest())
	return err
}

// replace gives the client a seed that responds, unless another goroutine is doing so.
func (s *seedList) replace(ctx context.Context, client *kgo.Client) {
	if !s.mu.TryLock() {
		return
	}
	defer s.mu.Unlock()

	addr, err := s.firstToRespond(ctx)
	if err != nil || addr == s.current {
		return
	}
	s.current = addr

	// This fails only for an invalid address, and ping has just used it.
	_ = client.UpdateSeedBrokers(addr)
}

func (s *seedList) clone() *seedList {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &seedList{addrs: s.addrs, opts: s.opts, current: s.current}
}

// Seed returns the address of the seed in use.
func (c *Client) Seed() string { return c.seeds.clone().current }
