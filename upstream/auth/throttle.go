package auth

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// throttleBackoff is how long logins to a broker wait after it has throttled one, as AWS advises. Each also waits for a
// random part of that again, so that they do not all arrive together.
const throttleBackoff = time.Second

// ErrThrottled means that a broker refused a login because it gets too many. It matches no Kafka error.
var ErrThrottled = errors.New("the broker limits the rate of logins")

// isThrottling reports whether err is Amazon MSK's response to too many logins. Only its text differs from a rejection.
func isThrottling(err error) bool {
	return errors.Is(err, kerr.SaslAuthenticationFailed) && strings.Contains(err.Error(), "Too many connects")
}

// Classify returns an error that matches [ErrThrottled] if err is a kgo client's error for a throttled login, and
// otherwise err.
func Classify(err error) error {
	if isThrottling(err) {
		return fmt.Errorf("%w: %v", ErrThrottled, err)
	}
	return err
}

// noteThrottling starts the backoff for the broker at addr, if it has throttled the login that ended with err.
func (c *Config) noteThrottling(addr string, err error) {
	if !isThrottling(err) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.throttledAt, func(_ string, at time.Time) bool { return time.Since(at) > throttleBackoff })
	c.throttledAt[addr] = time.Now()
}

// ThrottledSince reports whether any broker has throttled a login since the given time.
func (c *Config) ThrottledSince(since time.Time) bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Values(c.throttledAt)), since.Before)
}

// awaitBackoff waits until a login to addr may start. It returns ErrThrottled if ctx is done first.
func (c *Config) awaitBackoff(ctx context.Context, addr string) error {
	c.mu.Lock()
	wait := time.Until(c.throttledAt[addr].Add(throttleBackoff))
	c.mu.Unlock()
	if wait <= 0 {
		return nil
	}
	select {
	case <-time.After(wait + rand.N(throttleBackoff)):
		return nil
	case <-ctx.Done():
		return ErrThrottled
	}
}

// OnBrokerConnect implements kgo.HookBrokerConnect. A mechanism does not see the error with which its login ends.
func (l currentMechanism) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	l.noteThrottling(net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port))), err)
}
