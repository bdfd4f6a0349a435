package auth

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
)

const (
	// fetchTimeout bounds one request to a token endpoint or to AWS. The request outlives the login that started it,
	// so a later login can use a slow server's response.
	fetchTimeout = 10 * time.Second
	// A login waits for a server until fetchWait after the request began, or renewalWait if it has older credentials
	// to fall back on.
	fetchWait   = 3 * time.Second
	renewalWait = 500 * time.Millisecond
	checkWait   = fetchTimeout - time.Second // for [Config.CheckCredentials]
	// deadlineMargin ends the wait before the caller's deadline, so that the error names the server, not the broker.
	deadlineMargin = 250 * time.Millisecond
	retryInterval  = time.Second // between the end of a request to a server and the next
)

// CredentialsError means that the sidecar has no valid credentials to present to a broker. It matches
// [ErrNoCredentials]. Its text contains no secrets.
type CredentialsError struct {
	Source  string // the server or file that should have supplied them
	Problem string
	Fix     string
}

func (e *CredentialsError) Error() string { return e.Source + ": " + e.Problem }

// Is reports whether target is ErrNoCredentials.
func (e *CredentialsError) Is(target error) bool { return target == ErrNoCredentials }

// A validity describes credentials that were obtained from a server or a token file.
type validity struct {
	what, source string
	expiry       time.Time // zero if unknown
}

func (l validity) expired() bool { return !l.expiry.IsZero() && !time.Now().Before(l.expiry) }

func (l validity) String() string {
	text := "got " + l.what + " from " + l.source
	if !l.expiry.IsZero() {
		text += fmt.Sprintf(", valid for %v", time.Until(l.expiry).Round(time.Second))
	}
	return text
}

// A credentialCache holds the expiring credentials from a token endpoint, AWS or a KDC. The first login in
// the second half of their lifetime renews them. If that fails, they stay in use until they expire.
type credentialCache[T any] struct {
	what string // such as "a token"
	fix  string // the hint to show when a request fails
	// fetch must return within a bounded time. Its error must not contain secrets. Its context never ends, but lets
	// a slow name lookup extend the wait of the login that has caused the request.
	fetch func(ctx context.Context, broker string) (value T, expiry time.Time, err error)

	mu       sync.Mutex
	source   string // the server that was asked last
	value    T
	validity *validity // of value; nil before the first success
	renewAt  time.Time
	started  time.Time         // of the last request
	pending  chan struct{}     // closed when the running request ends; nil if there is none
	err      *CredentialsError // of the last request
}

// setSource records which server fetch is about to ask.
func (c *credentialCache[T]) setSource(source string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.source = source
}

// get returns unexpired credentials, or a *CredentialsError. If it has none, it waits for the server for at most
// maxWait, counted from the start of the request.
func (c *credentialCache[T]) get(
	ctx context.Context, broker string, maxWait time.Duration,
) (value T, _ validity, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	isDue := c.pending == nil && !time.Now().Before(c.renewAt)
	if isDue {
		c.pending, c.started = make(chan struct{}), time.Now()
	}
	if pending := c.pending; pending != nil {
		if c.validity != nil && !c.validity.expired() {
			maxWait = renewalWait
		}
		until := c.started.Add(maxWait)
		if deadline, ok := ctx.Deadline(); ok && deadline.Add(-deadlineMargin).Before(until) {
			until = deadline.Add(-deadlineMargin)
		}
		wait, cancel := dns.WithTimeout(ctx, time.Until(until))
		defer cancel()
		if isDue {
			go c.renew(context.WithoutCancel(wait), broker)
		}

		c.mu.Unlock()
		select {
		case <-pending:
		case <-wait.Done():
		}
		c.mu.Lock()
	}
	failure := &CredentialsError{Source: c.source}
	switch {
	case c.validity != nil && !c.validity.expired():
		return c.value, *c.validity, nil
	case ctx.Err() != nil:
		return value, validity{}, ctx.Err()
	case c.pending != nil:
		failure.Problem = fmt.Sprintf("no response within %v", time.Since(c.started).Round(100*time.Millisecond))
		failure.Fix = noResponseFix
	case c.err != nil:
		failure = c.err
	default:
		failure.Problem = fmt.Sprintf("it issued %s that expired at %s", c.what, formatTime(c.validity.expiry))
		failure.Fix = "check its clock and the local one"
	}
	return value, validity{}, failure
}

func (c *credentialCache[T]) renew(ctx context.Context, broker string) {
	value, expiry, err := c.fetch(ctx, broker)

	c.mu.Lock()
	defer c.mu.Unlock()

	next := retryInterval
	if err != nil {
		c.err = c.explainFailure(err)
	} else {
		c.err = nil
		c.value = value
		c.validity = &validity{what: c.what, source: c.source, expiry: expiry}
		next = reloadInterval
		if !expiry.IsZero() {
			next = max(time.Until(expiry)/2, retryInterval)
		}
	}

	c.renewAt = time.Now().Add(next)
	close(c.pending)
	c.pending = nil
}

// explainFailure returns the error of a fetch with its source and fix, and without tokens. The caller holds mu.
func (c *credentialCache[T]) explainFailure(err error) *CredentialsError {
	if explained, ok := errors.AsType[*CredentialsError](err); ok {
		return explained
	}

	fix := c.fix
	if time.Since(c.started) >= fetchTimeout {
		fix = noResponseFix
	}
	return &CredentialsError{Source: c.source, Problem: jwtPattern.ReplaceAllString(err.Error(), redacted), Fix: fix}
}

// check is a [credentials.check] that waits for the outcome of the request.
func (c *credentialCache[T]) check(ctx context.Context, broker string) (validity, error) {
	_, validity, err := c.get(ctx, broker, checkWait)
	return validity, err
}

const (
	noResponseFix = "check that it is running, and that no firewall or NetworkPolicy drops packets to it"
	redacted      = "[redacted]"
)

// jwtPattern matches a JSON Web Token, which a server may quote in an error.
var jwtPattern = regexp.MustCompile(`eyJ[\w-]*\.[\w-]+\.[\w-]*`)

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
