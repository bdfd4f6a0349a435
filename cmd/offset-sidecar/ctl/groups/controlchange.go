package groups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
)

// controlChange is what a pause, a resume and a throttle have in common.
type controlChange struct {
	progress
	client  *sidecars.Client
	cmd     group.Command
	members *memberWatch

	// planned is the group's state before the command.
	planned *group.Description
	// keptOut means that the earlier pauses have removed all members.
	keptOut bool
}

// parseUntil returns the time of --until, or the zero time without that flag.
func parseUntil(c *subcommand.Invocation) (until time.Time, err error) {
	if !c.IsSet("until") {
		return until, nil
	}
	if err := checkClockTimes(c, "until"); err != nil {
		return until, err
	}
	until, err = phrase.ParseFutureTime(c.String("until"), time.Now())
	if err != nil {
		return until, exit.UsageError(fmt.Errorf("--until: %w", err))
	}
	return until, nil
}

// restoringArgs returns the flags that give a pause or limit its earlier end and author.
func restoringArgs(until time.Time, by group.Author) (args []string) {
	if !until.IsZero() {
		args = append(args, "--until", until.Format(time.RFC3339Nano))
	}
	if by.User != "" {
		args = append(args, "--user", by.User)
	}
	if by.Reason != "" {
		args = append(args, "--reason", by.Reason)
	}
	return args
}

// validate returns the group's state if the sidecars would accept the command, and adds the command's starts.
func (p *controlChange) validate(ctx context.Context) (*group.Description, error) {
	d, err := p.client.ValidateWithStarts(ctx, p.group, &p.cmd)
	if errors.Is(err, kerr.GroupIDNotFound) {
		known, _, _ := p.client.Kafka.FindGroups(ctx, p.group)
		if isUnlisted := known[p.group].Group == ""; isUnlisted {
			err = fmt.Errorf("%w%s", err, phrase.DidYouMean(p.group, known.Groups()))
		}
	}
	return d, err
}

// refusal returns the error of a command that cannot be executed.
func (p *controlChange) refusal(cause error) error {
	return fmt.Errorf("cannot %s group %s: %w", p.cmd.Action, phrase.Group(p.group), cause)
}

// checkMembers names the members that have not survived the command, and returns an error if none has.
func (p *controlChange) checkMembers() error {
	p.printMissing(p.members)
	if p.members.hasLostAll() {
		return fmt.Errorf("group %s: %w", phrase.Group(p.group), p.members.lostAllError())
	}
	return nil
}

// awaitMembers waits until it is known what a command that has taken effect has done to the members, or until the
// deadline. It returns the latest state.
func (p *controlChange) awaitMembers(
	ctx context.Context, state *group.Description, deadline time.Time,
) *group.Description {
	rejoinBy := time.Now().Add(rejoinGrace)
	for time.Now().Before(deadline) {
		isLetIn := p.keptOut && !state.Control.KeepsOut
		awaitsFirstMember := isLetIn && len(state.Members) == 0 && time.Now().Before(rejoinBy)
		if awaitsFirstMember {
			p.announce("rejoin", fmt.Sprintf("waiting up to %v for the consumers to rejoin", rejoinGrace))
		} else if p.members.isSettled() {
			break
		}
		p.announceMissing(p.members)

		if !nextPoll(ctx, state) {
			break
		}
		next, err := p.poll(ctx, p.client)
		if err != nil {
			break
		}
		if next != nil {
			state = next
			p.members.observe(state)
		}
	}
	return state
}

// timeoutError explains a command that has not taken effect by the end of --wait.
func (p *controlChange) timeoutError(d *group.Description) error {
	why := "the rebalance has not finished"
	if waiting := blockers(d); len(waiting) > 0 {
		why = "the group still waits for " + memberNames(waiting) + "; restart any that is blocked"
	}
	return fmt.Errorf("group %s: the %s is stored and stays in force, but after --wait %v %s (%s)",
		phrase.Group(p.group), p.cmd.Action.Noun(), controlWait(p.invocation), why,
		seeCommand(p.invocation, "explain", p.group))
}

// until returns when the change ends, for a message. ending is the subcommand that ends it.
func (p *controlChange) until(ending string) string {
	if p.cmd.Until.IsZero() {
		return "until 'offset-sidecar " + ending + "'"
	}
	return fmt.Sprintf("until %s (in %v)", p.cmd.Until.Format(time.RFC3339), time.Until(p.cmd.Until).Round(time.Second))
}
