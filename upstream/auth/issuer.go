package auth

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"time"
)

const (
	// issuerTimeout bounds one request to a token endpoint or to AWS. The request outlives the login that started it,
	// so a later login can use a slow issuer's response.
	issuerTimeout = 10 * time.Second
	// A login waits for an issuer until issuerWait after the request began, or renewalWait if it has older credentials
	// to fall back on.
	issuerWait  = 3 * time.Second
	renewalWait = 500 * time.Millisecond
	checkWait   = issuerTimeout - time.Second // for [Config.CheckCredentials]
	// deadlineMargin ends the wait before the caller's deadline, so that the error names the issuer, not the broker.
	deadlineMargin = 250 * time.Millisecond
	retryInterval  = time.Second // between the end of a request to an issuer and the next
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

// A lease describes credentials that were obtained from a server or a token file.
type lease struct {
	what, source string
	expiry       time.Time // zero if unknown
}

func (l lease) expired() bool { return !l.expiry.IsZero() && !time.Now().Before(l.expiry) }

func (l lease) String() string {
	text := "got " + l.what + " from " + l.source
	if !l.expiry.IsZero() {
		text += fmt.Sprintf(", valid for %v", time.Until(l.expiry).Round(time.Second))
	}
	return text
}

// An issuer caches the expiring credentials of a server: a token endpoint, AWS or a KDC. The first login in the second
// half of their lifetime renews them. If that fails, they stay in use until they expire.
type issuer[T any] struct {
	what string // such as "a token"
	fix  string // the hint to show when a request fails
	// fetch must return within a bounded time. Its error must not contain secrets.
	fetch func(broker string) (value T, expiry time.Time, err error)

	mu      sync.Mutex
	source  string // the server that was asked last
	value   T
	lease   *lease // of value; nil before the first success
	renewAt time.Time
	started time.Time         // of the last request
	pending chan struct{}     // closed when the running request ends; nil if there is none
	err     *CredentialsError // of the last request
}

// setSource records which server fetch is about to ask.
func (i *issuer[T]) setSource(source string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.source = source
}

// get returns unexpired credentials, or a *CredentialsError. If it has none, it waits for the server for at most
// patience, counted from the start of the request.
func (i *issuer[T]) get(ctx context.Context, broker string, patience time.Duration) (value T, _ lease, _ error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.pending == nil && !time.Now().Before(i.renewAt) {
		i.pending, i.started = make(chan struct{}), time.Now()
		go i.renew(broker)
	}
	if pending := i.pending; pending != nil {
		if i.lease != nil && !i.lease.expired() {
			patience = renewalWait
		}
		until := i.started.Add(patience)
		if deadline, ok := ctx.Deadline(); ok && deadline.Add(-deadlineMargin).Before(until) {
			until = deadline.Add(-deadlineMargin)
		}
		wait, cancel := context.WithDeadline(ctx, until)
		defer cancel()
		i.mu.Unlock()
		select {
		case <-pending:
		case <-wait.Done():
		}
		i.mu.Lock()
	}
	failure := &CredentialsError{Source: i.source}
	switch {
	case i.lease != nil && !i.lease.expired():
		return i.value, *i.lease, nil
	case ctx.Err() != nil:
		return value, lease{}, ctx.Err()
	case i.pending != nil:
		failure.Problem = fmt.Sprintf("no response within %v", time.Since(i.started).Round(100*time.Millisecond))
		failure.Fix = noResponseFix
	case i.err != nil:
		failure = i.err
	default:
		failure.Problem = fmt.Sprintf("it issued %s that expired at %s", i.what, formatTime(i.lease.expiry))
		failure.Fix = "check its clock and the local one"
	}
	return value, lease{}, failure
}

func (i *issuer[T]) renew(broker string) {
	value, expiry, err := i.fetch(broker)
	i.mu.Lock()
	defer i.mu.Unlock()
	next := retryInterval
	if i.err = nil; err != nil && !errors.As(err, &i.err) {
		i.err = &CredentialsError{i.source, jwtPattern.ReplaceAllString(err.Error(), redacted), i.fix}
		if time.Since(i.started) >= issuerTimeout {
			i.err.Fix = noResponseFix
		}
	}
	if err == nil {
		i.value, i.lease = value, &lease{i.what, i.source, expiry}
		if next = max(time.Until(expiry)/2, retryInterval); expiry.IsZero() {
			next = reloadInterval
		}
	}
	i.renewAt = time.Now().Add(next)
	close(i.pending)
	i.pending = nil
}

// check is a [credentials.check] that waits for the outcome of the request.
func (i *issuer[T]) check(ctx context.Context, broker string) (lease, error) {
	_, lease, err := i.get(ctx, broker, checkWait)
	return lease, err
}

const (
	noResponseFix = "check that it is running, and that no firewall or NetworkPolicy drops packets to it"
	redacted      = "[redacted]"
)

// jwtPattern matches a JSON Web Token, which a server may quote in an error.
var jwtPattern = regexp.MustCompile(`eyJ[\w-]*\.[\w-]+\.[\w-]*`)

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
