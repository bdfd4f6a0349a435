package groups

import (
	"context"
	"errors"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/observe"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/twmb/franz-go/pkg/kerr"
)

// brokerReport builds the result of a subcommand from ordinary Kafka requests. It returns errors.ErrUnsupported if only
// the sidecars' own report will do.
type brokerReport func(context.Context, *subcommand.Invocation, *sidecars.Client, *sidecars.Server) (any, error)

// reportFetcher returns the function that fetches a view from --bootstrap if that is set, and otherwise from --admin.
// If --bootstrap does not serve the view, it calls fallback.
func reportFetcher(c *subcommand.Invocation, view api.View, fallback brokerReport) func() (remote.Response, error) {
	return func() (remote.Response, error) {
		id := sidecars.GroupOf(c)
		if !c.IsSet("bootstrap") {
			return sidecars.AdminView(c, view, id)
		}

		ctx, client, done, err := connect(c, sidecars.AdminIfNamed)
		if err != nil {
			return remote.Response{}, err
		}
		defer done()
		server, err := client.Identify(ctx, id)
		if err != nil {
			return remote.Response{}, err
		}
		resp, err := client.View(ctx, view, id)
		if err == nil && view == api.GroupView && server.Kind == sidecars.Sidecar {
			return withOwnAddress(c, client.Kafka.Label, resp)
		}
		if !errors.As(err, new(sidecars.NoViewError)) {
			return resp, err
		}

		value, fallbackErr := fallback(ctx, c, client, server)
		if errors.Is(fallbackErr, errors.ErrUnsupported) {
			return resp, err
		}
		if fallbackErr != nil {
			return resp, fallbackErr
		}
		return remote.ResponseOf(client.Kafka.Label, value)
	}
}

// withOwnAddress returns a sidecar's report with steps that repeat the user's --bootstrap and --command-config.
func withOwnAddress(c *subcommand.Invocation, label string, resp remote.Response) (remote.Response, error) {
	var r report.Report
	if err := resp.Decode(&r); err != nil || len(r.Steps)+len(r.OtherSteps) == 0 {
		return resp, err
	}

	r.Readdress(remote.SetFlags(c, "bootstrap", "command-config"))
	return remote.ResponseOf(label, &r)
}

// describeGroup returns a group's members, offsets and owner, but not its lag. Even with an error, the report names the
// group.
func describeGroup(
	ctx context.Context, client *sidecars.Client, server *sidecars.Server, coordinator api.Upstream, id string,
) (*report.Report, error) {
	r, err := report.FromBroker(ctx, coordinator, id)
	if err != nil {
		return r, client.Kafka.DescribeError(id, err)
	}
	r.AddUncommittedPartitions()

	if server.Kind != sidecars.Broker {
		owners, err := client.Owners(ctx, id)
		if sidecars.IsRefusal(err) {
			// A group that exceeds a limit can only be asked about in the other direction.
			owners, _ = client.Migrate(ctx, sidecars.OwnerUpstream, []string{id}, sidecars.ValidateOnly)
		}
		r.Home = sidecars.OwnerSidecars

		// The query is refused for a group that cannot migrate.
		if state, isKnown := owners[id]; isKnown {
			r.Home = state.Home
		}
	}
	return r, nil
}

// describeFromBroker is the brokerReport of 'groups describe'.
func describeFromBroker(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, server *sidecars.Server,
) (any, error) {
	r, err := describeGroup(ctx, client, server, client.Kafka.Raw, c.Args[0])
	if err != nil {
		return nil, err
	}
	if !r.Known {
		return nil, unknownGroupError(ctx, client.Kafka, r.Group)
	}
	if server.Kind != sidecars.Broker {
		dropDeniedTopics(ctx, client.Kafka, r)
	}
	return r, observe.AddLag(ctx, client.Kafka, c.Stderr, r)
}

// dropDeniedTopics removes from a report the topics that the login may not describe, as the sidecars do in their own.
// As in Kafka, DescribeGroups names them in the members' subscriptions and assignments.
func dropDeniedTopics(ctx context.Context, k *remote.Kafka, r *report.Report) {
	var named selection
	for _, m := range r.Members {
		for _, topic := range m.Topics {
			named.add(topic, group.AllPartitions)
		}
		for _, assigned := range m.Partitions {
			named.add(assigned.Topic, group.AllPartitions)
		}
	}
	if len(named) == 0 {
		return
	}

	// An error recurs when the lag is looked up, and is reported then.
	topics, _ := k.DescribeTopics(ctx, named.topics())
	isDenied := func(topic string) bool { return errors.Is(topics[topic].Err, kerr.TopicAuthorizationFailed) }
	r.Offsets = slices.DeleteFunc(r.Offsets, func(o group.OffsetDescription) bool { return isDenied(o.Topic) })
	for i := range r.Members {
		m := &r.Members[i]
		m.Topics = slices.DeleteFunc(m.Topics, isDenied)
		m.Partitions = slices.DeleteFunc(m.Partitions, func(t group.TopicPartitions) bool { return isDenied(t.Topic) })
	}
}

// unknownCount stands for a number of members or offsets that the list cannot show.
const unknownCount = -1

// summarize returns a group's row in the list. Its lag is nil unless it is known in every partition that has a commit.
func summarize(r *report.Report) report.GroupSummary {
	g := report.GroupSummary{Home: r.Home, Reason: r.Reason, Summary: group.Summary{
		Group: r.Group, State: r.State, Type: r.ProtocolType, Kind: r.Type, Members: len(r.Members),
	}}
	g.Status = r.Status
	g.Progress = r.Progress
	g.SidecarCluster = r.SidecarCluster

	// Of a claimed group, a broker knows only the placeholder member.
	if g.SidecarCluster != "" {
		g.Members = unknownCount
	}

	var uncommitted health.Uncommitted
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
		g.Activity = &health.Activity{LagTrend: []int64{}, Uncommitted: uncommitted}
	}
	return g
}
