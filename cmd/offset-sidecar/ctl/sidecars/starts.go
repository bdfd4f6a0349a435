package sidecars

import (
	"cmp"
	"context"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// ValidateWithStarts is Validate for a command that makes a group rebalance. It adds to the command the offsets that the
// sidecars have found for the partitions without one. The Starts of the result are never nil.
//
// Unlike a pause or a limit, those offsets need the Read ACL on their topics. If the sidecars refuse them, the command
// does without, and the result lists them as missing.
func (c *Client) ValidateWithStarts(ctx context.Context, id string, cmd *group.Command) (*group.Description, error) {
	asking := *cmd
	asking.FindsStarts = true
	state, err := c.Validate(ctx, id, &asking)
	if err != nil {
		return nil, err
	}
	state.Starts = cmp.Or(state.Starts, &group.StartPlan{})
	if len(state.Starts.Found) == 0 {
		return state, nil
	}

	cmd.Starts = state.Starts.Found
	withStarts, err := c.Validate(ctx, id, cmd)
	switch {
	case IsRefusal(err):
		cmd.Starts = nil
		giveUp(state.Starts, group.WhyNoStart(fmt.Sprintf("the sidecars refuse it (%v)", err)))
	case err != nil:
		return nil, err
	default:
		state.KeepsPrefetch = withStarts.KeepsPrefetch
	}
	return state, nil
}

// giveUp turns the starts that were found into missing ones.
func giveUp(plan *group.StartPlan, why group.WhyNoStart) {
	for _, t := range plan.Found {
		plan.Missing = append(plan.Missing, group.MissingStart{Topic: t.Topic, Partition: t.Partition, End: -1, Why: why})
	}
	plan.Found = nil
}
