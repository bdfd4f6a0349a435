package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	// ErrLoginRequired means that the upstream requires SASL and the sidecar has no login. It matches
	// kerr.SaslAuthenticationFailed.
	ErrLoginRequired error = loginRequiredError{}
	// ErrLoginRejected means that the upstream rejected the sidecar's credentials or SASL mechanism. It matches no
	// Kafka error: groups must wait for a corrected password, not start without their offsets.
	ErrLoginRejected = errors.New("the upstream cluster rejected the sidecar's login")

	// errTruncated is kmsg's error for every response that it cannot decode. kmsg does not export it.
	errTruncated = kmsg.NewPtrHeartbeatResponse().ReadFrom(nil)
)

type loginRequiredError struct{}

func (loginRequiredError) Error() string {
	return "the upstream cluster requires a SASL login and the sidecar has none"
}
func (loginRequiredError) Unwrap() error { return kerr.SaslAuthenticationFailed }

// A cause is a kind of failure, with its log message and its fix.
type cause struct{ message, hint string }

var (
	causeLoginRequired = cause{
		"upstream requires a login and the sidecar has none",
		"set --upstream-config to a client properties file with a login; " +
			"until then it refuses every group that it would have to import, " +
			"and group.protocol=consumer is unavailable",
	}
	causeLoginRejected = cause{
		"upstream rejected the sidecar's login, retrying",
		"correct the credentials or sasl.mechanism in the --upstream-config file, or run 'offset-sidecar doctor'; " +
			"new groups wait until then",
	}
	causeThrottled = cause{
		"upstream is throttling logins, retrying",
		"the credentials are not at fault; if this persists, start fewer clients at once or use larger brokers",
	}
	causeNoToken = cause{
		"cannot get credentials for the upstream login, retrying",
		"run 'offset-sidecar doctor'",
	}
	causeUndecodable = cause{
		"cannot decode upstream response",
		"report this to the vendor of the upstream cluster",
	}
	causeUnreachable = cause{
		"upstream cannot be reached, retrying",
		"check --upstream, and that the brokers are running",
	}
	causeTimeout = cause{
		"upstream request timed out, retrying",
		"check the load on the brokers and the network",
	}
	causeOther = cause{
		"upstream request failed, retrying",
		"run 'offset-sidecar doctor'",
	}
)

func causeOf(err error) cause {
	dial, network := (*net.OpError)(nil), net.Error(nil)
	switch {
	case errors.Is(err, ErrLoginRequired):
		return causeLoginRequired
	case errors.Is(err, ErrLoginRejected):
		return causeLoginRejected
	case errors.Is(err, auth.ErrThrottled):
		return causeThrottled
	case errors.Is(err, auth.ErrNoCredentials):
		return causeNoToken
	case errors.Is(err, api.ErrUndecodable):
		return causeUndecodable
	case errors.As(err, &dial) && dial.Op == "dial":
		return causeUnreachable
	case errors.As(err, &network) && network.Timeout():
		return causeTimeout
	}
	return causeOther
}

// Hint returns the fix for an error of a Client.
func Hint(err error) string {
	if found := (*diagnosedError)(nil); errors.As(err, &found) {
		return found.Hint
	}
	if missing, ok := errors.AsType[*auth.CredentialsError](err); ok {
		return missing.Fix
	} else if IsLoginRejection(err) && !errors.Is(err, ErrLoginRequired) {
		return causeLoginRejected.hint
	}
	return causeOf(err).hint
}

// IsLoginRejection reports whether err is a broker's rejection of a SASL login.
func IsLoginRejection(err error) bool {
	return errors.Is(err, kerr.SaslAuthenticationFailed) || errors.Is(err, kerr.UnsupportedSaslMechanism) ||
		errors.Is(err, kerr.IllegalSaslState)
}

// IsLoginFailure reports whether err means that the sidecar has no valid credentials, or that its login was rejected or
// throttled.
func IsLoginFailure(err error) bool {
	return errors.Is(err, auth.ErrNoCredentials) || errors.Is(err, auth.ErrThrottled) ||
		errors.Is(err, ErrLoginRejected) || IsLoginRejection(err)
}

// classifyError turns the error of one of our own requests into the error that names its cause.
func (c *Client) classifyError(ctx context.Context, req kmsg.Request, err error) error {
	switch {
	case err == nil, errors.Is(err, api.ErrUndecodable), errors.Is(err, auth.ErrNoCredentials): // the cause is known
	case errors.Is(err, errTruncated), errors.Is(err, kbin.ErrNotEnoughData),
		errors.Is(err, wire.ErrShort), errors.Is(err, wire.ErrMalformed):
		return c.recordDecodeFailure(req, err)
	case c.security.UsesSASL():
		if err = auth.Classify(err); IsLoginRejection(err) {
			c.security.Rejected()
			return fmt.Errorf("%w: %v", ErrLoginRejected, err)
		}
	case isClosedByPeer(err) && c.requiresSASL(ctx):
		return ErrLoginRequired
	}
	return err
}

func isClosedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// requiresSASL reports whether the upstream expects a SASL login. It distinguishes a broker that closes unauthenticated
// connections from one that is shutting down. Given an empty SaslHandshake, a broker with SASL lists its mechanisms,
// while one without returns ILLEGAL_SASL_STATE.
func (c *Client) requiresSASL(ctx context.Context) bool {
	response, err := c.groupClients.get().Request(ctx, kmsg.NewPtrSASLHandshakeRequest())
	return err == nil && response.(*kmsg.SASLHandshakeResponse).ErrorCode == kerr.UnsupportedSaslMechanism.Code
}

// decodeFailure is the last response to one kind of request that could not be decoded.
type decodeFailure struct {
	err          error
	at, loggedAt time.Time
}

// recordDecodeFailure records and returns the error for a response that could not be decoded. It logs at most once per
// failureLogInterval for each API.
func (c *Client) recordDecodeFailure(req kmsg.Request, err error) error {
	name, now := kmsg.NameForKey(req.Key()), time.Now()
	err = fmt.Errorf("%w for %s: %v", api.ErrUndecodable, name, err)
	c.decodeMu.Lock()
	defer c.decodeMu.Unlock()
	logged := c.decodeFailures[req.Key()].loggedAt
	if now.Sub(logged) >= failureLogInterval {
		logged = now
		c.log.Warn(causeUndecodable.message, "request", name, "upstream", strings.Join(c.seeds, ","),
			"err", err, "hint", causeUndecodable.hint)
	}
	c.decodeFailures[req.Key()] = decodeFailure{err, now, logged}
	return err
}

// DecodeErr returns the most recent error from decoding a response, or nil if there was none within decodeErrorTTL.
func (c *Client) DecodeErr() error {
	c.decodeMu.Lock()
	defer c.decodeMu.Unlock()
	last := decodeFailure{at: time.Now().Add(-decodeErrorTTL)}
	for _, f := range c.decodeFailures {
		if f.at.After(last.at) {
			last = f
		}
	}
	return last.err
}

// Diagnosis is what [Config.Identify] found at an address.
type Diagnosis struct {
	Cause, Hint   string // empty if it found nothing wrong
	OtherProtocol bool   // the server responded in a protocol other than Kafka's
}

// diagnosedError is an error with the diagnosis that explains it.
type diagnosedError struct {
	Diagnosis
	err error
}

func (d *diagnosedError) Error() string { return fmt.Sprintf("%s (%v)", d.Cause, d.err) }
func (d *diagnosedError) Unwrap() error { return d.err }

// Err returns the error of the last broker refresh, or nil if it succeeded. Brokers are refreshed every 30 s and after
// any failure.
func (c *Client) Err() error {
	err := c.refreshErr.Load()
	if err == nil {
		return nil
	}
	if found := c.diagnosis.Load(); found != nil && causeOf(*err) == causeOther {
		return &diagnosedError{*found, *err}
	}
	return *err
}

// isOutage reports whether the error of a refresh counts as an outage. All do, except a failed login and an undecodable
// response.
func isOutage(err error) bool {
	return err != nil && !IsLoginFailure(err) && !errors.Is(err, api.ErrUndecodable)
}

// Unreachable reports whether the last refresh failed because of an outage. The Client logs that itself.
func (c *Client) Unreachable() bool { return isOutage(c.Err()) }

// IsCutOff is like Unreachable, but also requires that no broker has responded in the last few seconds.
func (c *Client) IsCutOff() bool {
	return c.Unreachable() && time.Since(c.Brokers().At) >= requestTimeout
}

// CheckReachable reports whether a broker has responded in the last few seconds. Unless requests are failing, it also
// starts a refresh, so the result is true soon if the caller keeps asking and the brokers respond. It never blocks.
func (c *Client) CheckReachable() bool {
	if c.Err() != nil {
		return false
	}
	c.RequestRefresh()
	return time.Since(c.Brokers().At) < requestTimeout
}

// LastOutage returns when the connections to all brokers were last failing: the current time during an outage, or the
// zero time if there has been none. Login failures do not count.
func (c *Client) LastOutage() time.Time {
	if c.inOutage.Load() {
		return time.Now()
	}
	return *c.outageEndedAt.Load()
}

// recordOutage records whether the last broker refresh found an outage.
func (c *Client) recordOutage(down bool) {
	if !down && c.inOutage.Load() {
		c.outageEndedAt.Store(new(time.Now()))
	}
	c.inOutage.Store(down)
}

// recordFailure records a failed broker refresh. During one outage it logs each cause at most once per
// failureLogInterval.
func (c *Client) recordFailure(ctx context.Context, err error) {
	c.refreshErr.Store(&err)
	now, reason := time.Now(), causeOf(err)
	c.recordOutage(isOutage(err))
	reason.hint = Hint(err) // a token server that hung at first and then refuses has two causes
	if c.failingSince.IsZero() {
		c.failingSince = now
	}
	// classifyError logs decode failures
	if reason == causeUndecodable || now.Sub(c.loggedAt[reason]) < failureLogInterval {
		return
	}
	c.loggedAt[reason] = now
	// Other lines use the key "err". This one has always had "error", which log filters may match.
	c.log.Warn(reason.message, "upstream", strings.Join(c.seeds, ","), "since", c.failingSince.Format(time.RFC3339),
		"error", err, "hint", reason.hint)
	if reason == causeOther && c.config.Identify != nil {
		go c.diagnose(ctx) // probing can outlast the outage
	}
}

// diagnose probes the seeds to explain a failure whose error does not name a cause.
func (c *Client) diagnose(ctx context.Context) {
	for _, addr := range c.seeds {
		found := c.config.Identify(ctx, addr)
		if found.Cause == "" || c.refreshErr.Load() == nil || ctx.Err() != nil {
			continue
		}
		c.diagnosis.Store(&found)
		message := "upstream probe failed"
		if found.OtherProtocol {
			message = "upstream does not speak the Kafka protocol"
		}
		c.log.Warn(message, "addr", addr, "why", found.Cause, "hint", found.Hint)
		return
	}
}

func (c *Client) recordSuccess() {
	c.refreshErr.Store(nil)
	c.diagnosis.Store(nil)
	c.recordOutage(false)
	if !c.failingSince.IsZero() {
		c.log.Info("upstream is reachable again", "upstream", strings.Join(c.seeds, ","),
			"after", time.Since(c.failingSince).Round(time.Millisecond))
		c.failingSince = time.Time{}
		clear(c.loggedAt)
	}
}
