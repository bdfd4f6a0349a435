package offsets

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// A plain commit changes offsets only while a group is empty. A killed consumer remains a member until its session times
// out.

// pollInterval is how often a group is read while a change waits for it.
const pollInterval = 250 * time.Millisecond

// AwaitEmpty waits until the groups have no consumers, or for limit. Reaching that is not an error, because a plan reports
// the remaining members. It calls onWait once for each group that it waits for.
func AwaitEmpty(
	ctx context.Context, k *remote.Kafka, groups []string, limit time.Duration, onWait func(id string, members []remote.Member),
) error {
	deadline := time.Now().Add(limit)
	for _, id := range groups {
		for polls := 0; time.Now().Before(deadline); polls++ {
			// A plan reads the members again, and reports an error or a claim.
			members, err := k.CurrentMembers(ctx, id)
			if err != nil || !hasConsumers(members) {
				break
			}

			if polls == 0 {
				onWait(id, members)
			}
			if !sleep.For(ctx, pollInterval) {
				return errors.New("interrupted; nothing was changed")
			}
		}
	}
	return nil
}

// hasConsumers reports whether there is a member other than the placeholder with which sidecars claim a group.
func hasConsumers(members []remote.Member) bool {
	return len(members) > len(remote.ClaimingClusters(members))
}

// InUseError is the reason not to change a group that has consumers.
type InUseError struct {
	Members []remote.Member
	// Silences has the time since the last heartbeat of each member for which that is known.
	Silences []time.Duration
	// ExpiresIn is when the last session ends if the consumers were killed, or 0 if that is unknown.
	ExpiresIn time.Duration
}

func (e *InUseError) Error() string {
	return fmt.Sprintf("the group has %s, %s", phrase.Quantity(len(e.Members), "member"), remote.FormatMembers(e.Members))
}

// RefuseInUse returns the error for a group with at least one member. It is an [*InUseError] unless the group is only
// claimed.
func RefuseInUse(ctx context.Context, client *sidecars.Client, id string, members []remote.Member) error {
	if !hasConsumers(members) {
		return fmt.Errorf("the group is claimed by sidecar cluster %s, "+
			"which mirrors its offsets to this Kafka cluster; set --bootstrap to one of those sidecars instead",
			phrase.Escape(remote.ClaimingClusters(members)[0]))
	}

	// The Kafka protocol does not expose heartbeats, but the sidecars' report has them.
	r := client.OptionalReport(ctx, id)
	inUse := &InUseError{Members: members}
	for i := range members {
		for _, reported := range r.Members {
			if reported.ID != members[i].ID || reported.LastSeen.IsZero() {
				continue
			}
			silence := max(0, r.Now.Sub(reported.LastSeen))
			members[i].Pod = reported.Pod
			members[i].HeartbeatNote = fmt.Sprintf(" (last heartbeat %v ago)", silence.Round(time.Second))

			sessionTimeout := time.Duration(reported.SessionTimeout) * time.Millisecond
			inUse.ExpiresIn = max(inUse.ExpiresIn, sessionTimeout-silence)
			inUse.Silences = append(inUse.Silences, silence)
		}
	}
	return inUse
}
