package auth

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
)

// fakeServer issues numbered credentials that last an hour.
type fakeServer struct {
	credentialCache[int32]
	requests atomic.Int32
	delay    atomic.Int64
	down     atomic.Bool
}

func newFakeServer() *fakeServer {
	s := new(fakeServer)
	s.source = "the server"
	s.fetch = func(context.Context, string) (int32, time.Time, error) {
		n := s.requests.Add(1)
		if time.Sleep(time.Duration(s.delay.Load())); s.down.Load() {
			return 0, time.Time{}, errors.New("refused eyJhbGc.eyJzdWI.c2ln")
		}
		return n, time.Now().Add(time.Hour), nil
	}
	return s
}

// expect checks the outcome of a login, and how long it waited.
func (s *fakeServer) expect(ctx context.Context, t *testing.T, want string, wait time.Duration) {
	t.Helper()
	start := time.Now()
	value, _, err := s.get(ctx, "broker:9092", fetchWait)
	got := fmt.Sprint(value)
	if err != nil {
		got = err.Error()
	}
	if got != want || time.Since(start) != wait || err != nil && !errors.Is(err, ErrNoCredentials) {
		t.Errorf("got %q after %v, want %q after %v", got, time.Since(start), want, wait)
	}
}

func TestConcurrentLoginsShareCredentialsForHalfTheirLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer()
		s.delay.Store(int64(100 * time.Millisecond))
		var logins sync.WaitGroup
		for range 20 {
			logins.Go(func() { s.expect(t.Context(), t, "1", 100*time.Millisecond) })
		}
		logins.Wait()
		time.Sleep(29 * time.Minute)
		s.expect(t.Context(), t, "1", 0)
		time.Sleep(time.Minute)
		s.expect(t.Context(), t, "2", 100*time.Millisecond)
	})
}

func TestCredentialsOutliveTheirServerUntilTheyExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer()
		s.expect(t.Context(), t, "1", 0)
		s.down.Store(true)
		s.delay.Store(int64(fetchTimeout))
		time.Sleep(45 * time.Minute)
		s.expect(t.Context(), t, "1", renewalWait)
		s.expect(t.Context(), t, "1", 0)

		time.Sleep(15 * time.Minute)
		s.delay.Store(0)
		for range 10 {
			s.expect(t.Context(), t, "the server: refused [redacted]", 0)
		}
		s.down.Store(false)
		time.Sleep(retryInterval)
		s.expect(t.Context(), t, "4", 0) // the ten failed logins made one request
	})
}

func TestSlowServerIsNamedAndItsResponseIsUsedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer()
		s.delay.Store(int64(5 * time.Second))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second+deadlineMargin)
		defer cancel()
		s.expect(ctx, t, "the server: no response within 1s", time.Second)
		s.expect(t.Context(), t, "the server: no response within 3s", 2*time.Second)
		s.expect(t.Context(), t, "the server: no response within 3s", 0)
		if _, err := s.check(t.Context(), ""); err != nil {
			t.Errorf("check did not wait: %v", err)
		}
		s.expect(t.Context(), t, "1", 0)
	})
}

func TestCredentialsThatArriveExpiredAreNotUsed(t *testing.T) {
	i := credentialCache[string]{fetch: func(context.Context, string) (string, time.Time, error) {
		return "old", time.Unix(0, 0), nil
	}}
	if _, _, err := i.get(t.Context(), "", time.Hour); err == nil || !strings.Contains(err.Error(), "expired at 1970") {
		t.Errorf("got %v, want the time of expiry", err)
	}
}

func TestLoginWaitsForASlowLookupOfTheIssuer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resolver := dns.Resolver{
			Connect: func(context.Context, string, string) (net.Conn, error) { return nil, nil },
			Lookup: func(context.Context, string) ([]string, error) {
				time.Sleep(2 * fetchWait)
				return []string{"192.0.2.1"}, nil
			},
		}
		cache := credentialCache[string]{fetch: func(ctx context.Context, _ string) (string, time.Time, error) {
			_, err := resolver.Dial(ctx, "tcp", "issuer.test:443")
			return "token", time.Time{}, err
		}}

		ctx, cancel := dns.WithTimeout(t.Context(), dialTimeout)
		defer cancel()
		if _, _, err := cache.get(ctx, "", fetchWait); err != nil || ctx.Err() != nil {
			t.Error(err, ctx.Err())
		}
	})
}
