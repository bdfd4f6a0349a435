package coordinator

import (
	"cmp"
	"context"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxUpstreamGroups limits lag polling for groups owned by the upstream cluster. Each needs its own requests, so above
// this number none are polled.
const maxUpstreamGroups = 100

// pollUpstreamGroups fetches the members and offsets of the upstream-owned groups that the last scan found. Kafka does
// not report commit times, so they are inferred from successive scans.
func (l *Lag) pollUpstreamGroups(ctx context.Context) (all []group.Overview) {
	if len(l.upstreamGroups) > maxUpstreamGroups {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	for _, id := range l.upstreamGroups {
		r := &Report{}
		r.Group = id
		err := r.describeUpstream(ctx, l.upstream)
		if err == nil && r.Known && r.Reason != ReasonShare {
			if err = r.fetchCommitted(ctx, l.upstream); err == nil {
				all = append(all, r.overview())
			}
		}
		if ctx.Err() != nil {
			break
		}
	}
	return all
}

func (r *Report) overview() group.Overview {
	o := group.Overview{ID: r.Group, Type: r.Type, State: r.State, ProtocolType: "consumer", Protocol: r.Protocol}
	for _, m := range r.Members {
		var a kmsg.ConsumerMemberAssignment
		for _, t := range m.Partitions {
			a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		o.Members = append(o.Members, group.OverviewMember{ID: m.ID, ClientID: m.Client, ClientHost: m.Host, Assignment: a.AppendTo(nil)})
	}
	for _, c := range r.Offsets {
		if c.Offset < 0 {
			continue // its offset is pending in a transaction
		}
		o.Offsets = append(o.Offsets, group.OverviewOffset{Topic: c.Topic, Partition: c.Partition, Offset: c.Offset})
	}
	slices.SortFunc(o.Offsets, func(a, b group.OverviewOffset) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return o
}
