package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// UpstreamTimeout limits all upstream requests for one report. Clients wait 5s for the report.
const UpstreamTimeout = 3 * time.Second

// addUpstreamDetails adds what the upstream cluster knows about a group that it owns, or about a local group that may
// have pending offsets there. Failures are noted in the report.
func (r *Report) addUpstreamDetails(ctx context.Context, upstream api.Upstream) {
	if !r.describesUpstream() {
		if r.Reason == ReasonTransactions {
			r.PendingPartitions = r.partitionsInUse()
		}
		if err := r.addPendingOffsets(ctx, upstream, r.PendingPartitions); err != nil {
			r.UpstreamError = err.Error()
		}
		return
	}
	err := r.describeUpstream(ctx, upstream)
	switch {
	case err != nil || !r.Known:
	case r.Reason == ReasonShare:
		err = r.fetchShareOffsets(ctx, upstream)
	default:
		err = r.fetchUpstreamOffsets(ctx, upstream)
	}
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		r.UpstreamError = fmt.Sprintf("%s (%v); %s", missingACL, err, ownership.ACLHint)
	} else if err != nil {
		r.UpstreamError = err.Error()
	}
}

// addReleasedOffsets replaces the offsets of a released group by Kafka's, from which it would continue. It reports whether
// they differ.
func (r *Report) addReleasedOffsets(ctx context.Context, upstream api.Upstream) (differ bool) {
	atKafka := &Report{}
	atKafka.Group = r.Group
	if err := atKafka.fetchCommitted(ctx, upstream); err != nil {
		r.UpstreamError = err.Error()
		return false
	}

	var offsets []group.OffsetDescription
	local := map[group.Partition]group.OffsetDescription{}
	for _, o := range r.Offsets {
		// The sidecars serve that topic themselves.
		if o.Topic == group.OffsetsTopic {
			offsets = append(offsets, o)
		} else if o.Offset != -1 {
			local[o.TopicPartition()] = o
		}
	}

	for _, o := range atKafka.Offsets {
		key := o.TopicPartition()
		switch known, isKnown := local[key]; {
		case o.Offset == -1, o.Topic == group.OffsetsTopic:
			continue
		case isKnown && known.Offset == o.Offset:
			o = known
		default:
			differ = true
		}
		offsets = append(offsets, o)
		delete(local, key)
	}

	differ = differ || len(local) > 0
	if differ {
		r.Offsets = append(r.Offsets[:0], offsets...)
	}
	return differ
}

// describeUpstream replaces the local description of the group, which predates its migration, with the upstream's.
func (r *Report) describeUpstream(ctx context.Context, upstream api.Upstream) error {
	r.Description = group.Description{
		Group: r.Group, State: UnknownState, Members: []group.MemberDescription{}, Offsets: []group.OffsetDescription{},
	}
	found, err := lookup.DescribeClassic(ctx, upstream, r.Group, false)
	if err != nil {
		return err
	}
	r.State = found.State
	r.Known = found.State != DeadState
	if r.Known {
		r.Type = group.ClassicType
		r.ProtocolType = found.ProtocolType
		r.Protocol = found.Protocol
		migrating := r.describesUpstream() && !r.isUpstream()
		for _, m := range found.Members {
			// During a migration, placeholders are not listed as members. r.Awaits names another cluster's.
			if !migrating || !lookup.IsPlaceholder(m.InstanceID) {
				r.addMember(m.MemberID, m.ClientID, m.ClientHost, m.InstanceID, group.Assignment(m.MemberAssignment))
			}
		}
		r.findDirectMembers()
		return nil
	}
	otherTypes := []func(context.Context, api.Upstream) error{r.describeConsumer, r.describeShare, r.describeStreams}
	for _, describe := range otherTypes {
		err = describe(ctx, upstream)
		if errors.Is(err, kerr.GroupIDNotFound) || errors.Is(err, kerr.UnsupportedVersion) {
			err = nil
		}
		if err != nil {
			// Dead meant only that it is not a classic group.
			r.State = UnknownState
			return err
		}
		if r.Known {
			r.findDirectMembers()
			return nil
		}
	}
	return nil
}

// defaultSessionTimeout is how long Kafka lists a member that has died, with most clients' defaults.
const defaultSessionTimeout = 45 * time.Second

// findDirectMembers sets r.DirectMembers, unless a member that uses a sidecar may not have shown its id there: because
// it has died before a failover, or is still waiting for its join to return an id.
func (r *Report) findDirectMembers() {
	grace := ownership.DirectMemberGrace
	if r.WasRelayedBefore {
		grace += defaultSessionTimeout
	}

	isJoining := r.State == "PreparingRebalance" || r.State == "CompletingRebalance"
	if r.Reason != ReasonMembers || isJoining || r.Now.Sub(r.ActiveSince) < grace {
		return
	}

	slices.Sort(r.RelayedMembers)
	for _, m := range r.Members {
		if _, relayed := slices.BinarySearch(r.RelayedMembers, m.ID); !relayed {
			r.DirectMembers = append(r.DirectMembers, m.MemberName)
		}
	}
}

func (r *Report) addMember(id, client, host string, instance *string, partitions []group.TopicPartitions) {
	m := group.MemberDescription{Activity: group.Consuming, Topics: []string{}, Partitions: partitions}
	m.MemberName = group.MemberName{ID: id, Client: client, Host: strings.TrimPrefix(host, "/")}
	if instance != nil {
		m.Instance = *instance
	}
	r.Members = append(r.Members, m)
}

func (r *Report) describeShare(ctx context.Context, upstream api.Upstream) error {
	req := kmsg.NewPtrShareGroupDescribeRequest()
	req.Version, req.GroupIDs = 1, []string{r.Group} // version 0 was only in a preview version
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return err
	}
	for _, g := range response.(*kmsg.ShareGroupDescribeResponse).Groups {
		if g.ErrorCode != 0 {
			return kerr.ErrorForCode(g.ErrorCode)
		}
		r.Known = true
		r.State = g.GroupState
		r.ProtocolType = "share"
		r.Protocol = g.Assignor
		r.Reason = ReasonShare
		for _, m := range g.Members {
			all := []group.TopicPartitions{}
			for _, t := range m.Assignment.TopicPartitions {
				all = append(all, group.TopicPartitions{Topic: t.Topic, Partitions: t.Partitions})
			}
			r.addMember(m.MemberID, m.ClientID, m.ClientHost, nil, all)
		}
	}
	return nil
}

// describeStreams describes a streams group, showing each member's tasks as partitions of their source topics.
func (r *Report) describeStreams(ctx context.Context, upstream api.Upstream) error {
	req := kmsg.NewPtrStreamsGroupDescribeRequest()
	req.Groups = []string{r.Group}
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return err
	}
	for _, g := range response.(*kmsg.StreamsGroupDescribeResponse).Groups {
		if g.ErrorCode != 0 {
			return kerr.ErrorForCode(g.ErrorCode)
		}
		r.Known = true
		r.State = g.State
		r.ProtocolType = "streams"
		r.Reason = ReasonStreams
		topics := map[string][]string{}
		if g.Topology != nil {
			for _, s := range g.Topology.Subtopologies {
				topics[s.SubtopologyID] = s.SourceTopics
				for _, t := range s.RepartitionSourceTopics {
					topics[s.SubtopologyID] = append(topics[s.SubtopologyID], t.Topic)
				}
			}
		}
		for _, m := range g.Members {
			all := []group.TopicPartitions{}
			for _, task := range m.Assignment.ActiveTasks {
				for _, topic := range topics[task.SubtopologyID] {
					all = append(all, group.TopicPartitions{Topic: topic, Partitions: task.Partitions})
				}
			}
			r.addMember(m.MemberID, m.ClientID, m.ClientHost, m.InstanceID, all)
		}
	}
	return nil
}

func (r *Report) describeConsumer(ctx context.Context, upstream api.Upstream) error {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{r.Group}
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return err
	}
	for _, g := range response.(*kmsg.ConsumerGroupDescribeResponse).Groups {
		if g.ErrorCode != 0 {
			return kerr.ErrorForCode(g.ErrorCode)
		}
		r.Known = true
		r.State = g.State
		r.ProtocolType = "consumer"
		r.Protocol = g.AssignorName
		r.Type = group.ConsumerType
		r.Generation = g.Epoch
		for _, m := range g.Members {
			all := []group.TopicPartitions{}
			for _, t := range m.Assignment.TopicPartitions {
				all = append(all, group.TopicPartitions{Topic: t.Topic, Partitions: t.Partitions})
			}
			r.addMember(m.MemberID, m.ClientID, m.ClientHost, m.InstanceID, all)
		}
	}
	return nil
}

// fetchShareOffsets adds a share group's start offsets. All records before them have been processed.
func (r *Report) fetchShareOffsets(ctx context.Context, upstream api.Upstream) error {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Version, req.Groups = 1, []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: r.Group}}
	response, err := upstream.Relay(ctx, "", r.Group, req, time.Time{})
	if err != nil {
		return err
	}
	for _, g := range response.(*kmsg.DescribeShareGroupOffsetsResponse).Groups {
		if g.ErrorCode != 0 {
			return kerr.ErrorForCode(g.ErrorCode)
		}
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				o := group.OffsetDescription{Topic: t.Topic, Partition: p.Partition, Offset: p.StartOffset}
				if p.Lag >= 0 { // reported since Kafka 4.2
					o.Lag = &p.Lag
				}
				r.Offsets = append(r.Offsets, o)
			}
		}
	}
	return nil
}

// fetchUpstreamOffsets adds the group's committed and pending offsets. A fetch for all topics omits partitions that
// only have a pending offset (OffsetMetadataManager.fetchAllOffsets), so the assigned partitions are requested by name.
func (r *Report) fetchUpstreamOffsets(ctx context.Context, upstream api.Upstream) error {
	if err := r.fetchCommitted(ctx, upstream); err != nil {
		return err
	}
	return r.addPendingOffsets(ctx, upstream, r.partitionsInUse())
}

// partitionsInUse returns the partitions that have an offset or are assigned, by topic.
func (r *Report) partitionsInUse() map[string][]int32 {
	byName := map[string][]int32{}
	for _, o := range r.Offsets {
		byName[o.Topic] = append(byName[o.Topic], o.Partition)
	}
	for _, m := range r.Members {
		for _, t := range m.Partitions {
			byName[t.Topic] = append(byName[t.Topic], t.Partitions...)
		}
	}
	return byName
}

func (r *Report) fetchCommitted(ctx context.Context, upstream api.Upstream) error {
	committed, err := lookup.FetchOffsets(ctx, upstream, r.Group)
	committed, pauseRow := lookup.CutPauseRow(committed)
	for _, o := range committed {
		r.Offsets = append(r.Offsets, group.OffsetDescription{Topic: o.Topic, Partition: o.Index, Offset: o.Offset,
			Metadata: o.Metadata})
	}
	if err != nil || r.SidecarCluster == "" {
		return err
	}

	r.Control, err = lookup.VisiblePauses(ctx, upstream, r.SidecarCluster, r.Group, pauseRow)
	return err
}

// DescribeUpstreamGroup returns a short description of the upstream group with this ID, or "" if there is none or the
// lookup fails.
func DescribeUpstreamGroup(ctx context.Context, upstream api.Upstream, id string) string {
	who, err := lookup.Describe(ctx, upstream, id)
	members := mirror.MemberNames(who)
	switch {
	case err != nil || who.Type == api.NoGroup:
		return ""
	case len(members) == 0:
		return fmt.Sprintf("a %s group without members", who.Type)
	}
	return fmt.Sprintf("a %s group with %s, %s", who.Type, phrase.Quantity(len(members), "member"),
		phrase.ShortList(members, ", "))
}

// UpstreamOverview returns the members and committed offsets of a group that the upstream cluster owns. It reports
// false if a request fails, or if the group does not exist or is a share group.
func UpstreamOverview(ctx context.Context, upstream api.Upstream, id string) (group.Overview, bool) {
	r := &Report{}
	r.Group = id
	if r.describeUpstream(ctx, upstream) != nil || !r.Known || r.Reason == ReasonShare ||
		r.fetchCommitted(ctx, upstream) != nil {
		return group.Overview{}, false
	}
	return r.Overview(), true
}

// EncodeAssignment returns a consumer's assignment as a group.OverviewMember has it.
func EncodeAssignment(partitions []group.TopicPartitions) []byte {
	var a kmsg.ConsumerMemberAssignment
	for _, t := range partitions {
		a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	return a.AppendTo(nil)
}

// Overview returns the members and offsets of a group that a broker has described, for a scan.
func (r *Report) Overview() group.Overview {
	o := group.Overview{ID: r.Group, Type: r.Type, State: r.State, ProtocolType: "consumer", Protocol: r.Protocol}
	for _, m := range r.Members {
		o.Members = append(o.Members, group.OverviewMember{ID: m.ID, ClientID: m.Client, ClientHost: m.Host,
			Assignment: EncodeAssignment(m.Partitions)})
	}
	for _, c := range r.Offsets {
		if c.Offset == -1 {
			continue // its offset is pending in a transaction
		}
		o.Offsets = append(o.Offsets, group.OverviewOffset{Topic: c.Topic, Partition: c.Partition, Offset: c.Offset})
	}
	slices.SortFunc(o.Offsets, func(a, b group.OverviewOffset) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return o
}
