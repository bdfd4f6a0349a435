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

func (k *kafkaClient) describeGroup(ctx context.Context, coordinator api.Upstream, id string) (*report.Report, error) {
	r, err := report.FromBroker(ctx, coordinator, id)
	if err != nil {
		return r, k.DescribeError(id, err)
	}
	r.AddUncommittedPartitions()
	if k.server.kind != plainBroker {
		owners, _ := k.queryOwners(ctx, id)
		r.Home = remote.OwnerSidecars
		if owners[id] != "" { // a group that cannot migrate is refused
			r.Home = command.ParseOwnership(new(owners[id])).Home
		}
	}
	return r, nil
}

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

// summarize returns a group's row in the list. Its lag is nil unless it is known in every partition that has a commit.
func summarize(r *report.Report) report.GroupSummary {
	g := report.GroupSummary{Home: r.Home, Reason: r.Reason, Summary: group.Summary{
		Group: r.Group, State: r.State, Type: r.ProtocolType, Kind: r.Type, Members: len(r.Members),
	}}
	g.Status = r.Status
	g.SidecarCluster = r.SidecarCluster
	if g.SidecarCluster != "" {
		g.Members = -1
	}

	var uncommitted tracing.Uncommitted
	total, known := int64(0), true
	for _, o := range r.Offsets {
		switch {
		case o.Offset >= 0:
			g.Offsets++
			if known = known && o.Lag != nil; known {
				total += *o.Lag
			}
		case o.End != nil:
			uncommitted.Add(1, *o.End-*o.Start)
		}
	}
	if known && g.Offsets > 0 {
		g.Lag = &total
	}
	g.Activity = r.Activity
	if g.Activity == nil && known && uncommitted.Partitions > 0 {
		g.Activity = &tracing.GroupActivity{LagTrend: []int64{}, Uncommitted: uncommitted}
	}
	return g
}
