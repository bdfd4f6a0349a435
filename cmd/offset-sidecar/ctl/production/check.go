package production

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kerr"
)

// watchInterval is how often a group is read while a condition must last.
const watchInterval = 250 * time.Millisecond

// Condition is what a backfill by key needs of its group for as long as it runs: to be stopped at the starts of Spans.
type Condition struct {
	// Spans has one range for each partition.
	Spans rangefile.Ranges
	// AssumesPaused accepts members if the partitions are paused.
	AssumesPaused bool
	// MayBePrivate accepts the offsets of a group without any trace of sidecars, unless they are past the starts. A Job
	// cannot see private offsets, but the command that moves the group after it can.
	MayBePrivate bool
}

// CheckStopped returns an error with a remedy unless the group has no members, or is paused and assumed to stand still.
func (c Condition) CheckStopped(s *State) error {
	if problem := c.whyNotStopped(s); problem != "" {
		return fmt.Errorf("group %s %s", phrase.Group(s.Group), problem)
	}
	return nil
}

func (c Condition) whyNotStopped(s *State) string {
	if len(c.Spans) == 0 || !s.HasMembers() {
		return ""
	}
	members := fmt.Sprintf("has members (%s)", remote.FormatMembers(s.Consumers))
	if len(s.Consumers) > 0 && !s.IsCoordinated {
		return members
	}
	if len(s.Consumers) == 0 {
		members = fmt.Sprintf("is claimed by sidecar cluster %s, which hides whether it has members", phrase.Escape(s.Claims[0]))
	}

	for _, r := range c.Spans {
		name := phrase.Partition(r.Topic, r.Partition)
		switch pause := s.Pauses.WithoutAwaiting().Of(partitionOf(r)); {
		case pause == nil:
			return members + ", and is not paused in " + name
		case !pause.Until.IsZero():
			return fmt.Sprintf("%s, and its pause of %s ends at %s", members, name, phrase.TimeArg(pause.Until))
		}
	}
	switch {
	case !c.AssumesPaused:
		return members + ". It is paused, but nothing shows that a paused consumer has finished the records that it " +
			"had fetched: add --assume-paused if you know that"
	case len(s.Revoking) > 0:
		return members + ", of which some have not yet given up the paused partitions"
	}
	return ""
}

// HasMembers reports whether the group has consumers, or may have some behind a claim.
func (s *State) HasMembers() bool { return len(s.Consumers) > 0 || len(s.Claims) > 0 }

// HowToStop returns the remedy for an error of CheckStopped.
func (s *State) HowToStop() string {
	if len(s.Consumers) > 0 {
		return "Stop its consumers"
	}
	return "Stop its consumers. Sidecars that keep running release a group a minute later, unless it is paused. " +
		"'backfill --bootstrap' with the address of one of them needs no release"
}

// Check returns a failure with the cause part.Unordered unless the condition is met.
func (c Condition) Check(s *State) error {
	if err := c.CheckStopped(s); err != nil {
		return part.Failuref(part.Unordered, "%v", err)
	}

	for _, r := range c.Spans {
		offset, hasOffset := s.Offsets[partitionOf(r)]
		isAtStart := hasOffset && offset == r.Start
		if isAtStart || (c.MayHideOffsets(s) && !s.isPast(r)) {
			continue
		}
		return part.Failuref(part.Unordered, "%s, but the backfill starts at %d", s.describeOffset(r), r.Start)
	}
	return nil
}

// MayHideOffsets reports whether the group's real offsets may be other than those in s.
func (c Condition) MayHideOffsets(s *State) bool {
	return c.MayBePrivate && !s.HasMembers() && len(s.Pauses) == 0
}

// isPast reports whether the group's offset is after the start of a range.
func (s *State) isPast(r rangefile.Range) bool { return s.Offsets[partitionOf(r)] > r.Start }

func (s *State) describeOffset(r rangefile.Range) string {
	name := phrase.Partition(r.Topic, r.Partition)
	if offset, hasOffset := s.Offsets[partitionOf(r)]; hasOffset {
		return fmt.Sprintf("group %s is at offset %d of %s", phrase.Group(s.Group), offset, name)
	}
	return fmt.Sprintf("group %s has no offset in %s", phrase.Group(s.Group), name)
}

// Verify reads the group, and checks a condition. An error that is not a *part.Failure may be an outage. The state is nil if
// it could not be read.
func (c *Client) Verify(ctx context.Context, condition Condition) (*State, error) {
	s, err := c.Read(ctx)
	if errors.Is(err, kerr.GroupAuthorizationFailed) || errors.Is(err, kerr.TopicAuthorizationFailed) {
		return nil, part.Failuref(part.Unordered, "cannot check that production is stopped: %v; "+
			"use a login that may describe the group", err)
	}
	if err != nil {
		return nil, err
	}
	return s, condition.Check(s)
}

// Await returns nil if the condition is met from now until a time. Production can work on after it has left its group, and
// so no copy may start before that. An outage delays the result by at most patience.
func (c *Client) Await(ctx context.Context, condition Condition, until time.Time, patience time.Duration) error {
	for {
		isLast := !time.Now().Before(until)
		_, err := c.Verify(ctx, condition)
		_, isFailure := errors.AsType[*part.Failure](err)
		if isFailure || (isLast && err == nil) || (err != nil && time.Since(until) > patience) {
			return err
		}
		if !sleep.For(ctx, watchInterval) {
			return context.Cause(ctx)
		}
	}
}

// AwaitBreach returns the failure once the condition is no longer met, or nil when ctx is done. It outlasts any outage.
func (c *Client) AwaitBreach(ctx context.Context, condition Condition) *part.Failure {
	for sleep.For(ctx, watchInterval) {
		_, err := c.Verify(ctx, condition)
		if failure, isFailure := errors.AsType[*part.Failure](err); isFailure {
			return failure
		}
	}
	return nil
}
