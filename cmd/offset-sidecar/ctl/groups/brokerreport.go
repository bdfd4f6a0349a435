package groups

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const describeConcurrency = 16 // groups

// brokerReport builds the result of 'groups list' or 'groups describe' from ordinary Kafka requests. It has no status.
type brokerReport func(*kafkaClient, context.Context, *subcommand.Invocation) (any, error)

// directUpstream is an api.Upstream without a sidecar.
type directUpstream struct{ *kgo.Client }

func (u directUpstream) Relay(ctx context.Context, _, _ string, req kmsg.Request, _ time.Time) (kmsg.Response, error) {
	return u.Request(ctx, req)
}

func (k *kafkaClient) describeGroup(ctx context.Context, id string) (*report.Report, error) {
	r, err := report.FromBroker(ctx, directUpstream{k.Raw}, id)
	if err != nil {
		return r, k.WrapErr("describing group "+phrase.Group(id), err)
	}
	r.AddUncommittedPartitions()
	if k.server.kind != plainBroker {
		owners, _ := k.RequestOwners(ctx, remote.OwnerSidecars, []string{id}, true)
		if r.Home = remote.OwnerSidecars; owners[id] != "" { // a group that cannot migrate is refused
			r.Home = command.ParseOwnership(new(owners[id])).Home
		}
	}
	return r, nil
}

func (k *kafkaClient) describeFromBroker(ctx context.Context, c *subcommand.Invocation) (any, error) {
	r, err := k.describeGroup(ctx, c.Args[0])
	if r.State == report.DeadState { // an older broker then fails the requests for the newer types of group
		return nil, k.unknownGroupError(ctx, r.Group)
	} else if err != nil {
		return nil, err
	}
	return r, k.addLag(ctx, r)
}

func (k *kafkaClient) unknownGroupError(ctx context.Context, id string) error {
	listed, _ := k.ListGroups(ctx)
	return fmt.Errorf("%s has no group %s%s", k.Label, phrase.Group(id), phrase.DidYouMean(id, listed.Groups()))
}

func (k *kafkaClient) listFromBroker(ctx context.Context, c *subcommand.Invocation) (any, error) {
	var skips skipped
	listed, _, err := k.Groups(ctx, skips.add)
	if err != nil {
		return nil, err
	}
	ids := slices.DeleteFunc(listed.Groups(), func(id string) bool {
		return strings.HasPrefix(id, settings.InternalGroupPrefix)
	})
	reports, errs, progress := make([]*report.Report, len(ids)), make([]error, len(ids)), c.Progress("groups read")
	for first := 0; first < len(ids); first += describeConcurrency {
		progress(first, len(ids))
		var describing sync.WaitGroup
		for i := first; i < min(first+describeConcurrency, len(ids)); i++ {
			describing.Go(func() { reports[i], errs[i] = k.describeGroup(ctx, ids[i]) })
		}
		describing.Wait()
	}
	if err := k.addLag(ctx, reports...); err != nil {
		return nil, err
	}
	all := &report.List{Groups: []report.GroupSummary{}, Rebalances: []group.Rebalance{}, Refusals: []report.Refusal{}}
	for i, r := range reports {
		g := summarize(r)
		if errs[i] != nil {
			g.Members, g.Offsets, g.Lag = -1, -1, nil
			skips.add(phrase.Group(r.Group), errs[i])
		}
		all.Groups = append(all.Groups, g)
	}
	if len(skips) > 0 {
		fmt.Fprintln(c.Stderr, skips.list("warning: the list is incomplete:"))
	}
	return all, ctx.Err()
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

// addLag sets each partition's end offset and lag, if its leader responds.
func (k *kafkaClient) addLag(ctx context.Context, reports ...*report.Report) error {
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
	startOf, err := k.offsetLookup(ctx, (*kadm.Client).ListStartOffsets, slices.Collect(maps.Keys(topics))...)
	if err != nil {
		return err
	}
	endOf, err := k.offsetLookup(ctx, (*kadm.Client).ListEndOffsets, slices.Collect(maps.Keys(topics))...)
	if err != nil {
		return err
	}
	for _, r := range reports {
		for i := range r.Offsets {
			o := &r.Offsets[i]
			start, startErr := startOf(o.Topic, o.Partition)
			if end, err := endOf(o.Topic, o.Partition); err == nil && startErr == nil {
				if o.Start, o.End = &start, &end; o.Offset >= 0 && r.Reason != report.ReasonShare {
					o.Lag = new(lag.Unread(o.Offset, start, end))
				}
			}
		}
	}
	return nil
}
