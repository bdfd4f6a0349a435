package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// stragglerWait is how long FindGroups waits for the other brokers once one has listed its groups.
const stragglerWait = 2 * time.Second

// topicCreationWait is how long a new cluster may take to create its offsets topic.
const topicCreationWait = 2 * time.Second

// Groups lists all groups. If some may be missing, complete is false, and it calls skip for each cause unless that is
// nil.
func (k *Kafka) Groups(
	ctx context.Context, skip func(what string, why error),
) (listed kadm.ListedGroups, complete bool, err error) {
	listed, gaps, err := k.list(ctx, nil)
	if skip != nil {
		for _, what := range slices.Sorted(maps.Keys(gaps)) {
			skip(what, gaps[what])
		}
	}
	return listed, err == nil && len(gaps) == 0, err
}

// FindGroups is like Groups for a command that needs only some. It returns as soon as it has found them, and does not
// wait long for a slow broker. conclusive reports whether those that it has not found do not exist.
func (k *Kafka) FindGroups(ctx context.Context, ids ...string) (listed kadm.ListedGroups, conclusive bool, err error) {
	if len(ids) == 0 {
		return nil, true, nil
	}
	listed, gaps, err := k.list(ctx, ids)
	return listed, err == nil && len(gaps) == 0, err
}

// listingGaps has a description of each set of groups that is missing from a listing, and the cause.
type listingGaps map[string]error

// brokerListing is one broker's groups. A broker that is loading some groups may list the others, with an error.
type brokerListing struct {
	node   int32
	groups []kmsg.ListGroupsResponseGroup
	err    error
}

// list lists the groups of all brokers or, if some groups are wanted, of as many as it takes to find those.
func (k *Kafka) list(parent context.Context, wanted []string) (kadm.ListedGroups, listingGaps, error) {
	metadata, err := metadataRequest(group.OffsetsTopic).RequestWith(parent, k.Raw)
	if err != nil {
		return nil, nil, k.WrapErr("listing groups", err)
	}

	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	results := make(chan brokerListing, len(metadata.Brokers))
	for _, broker := range metadata.Brokers {
		go func() { results <- k.listBroker(ctx, broker.NodeID) }()
	}

	listed := kadm.ListedGroups{}
	gaps := listingGaps{}
	var lastErr error = kerr.BrokerNotAvailable
	for range metadata.Brokers {
		result := <-results
		for _, g := range result.groups {
			k.Raw.rememberCoordinator(g.Group, result.node)
			listed[g.Group] = kadm.ListedGroup{
				Coordinator: result.node, Group: g.Group, ProtocolType: g.ProtocolType, State: g.GroupState,
			}
		}

		switch {
		case len(wanted) > 0 && ListsAll(listed, wanted):
			return listed, nil, nil
		case result.err != nil:
			lastErr = result.err
			gaps[fmt.Sprintf("groups on broker %d", result.node)] = result.err
		case len(wanted) > 0:
			time.AfterFunc(stragglerWait, cancel)
		}
	}

	allFailed := len(gaps) == len(metadata.Brokers) && len(listed) == 0
	if allFailed || parent.Err() != nil {
		return nil, nil, k.WrapErr("listing groups", cmp.Or(parent.Err(), lastErr))
	}
	if where := k.findLeaderless(parent, metadata); where != "" {
		gaps["groups in "+where] = errors.New("there is no leader, so no broker lists them; is a broker down?")
	}
	return listed, gaps, nil
}

// ListsAll reports whether all of the groups are listed.
func ListsAll(listed kadm.ListedGroups, ids []string) bool {
	for _, id := range ids {
		if _, found := listed[id]; !found {
			return false
		}
	}
	return true
}

// listBroker lists one broker's groups. It waits up to RetryTimeout while the broker loads them.
func (k *Kafka) listBroker(ctx context.Context, node int32) brokerListing {
	deadline := time.Now().Add(RetryTimeout)
	for {
		response, err := k.Raw.askBroker(ctx, node, kmsg.NewPtrListGroupsRequest())
		result := brokerListing{node: node, err: err}
		if err == nil {
			resp := response.(*kmsg.ListGroupsResponse)
			result.groups = resp.Groups
			result.err = kerr.ErrorForCode(resp.ErrorCode)
		}

		if !isTransient(result.err) || time.Now().After(deadline) || !sleep.For(ctx, retryInterval) {
			return result
		}
	}
}

// isTransient reports whether a broker that is running has failed a request which it may serve shortly.
func isTransient(err error) bool {
	wasDisconnected := kgo.IsRetryableBrokerErr(err) && !isUnreachable(err)
	return wasDisconnected || kerr.IsRetriable(err)
}

// findLeaderless names the partitions of the offsets topic that have no leader, or returns "". The brokers omit their
// groups without an error.
func (k *Kafka) findLeaderless(ctx context.Context, metadata *kmsg.MetadataResponse) string {
	running := map[int32]bool{}
	for _, broker := range metadata.Brokers {
		running[broker.NodeID] = true
	}

	var names []string
	for _, topic := range metadata.Topics {
		if topic.ErrorCode == kerr.TopicAuthorizationFailed.Code && k.lacksCoordinator(ctx) {
			return "some partitions of " + group.OffsetsTopic
		}
		for _, p := range topic.Partitions {
			if !running[p.Leader] {
				names = append(names, phrase.Partition(group.OffsetsTopic, p.Partition))
			}
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return phrase.ShortList(names, " and ")
}

// lacksCoordinator finds leaderless partitions for a login that may not describe the offsets topic. It looks up the
// coordinator of an unused group id in each of the 50 default partitions, if the login may describe such groups.
func (k *Kafka) lacksCoordinator(ctx context.Context) bool {
	// Ids that differ by one in their last character are in adjacent partitions.
	var ids []string
	for i := range rune(group.LogPartitions) {
		ids = append(ids, api.CommandClientID+"-"+string('A'+i))
	}

	// One request goes ahead, because Kafka logs every denial, and a new cluster only now creates the topic.
	_, err := k.Raw.findCoordinator(ctx, ids[0])
	if api.IsRejection(err) {
		return false
	}
	if err != nil {
		sleep.For(ctx, topicCreationWait)
	}

	var unavailable atomic.Bool
	concurrently(ctx, ids, len(ids), func(id string) {
		if _, err := k.Raw.findCoordinator(ctx, id); errors.Is(err, kerr.CoordinatorNotAvailable) {
			unavailable.Store(true)
		}
	})
	return unavailable.Load()
}
