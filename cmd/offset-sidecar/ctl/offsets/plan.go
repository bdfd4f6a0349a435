package offsets

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Options says how to change offsets.
type Options struct {
	Origin Origin
	// User and Reason go into the groups' events.
	User, Reason string
	// Live has the sidecars change the groups that they coordinate, even while their members run.
	Live bool
	// ReleaseTimeout is how long any member may keep a live seek waiting. If it is 0, only stalled members are removed.
	ReleaseTimeout time.Duration
	// Progress, unless it is nil, returns the function to which a step over many groups reports.
	Progress func(step string) func(done, of int)
	// Recorder, if set, gets the event of a change that is made at the brokers.
	Recorder *sidecars.Client
	// EventLost, if set, is told by [Plan.Execute] why a change has no event.
	EventLost func(error)
}

func (o Options) progress(step string) func(done, of int) {
	if o.Progress == nil {
		return func(int, int) {}
	}
	return o.Progress(step)
}

func (o Options) author() group.Author {
	command := map[Origin]string{
		FromHistory: "undo", FromGroup: "clone", FromImport: "import", FromBackfill: "backfill",
	}[o.Origin]
	return group.Author{User: o.User, Reason: o.Reason, Command: command}
}

// Origin is where the wanted positions come from.
type Origin int

// The origins of positions.
const (
	FromSeek     Origin = iota // a target that the user has named
	FromHistory                // the group's own past
	FromBackfill               // the ends of the ranges that a backfill has finished
	FromGroup                  // another group of the same cluster
	FromImport                 // a file or another cluster, which may have different topics with the same names
)

// isCopy reports whether the positions are the present offsets of a group.
func (o Origin) isCopy() bool { return o == FromGroup || o == FromImport }

// Plan is what it takes to give groups the wanted positions.
type Plan struct {
	// Raised has the wanted positions that were before the starts of their logs.
	Raised []Raised
	// Skipped has what is left out, and why. The cause for a group with members is an [*InUseError].
	Skipped Skipped
	// Seeks has one live seek for each group that the sidecars change, in order.
	Seeks []*Seek

	// The remaining fields concern the other groups, which get a plain commit.

	// Changes has the positions that differ, sorted by group. It includes the blocked ones.
	Changes []Change
	// AlreadyCorrect counts the positions that do not differ.
	AlreadyCorrect int
	// NewGroups has the groups that would be created, in order.
	NewGroups []string
	// Lookalikes has the other new groups, whose names look like those of existing ones.
	Lookalikes []Lookalike

	// toCommit has the valid positions, changed or not.
	toCommit []Position
	// recommits has the correct ones that are in existing groups without members. See [Plan.recommit].
	recommits []Position

	client  *sidecars.Client
	options Options
}

// Raised is a position that was raised to the start of its log.
type Raised struct {
	Position
	Wanted int64
}

// Lookalike is a new group whose name differs from an existing one only in case or Unicode form.
type Lookalike struct {
	Group, Existing string
}

// NewPlan returns the plan for the wanted positions, and changes nothing. With an error, it returns what it has found so
// far, which must not be executed.
func NewPlan(ctx context.Context, client *sidecars.Client, wanted []Position, options Options) (*Plan, error) {
	plan := &Plan{client: client, options: options}
	valid, err := DropInvalid(ctx, client.Kafka, wanted, options.Origin, &plan.Skipped)
	if err != nil {
		return plan, err
	}
	plan.Raised, err = raiseToLogStart(ctx, client.Kafka, valid, options.Origin)
	if err != nil {
		return plan, err
	}

	plan.toCommit = valid
	if options.Live {
		plan.toCommit, err = plan.addSeeks(ctx, valid)
		if err != nil || !plan.HasCommits() {
			return plan, err
		}
	}
	return plan, plan.compare(ctx)
}

// HasCommits reports whether any valid position is left for a plain commit, even one that is blocked or already correct.
func (plan *Plan) HasCommits() bool { return len(plan.toCommit) > 0 }

// Unblocked returns the changes that can be committed.
func (plan *Plan) Unblocked() []Change {
	return slices.DeleteFunc(slices.Clone(plan.Changes), func(c Change) bool { return c.IsBlocked })
}
