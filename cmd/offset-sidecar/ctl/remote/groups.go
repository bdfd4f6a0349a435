package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CommittedOffsets returns a group's committed offsets, with the start of the log in place of [group.StartOfLog].
func (k *Kafka) CommittedOffsets(ctx context.Context, group string) (kadm.OffsetResponses, error) {
	return k.CommittedOffsetsFrom(ctx, k.Raw, group)
}

// CommittedOffsetsFrom is CommittedOffsets with a coordinator from ReadGroups.
func (k *Kafka) CommittedOffsetsFrom(
	ctx context.Context, coordinator api.Requester, group string,
) (kadm.OffsetResponses, error) {
	offsets, err := lookup.FetchOffsets(ctx, coordinator, group)
	if errors.Is(err, kerr.OperationNotAttempted) { // see api.StoredOffsetsClientID
		return nil, errors.New("its offsets are in the upstream cluster, which is unreachable")
	}
	if errors.Is(err, kerr.CoordinatorLoadInProgress) {
		return nil, k.WithUpstreamMembersHint(k.WrapErr("fetching offsets of group "+phrase.Group(group), err), group)
	}
	if err != nil {
		return nil, k.WrapErr("fetching offsets of group "+phrase.Group(group), err)
	}

	if err := k.ResolveStarts(ctx, offsets); err != nil {
		return nil, fmt.Errorf("group %s: %w", phrase.Group(group), err)
	}

	committed := kadm.OffsetResponses{}
	for _, o := range offsets {
		if o.Offset >= 0 {
			committed.Add(kadm.OffsetResponse{Offset: kadm.Offset{
				Topic: o.Topic, Partition: o.Index, At: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata,
			}})
		}
	}
	return committed, nil
}

// ResolveStarts replaces each [group.StartOfLog] by the offset that it stands for, unless its partition is gone.
func (k *Kafka) ResolveStarts(ctx context.Context, offsets []group.Offset) error {
	var topics []string
	for _, o := range offsets {
		if o.Offset == group.StartOfLog && !slices.Contains(topics, o.Topic) {
			topics = append(topics, o.Topic)
		}
	}
	if len(topics) == 0 {
		return nil
	}

	startOf, err := k.ListOffsets(ctx, LogStart, topics...)
	if err != nil {
		return err
	}
	for i, o := range offsets {
		if o.Offset != group.StartOfLog {
			continue
		}

		switch start, err := startOf(o.Topic, o.Index); {
		case err == nil:
			offsets[i].Offset = start
		case !errors.Is(err, kerr.UnknownTopicOrPartition):
			return fmt.Errorf("its offset in %s is the start of the log, which is unknown: %w",
				phrase.Partition(o.Topic, o.Index), err)
		}
	}
	return nil
}

// CommitOffsets commits offsets for a group without members, and returns each partition's result.
func (k *Kafka) CommitOffsets(ctx context.Context, id string, offsets kadm.Offsets) (kadm.OffsetResponses, error) {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = id
	for name, partitions := range offsets {
		topic := kmsg.OffsetCommitRequestTopic{Topic: name}
		for _, o := range partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{
				Partition: o.Partition, Offset: o.At, LeaderEpoch: o.LeaderEpoch, Metadata: &o.Metadata,
			})
		}
		req.Topics = append(req.Topics, topic)
	}
	resp, err := req.RequestWith(ctx, k.Raw)
	if err != nil {
		return nil, err
	}

	results := kadm.OffsetResponses{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			results.Add(kadm.OffsetResponse{Offset: offsets[t.Topic][p.Partition], Err: kerr.ErrorForCode(p.ErrorCode)})
		}
	}
	return results, nil
}

// DeleteGroup deletes a group and its offsets.
func (k *Kafka) DeleteGroup(ctx context.Context, id string) error {
	resp, err := k.Raw.Request(ctx, &kmsg.DeleteGroupsRequest{Groups: []string{id}})
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(api.FirstError(resp))
}

// WithUpstreamMembersHint adds the likely cause to a coordinator error, which must end in a full stop as kerr's do.
func (k *Kafka) WithUpstreamMembersHint(err error, group string) error {
	check := phrase.NewCommand("adopt").With(k.AddressArgs...).With("--check", group)
	return fmt.Errorf("%w A sidecar returns this error while the upstream cluster is unreachable or the group has "+
		"members upstream; check with %s", err, check.Inline())
}

// Member is a member of a consumer group.
type Member struct {
	ClientID      string `json:"client_id"`
	Host          string `json:"host"`
	ID            string `json:"-"`
	Pod           string `json:"-"` // known only from the sidecars' report
	HeartbeatNote string `json:"-"` // suffix for messages; likewise
}

// IsPlaceholder reports whether m is the member with which sidecars claim a group.
func (m Member) IsPlaceholder() bool { return len(ClaimingClusters([]Member{m})) > 0 }

// ClaimingClusters returns the sidecar cluster name of each placeholder member in members.
func ClaimingClusters(members []Member) (clusters []string) {
	for _, m := range members {
		if name, ok := strings.CutPrefix(m.ClientID, api.SidecarClientIDPrefix); ok {
			cluster, _, _ := strings.Cut(name, "@")
			clusters = append(clusters, cluster)
		}
	}
	return clusters
}

// CurrentMembers is Members without a listing, in which a sidecar shows a released group as Empty without asking Kafka.
func (k *Kafka) CurrentMembers(ctx context.Context, id string) ([]Member, error) {
	return k.Members(ctx, kadm.ListedGroup{Group: id})
}

// Members returns the members of a classic or KIP-848 group.
func (k *Kafka) Members(ctx context.Context, group kadm.ListedGroup) (all []Member, err error) {
	if group.State == "Empty" || group.State == "Dead" {
		return nil, nil
	}
	classic, err := lookup.DescribeClassic(ctx, k.Raw, group.Group, false)
	if err != nil {
		return nil, k.DescribeError(group.Group, err)
	}
	for _, m := range classic.Members {
		all = append(all, Member{ID: m.MemberID, ClientID: m.ClientID, Host: strings.TrimPrefix(m.ClientHost, "/")})
	}
	if len(all) > 0 || classic.State == "Empty" {
		return all, nil
	}

	kip848, err := lookup.DescribeAs(ctx, k.Raw, group.Group, api.ConsumerGroup)
	if areHidden := len(kip848.Others) > 0; areHidden {
		err = kerr.TopicAuthorizationFailed
	}
	if err != nil && !errors.Is(err, kerr.UnsupportedVersion) {
		return nil, k.DescribeError(group.Group, err)
	}
	for _, m := range kip848.Members {
		all = append(all, Member{ID: m.ID, ClientID: m.ClientID, Host: strings.TrimPrefix(m.Host, "/")})
	}
	return all, nil
}

// DescribeError explains why a group could not be described.
func (k *Kafka) DescribeError(id string, err error) error {
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		err = fmt.Errorf("its members read a topic that this login may not describe; "+
			"grant Describe on all of the group's topics (%w)", err)
	case errors.Is(err, kerr.CoordinatorNotAvailable):
		err = fmt.Errorf("it has no coordinator; is a broker down? (%w)", err)
	}
	return k.WrapErr("describing group "+phrase.Group(id), err)
}

// FormatMembers lists the first few members for a message.
func FormatMembers(all []Member) string {
	const maxShown = 5
	var names []string
	for _, m := range all[:min(len(all), maxShown)] {
		name := m.ClientID + " at " + m.Host
		if m.Pod != "" {
			name = group.MemberName{ID: m.ID, Client: m.ClientID, Pod: m.Pod}.String()
		}
		names = append(names, name+m.HeartbeatNote)
	}
	if len(all) > maxShown {
		names = append(names, fmt.Sprintf("and %d more", len(all)-maxShown))
	}
	return phrase.Escape(strings.Join(names, ", "))
}
