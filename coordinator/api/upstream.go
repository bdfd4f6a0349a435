package api

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Requester sends requests to the upstream cluster (upstream.Client).
type Requester interface {
	// Request sends a request to the right broker and returns the response, including its error codes. It returns an
	// error if there was no response, or no coordinator.
	Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error)
}

// Upstream is a Requester that also relays clients' requests.
type Upstream interface {
	Requester
	// Relay sends a client's request to its group's coordinator, and waits as long as ctx allows. A request that is not
	// sent by sendBy fails with os.ErrDeadlineExceeded. The zero time means no limit. After NOT_COORDINATOR, the next
	// request looks up the coordinator again.
	Relay(ctx context.Context, clientID, group string, req kmsg.Request, sendBy time.Time) (kmsg.Response, error)
}

// GroupType is the type of an upstream group, named as in Kafka's tools.
type GroupType string

// The group types.
const (
	NoGroup       GroupType = ""
	ClassicGroup  GroupType = "classic"
	ConsumerGroup GroupType = "consumer" // KIP-848
	ShareGroup    GroupType = "share"    // KIP-932
	StreamsGroup  GroupType = "streams"  // KIP-1071
)

// ErrUndecodable marks an upstream response that does not match the schema of its request. The upstream client wraps
// it, and the mirror treats it like an error code in a response.
var ErrUndecodable = errors.New("cannot decode the upstream response")

// IsDenied reports whether an error means that the sidecars lack an ACL on the group, or a login.
func IsDenied(err error) bool {
	return errors.Is(err, kerr.GroupAuthorizationFailed) || NeedsLogin(err)
}

// NeedsLogin reports whether the upstream cluster requires a login and the sidecar has none.
func NeedsLogin(err error) bool { return errors.Is(err, kerr.SaslAuthenticationFailed) }

// LoginHint is the fix for an error for which NeedsLogin is true.
const LoginHint = "set --upstream-config to a client properties file with a login"

// OffHint ends the advice for a group that cannot be imported. No message may offer that mode in other words.
const OffHint = "as a last resort, --upstream-offsets off ignores the offsets in Kafka and writes none there, " +
	"so consumers can skip records unless you carry those offsets over: stop the consumers, run " +
	"'offset-sidecar groups export --bootstrap BROKER --group GROUP --output offsets.csv' with a --group for each " +
	"of the application's groups, " +
	"restart the sidecars in that mode with persistent disks, and run " +
	"'offset-sidecar groups import offsets.csv --execute' before the consumers start " +
	"(on a secured cluster, give both commands a login that may read the groups, with --command-config)"

// IsCoordinatorMoving reports whether an error means that the group has no upstream coordinator at the moment.
func IsCoordinatorMoving(err error) bool {
	return errors.Is(err, kerr.NotCoordinator) || errors.Is(err, kerr.CoordinatorNotAvailable) ||
		errors.Is(err, kerr.CoordinatorLoadInProgress)
}

// IsRejection reports whether an error is the coordinator's response, rather than the lack of one.
func IsRejection(err error) bool {
	if errors.Is(err, ErrUndecodable) {
		return true
	}
	var code *kerr.Error
	return errors.As(err, &code) && !IsCoordinatorMoving(err)
}
