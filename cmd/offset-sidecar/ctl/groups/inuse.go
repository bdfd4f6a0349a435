package groups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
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

// awaitEmpty waits until the groups have no members or --wait expires.
func (r *reset) awaitEmpty(ctx context.Context, groups ...string) error {
	limit := r.options.emptyWait
	return offsets.AwaitEmpty(ctx, r.client.Kafka, groups, limit, func(id string, members []remote.Member) {
		phrase.Fprintf(r.invocation.Stderr, "waiting up to %v for group %s to become empty; it has %s, %s\n",
			limit, phrase.Group(id), phrase.Quantity(len(members), "member"), remote.FormatMembers(members))
	})
}

// addSkips adds what a plan leaves out to the result, with advice for each group that is in use.
func (r *reset) addSkips(ctx context.Context, plan *offsets.Plan) {
	changed := offsets.ByGroup(offsets.NewPositions(plan.Changes))
	for _, skip := range plan.Skipped {
		if _, isInUse := errors.AsType[*offsets.InUseError](skip.Cause); isInUse {
			skip.Why = r.withInUseAdvice(skip.Cause, r.liveHint(ctx, changed[skip.Group][0])).Error()
		}
		*r.skips = append(*r.skips, skip)
	}
}

// liveHint returns the advice to add --live, if the subcommand has that flag and the sidecars would accept the seek.
func (r *reset) liveHint(ctx context.Context, p offsets.Position) string {
	if !r.options.hasLiveFlag || r.options.Live {
		return ""
	}

	seek := &group.Command{
		ID: rand.Text(), Action: group.SeekAction, DeadlineMillis: int32(group.DefaultSeekDeadline.Milliseconds()),
		Targets: []group.Target{{Topic: p.Topic, Partition: p.Partition, Offset: p.Offset}},
	}
	if _, err := r.client.Send(ctx, p.Group, seek, sidecars.ValidateOnly); err != nil {
		return ""
	}
	return "add --live to keep them running, or "
}

// withInUseAdvice adds what to do to an [*offsets.InUseError], and returns any other error unchanged. hint is the result
// of liveHint, or "".
func (r *reset) withInUseAdvice(err error, hint string) error {
	inUse, isInUse := errors.AsType[*offsets.InUseError](err)
	if !isInUse {
		return err
	}
	err = fmt.Errorf("%w; %sstop its consumers first", err, hint)

	// A member that still sends heartbeats was not killed, so waiting longer would not help.
	isDuringWait := func(silence time.Duration) bool { return silence < r.options.emptyWait }
	if slices.ContainsFunc(inUse.Silences, isDuringWait) {
		return err
	}
	return fmt.Errorf("%w. %s", err, expiryAdvice(inUse.ExpiresIn))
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
