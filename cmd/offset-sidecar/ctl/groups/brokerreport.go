package groups

import (
	"context"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/observe"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// brokerReport builds the result of a subcommand from ordinary Kafka requests. It returns errors.ErrUnsupported if only
// the sidecars' own report will do.
type brokerReport func(*kafkaClient, context.Context, *subcommand.Invocation) (any, error)

// describeGroup returns a group's members, offsets and owner, but not its lag. Even with an error, the report names the
// group.
func (k *kafkaClient) describeGroup(ctx context.Context, coordinator api.Upstream, id string) (*report.Report, error) {
	r, err := report.FromBroker(ctx, coordinator, id)
	if err != nil {
		return r, k.DescribeError(id, err)
	}
	r.AddUncommittedPartitions()

	if k.server.kind != plainBroker {
		owners, _ := k.queryOwners(ctx, id)
		r.Home = remote.OwnerSidecars

		// The query is refused for a group that cannot migrate.
		if owners[id] != "" {
			r.Home = command.ParseOwnership(new(owners[id])).Home
		}
	}
	return r, nil
}

// describeFromBroker is the brokerReport of 'groups describe'.
func (k *kafkaClient) describeFromBroker(ctx context.Context, c *subcommand.Invocation) (any, error) {
	r, err := k.describeGroup(ctx, k.Raw, c.Args[0])
	if err != nil {
		return nil, err
	}
	if !r.Known {
		return nil, k.unknownGroupError(ctx, r.Group)
	}
	return r, observe.AddLag(ctx, k.Kafka, c.Stderr, r)
}

// unknownCount stands for a number of members or offsets that the list cannot show.
const unknownCount = -1

// summarize returns a group's row in the list. Its lag is nil unless it is known in every partition that has a commit.
func summarize(r *report.Report) report.GroupSummary {
	g := report.GroupSummary{Home: r.Home, Reason: r.Reason, Summary: group.Summary{
		Group: r.Group, State: r.State, Type: r.ProtocolType, Kind: r.Type, Members: len(r.Members),
	}}
	g.Status = r.Status
	g.SidecarCluster = r.SidecarCluster

	// Of a claimed group, a broker knows only the placeholder member.
	if g.SidecarCluster != "" {
		g.Members = unknownCount
	}

	var uncommitted tracing.Uncommitted
	var totalLag int64
	isLagKnown := true
	for _, o := range r.Offsets {
		if o.Offset < 0 {
			if o.End != nil {
				uncommitted.Add(1, *o.End-*o.Start)
			}
			continue
		}

		g.Offsets++
		if o.Lag == nil {
			isLagKnown = false
		} else {
			totalLag += *o.Lag
		}
	}
	if isLagKnown && g.Offsets > 0 {
		g.Lag = &totalLag
	}

	// Only a watched group has an activity. Any other needs one to say which records its lag leaves out.
	g.Activity = r.Activity
	if g.Activity == nil && isLagKnown && uncommitted.Partitions > 0 {
		g.Activity = &tracing.GroupActivity{LagTrend: []int64{}, Uncommitted: uncommitted}
	}
	return g
}
