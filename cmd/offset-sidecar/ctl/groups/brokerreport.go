package groups

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// brokerReport builds the result of 'groups list' or 'groups describe' from ordinary Kafka requests. It has no status.
type brokerReport func(*kafkaClient, context.Context, *subcommand.Invocation) (any, error)

func (k *kafkaClient) describeGroup(ctx context.Context, coordinator api.Upstream, id string) (*report.Report, error) {
	r, err := report.FromBroker(ctx, coordinator, id)
	if err != nil {
		return r, k.DescribeError(id, err)
	}
	r.AddUncommittedPartitions()
	if k.server.kind != plainBroker {
		owners, _ := k.RequestOwners(ctx, remote.OwnerSidecars, []string{id}, true)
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
	return r, k.addLag(ctx, c.Stderr, r)
}

func (k *kafkaClient) unknownGroupError(ctx context.Context, id string) error {
	return remote.NoGroupError(fmt.Sprintf("%s has no group %s%s", k.Label, phrase.Group(id), k.suggestGroup(ctx, id)))
}

// suggestGroup returns a "did you mean" hint for a mistyped group, or "" if no name is similar.
func (k *kafkaClient) suggestGroup(ctx context.Context, typed string) string {
	listed, _, _ := k.FindGroups(ctx, typed)
	return phrase.DidYouMean(typed, listed.Groups())
}

// summarize returns a group's row in the list. Its lag is nil unless it is known in every partition that has a commit.
func summarize(r *report.Report) report.GroupSummary {
	g := report.GroupSummary{Home: r.Home, Reason: r.Reason, Summary: group.Summary{
		Group: r.Group, State: r.State, Type: r.ProtocolType, Kind: r.Type, Members: len(r.Members),
	}}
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
	if known && uncommitted.Partitions > 0 {
		g.Activity = &tracing.GroupActivity{LagTrend: []int64{}, Uncommitted: uncommitted}
	}
	return g
}

// addLag sets each partition's end offset and lag, and warns of those whose leader does not provide them.
func (k *kafkaClient) addLag(ctx context.Context, warnings io.Writer, reports ...*report.Report) error {
	topics := map[string]bool{}
	for _, r := range reports {
		for _, o := range r.Offsets {
			if o.Offset >= 0 { // the login may not be allowed to describe a topic that is only assigned
				topics[o.Topic] = true
			}
		}
	}
	if len(topics) == 0 {
		return nil
	}
	startOf, err := k.ListOffsets(ctx, remote.LogStart, slices.Collect(maps.Keys(topics))...)
	if err != nil {
		return err
	}
	endOf, err := k.ListOffsets(ctx, remote.LogEnd, slices.Collect(maps.Keys(topics))...)
	if err != nil {
		return err
	}

	failed := map[string][]string{} // partitions, by cause
	for _, r := range reports {
		for i := range r.Offsets {
			o := &r.Offsets[i]
			start, startErr := startOf(o.Topic, o.Partition)
			end, endErr := endOf(o.Topic, o.Partition)
			if err := cmp.Or(startErr, endErr); err != nil {
				if o.Offset >= 0 {
					failed[err.Error()] = append(failed[err.Error()], phrase.Partition(o.Topic, o.Partition))
				}
				continue
			}

			o.Start, o.End = &start, &end
			if o.Offset >= 0 && r.Reason != report.ReasonShare {
				o.Lag = new(lag.Unread(o.Offset, start, end))
			}
		}
	}
	if ctx.Err() != nil {
		return k.WrapErr("listing offsets", ctx.Err())
	}

	for _, cause := range slices.Sorted(maps.Keys(failed)) {
		slices.Sort(failed[cause])
		partitions := phrase.ShortList(slices.Compact(failed[cause]), " and ")
		phrase.Fprintf(warnings, "warning: the lag in %s is unknown: %s\n", partitions, cause)
	}
	return nil
}
