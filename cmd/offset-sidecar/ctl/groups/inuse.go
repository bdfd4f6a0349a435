package groups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// Without --live, offsets can be changed only while a group is empty. A killed consumer remains a member until its
// session times out.

var waitFlag = []cli.Flag{&cli.DurationFlag{
	Name: "wait",
	Usage: "with --execute, wait up to `TIME`, such as 1m, for the group to become empty; " +
		"killed consumers remain members until their session times out",
}}

// emptyGroupWait returns how long a subcommand waits for groups to become empty. A dry run and a live seek do not need
// them to be empty.
func emptyGroupWait(c *subcommand.Invocation) time.Duration {
	if !c.Bool("execute") || c.Bool("live") {
		return 0
	}
	return max(0, c.Duration("wait"))
}

// waitUntilEmpty waits until the groups have no members or --wait expires. Expiry is not an error: the next step
// reports the remaining members.
func waitUntilEmpty(ctx context.Context, c *subcommand.Invocation, k *remote.Kafka, groups ...string) error {
	limit := emptyGroupWait(c)
	if limit == 0 {
		return nil
	}

	deadline := time.Now().Add(limit)
	for _, name := range groups {
		for polls := 0; time.Now().Before(deadline); polls++ {
			// The next step reads the members again, and reports an error or a claim.
			members, err := k.CurrentMembers(ctx, name)
			if err != nil || !hasConsumers(members) {
				break
			}

			if polls == 0 {
				phrase.Fprintf(c.Stderr, "waiting up to %v for group %s to become empty; it has %s, %s\n",
					limit, phrase.Group(name), phrase.Quantity(len(members), "member"), remote.FormatMembers(members))
			}
			if !nextPoll(ctx) {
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

// liveHint returns the advice to add --live, if the subcommand has that flag and the sidecars would accept the seek.
func liveHint(ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, p offsets.Position) string {
	isLive, hasFlag := c.Value("live").(bool)
	if !hasFlag || isLive {
		return ""
	}

	seek := &group.Command{
		ID: rand.Text(), Action: group.SeekAction, DeadlineMillis: int32(group.DefaultSeekDeadline.Milliseconds()),
		Targets: []group.Target{{Topic: p.Topic, Partition: p.Partition, Offset: p.Offset}},
	}
	if _, err := client.Send(ctx, p.Group, seek, sidecars.ValidateOnly); err != nil {
		return ""
	}
	return "add --live to keep them running, or "
}

// inUseError returns an error that names a group's members and, if they may have been killed, when they will expire.
// There must be at least one member. hint is the result of liveHint, or "".
func inUseError(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, id string, members []remote.Member, hint string,
) error {
	if !hasConsumers(members) {
		return fmt.Errorf("the group is claimed by sidecar cluster %s, "+
			"which mirrors its offsets to this Kafka cluster; set --bootstrap to one of those sidecars instead",
			phrase.Escape(remote.ClaimingClusters(members)[0]))
	}

	// The Kafka protocol does not expose heartbeats, but the sidecars' report has them.
	r := client.OptionalReport(ctx, id)
	heardDuringWait := false
	var expiresIn time.Duration
	for i := range members {
		for _, reported := range r.Members {
			if reported.ID != members[i].ID || reported.LastSeen.IsZero() {
				continue
			}
			silence := max(0, r.Now.Sub(reported.LastSeen))
			members[i].Pod = reported.Pod
			members[i].HeartbeatNote = fmt.Sprintf(" (last heartbeat %v ago)", silence.Round(time.Second))

			sessionTimeout := time.Duration(reported.SessionTimeout) * time.Millisecond
			expiresIn = max(expiresIn, sessionTimeout-silence)
			if silence < emptyGroupWait(c) {
				heardDuringWait = true
			}
		}
	}

	text := fmt.Sprintf("the group has %s, %s; %sstop its consumers first",
		phrase.Quantity(len(members), "member"), remote.FormatMembers(members), hint)

	// A member that still sends heartbeats was not killed, so waiting longer would not help.
	if heardDuringWait {
		return errors.New(text)
	}
	return errors.New(text + ". " + expiryAdvice(expiresIn))
}

// expiryAdvice returns how to wait for killed consumers. expiresIn is when the last one expires, or 0 if unknown.
func expiryAdvice(expiresIn time.Duration) string {
	if expiresIn == 0 {
		return "A killed consumer remains a member until session.timeout.ms expires (45s by default): " +
			"retry then, or use --execute --wait 1m"
	}

	// The suggested wait is a round number, with at least ten seconds to spare.
	wait := expiresIn.Truncate(10*time.Second) + 20*time.Second
	waitText := strings.Replace(wait.String(), "m0s", "m", 1)
	expiry := time.Now().Add(expiresIn).Format("15:04:05Z07:00")
	return fmt.Sprintf("If they were killed, their sessions expire by %s, in %v: "+
		"retry then, or use --execute --wait %s", expiry, expiresIn.Round(time.Second), waitText)
}
