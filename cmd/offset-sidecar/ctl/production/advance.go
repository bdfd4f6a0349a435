package production

import (
	"context"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
)

// PositionsAfter returns the positions at the stops of spans. It fails unless the group is stopped at their starts. A
// partition may also be at its stop, where an earlier attempt has left it.
func (s *State) PositionsAfter(spans rangefile.Ranges) (wanted []offsets.Position, err error) {
	// The change itself refuses members unless it is live, and a claim.
	condition := Condition{AssumesPaused: true}
	for _, r := range spans {
		if s.Offsets[partitionOf(r)] != r.Stop {
			condition.Spans = append(condition.Spans, r)
		}
		wanted = append(wanted, offsets.Position{Group: s.Group, Topic: r.Topic, Partition: r.Partition, Offset: r.Stop})
	}
	if err := condition.Check(s); err != nil {
		return nil, fmt.Errorf("%w. No offset was changed, so the group processes the rest of those ranges by itself", err)
	}
	return wanted, nil
}

// needsLiveSeek reports whether the group has consumers, and its sidecars can change it while those run.
func (s *State) needsLiveSeek() bool { return s.IsCoordinated && len(s.Consumers) > 0 }

// Advance moves the group across spans, if it is stopped at their starts. If c reads from the brokers, the event goes to
// a sidecar on this machine that has the group.
func (c *Client) Advance(ctx context.Context, invocation *subcommand.Invocation, spans rangefile.Ranges) error {
	s, err := c.Read(ctx)
	if err != nil {
		return err
	}
	wanted, err := s.PositionsAfter(spans)
	if err != nil {
		return err
	}

	author := audit.Author(invocation)
	options := offsets.Options{
		Origin: offsets.FromBackfill, User: author.User, Reason: author.Reason, Live: s.needsLiveSeek(),
		EventLost: func(err error) { audit.WarnIfLost(invocation, err) },
	}
	if local := c.connectToLocalOwner(ctx, invocation); local != nil {
		defer local.Close()
		options.Recorder = sidecars.New(local)
	}

	plan, err := offsets.NewPlan(ctx, sidecars.New(c.Kafka), wanted, options)
	if err != nil {
		return err
	}
	return plan.Execute(ctx)
}
