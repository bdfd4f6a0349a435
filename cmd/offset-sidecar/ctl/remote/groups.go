package remote

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// Groups lists all groups. If some brokers fail, complete is false, and it calls skip for each unless that is nil.
func (k *Kafka) Groups(
	ctx context.Context, skip func(what string, why error),
) (listed kadm.ListedGroups, complete bool, err error) {
	listed, err = k.ListGroups(ctx)
	if shards := (*kadm.ShardErrors)(nil); errors.As(err, &shards) && !shards.AllFailed {
		for _, s := range shards.Errs {
			if skip != nil {
				skip(fmt.Sprintf("groups on broker %d", s.Broker.NodeID), s.Err)
			}
		}
		return listed, false, nil
	}
	if err != nil {
		return nil, false, k.WrapErr("listing groups", err)
	}
	return listed, true, nil
}

// CommittedOffsets returns a group's committed offsets.
func (k *Kafka) CommittedOffsets(ctx context.Context, group string) (kadm.OffsetResponses, error) {
	committed, err := k.FetchOffsets(ctx, group)
	if err == nil {
		err = committed.Error()
	}
	if errors.Is(err, kerr.GroupIDNotFound) {
		return kadm.OffsetResponses{}, nil
	}
	if errors.Is(err, kerr.OperationNotAttempted) { // see api.StoredOffsetsClientID
		return nil, errors.New("its offsets are in the upstream cluster, which is unreachable")
	}
	if errors.Is(err, kerr.CoordinatorLoadInProgress) || errors.Is(err, kerr.NotCoordinator) { // older sidecars use the latter
		return nil, WithUpstreamMembersHint(k.WrapErr("fetching offsets of group "+phrase.Group(group), err), group)
	}
	if err != nil {
		return nil, k.WrapErr("fetching offsets of group "+phrase.Group(group), err)
	}
	committed.DeleteFunc(func(o kadm.OffsetResponse) bool { return o.At < 0 })
	return committed, nil
}

// WithUpstreamMembersHint adds the likely cause to a coordinator error, which must end in a full stop as kerr's do.
func WithUpstreamMembersHint(err error, group string) error {
	return fmt.Errorf("%w A sidecar returns this error while the upstream cluster is unreachable or the group has "+
		"members upstream; check with 'offset-sidecar adopt --check %s'", err, phrase.ShellQuote(group))
}

// DescribeTopics describes the named topics. A missing or unauthorized topic has its Err set.
func (k *Kafka) DescribeTopics(ctx context.Context, names []string) (kadm.TopicDetails, error) {
	if len(names) == 0 { // an empty list would request all topics
		return nil, nil
	}
	topics, err := k.ListTopics(ctx, names...)
	if denied := (*kadm.AuthError)(nil); errors.As(err, &denied) {
		if len(names) == 1 {
			return kadm.TopicDetails{names[0]: {Topic: names[0], Err: denied.Err}}, nil
		}
		topics = kadm.TopicDetails{}
		for _, name := range names { // the error does not name the topic
			one, err := k.DescribeTopics(ctx, []string{name})
			if err != nil {
				return nil, err
			}
			topics[name] = one[name]
		}
		return topics, nil
	}
	if err != nil {
		return nil, k.WrapErr("describing topics", err)
	}
	return topics, nil
}

// Member is a member of a consumer group.
type Member struct {
	ClientID      string `json:"client_id"`
	Host          string `json:"host"`
	ID            string `json:"-"`
	Pod           string `json:"-"` // known only from the sidecars' report
	HeartbeatNote string `json:"-"` // suffix for messages; likewise
}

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

// Members returns the members of a classic or KIP-848 group.
func (k *Kafka) Members(ctx context.Context, group kadm.ListedGroup) (all []Member, err error) {
	if group.State == "Empty" || group.State == "Dead" {
		return nil, nil
	}
	classic, err := k.DescribeGroups(ctx, group.Group)
	if err != nil {
		return nil, k.WrapErr("describing group "+group.Group, err)
	}
	for _, m := range classic[group.Group].Members {
		all = append(all, Member{ID: m.MemberID, ClientID: m.ClientID, Host: strings.TrimPrefix(m.ClientHost, "/")})
	}
	// Kafka before 2.6 lists no states and has only classic groups.
	if len(all) > 0 || classic[group.Group].State == "Empty" || group.State == "" {
		return all, nil
	}
	kip848, err := k.DescribeConsumerGroups(ctx, group.Group)
	if err != nil {
		return nil, k.WrapErr("describing group "+group.Group, err)
	}
	for _, m := range kip848[group.Group].Members {
		all = append(all, Member{ID: m.MemberID, ClientID: m.ClientID, Host: strings.TrimPrefix(m.ClientHost, "/")})
	}
	return all, nil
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
