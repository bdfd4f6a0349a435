package lag

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// findOwners fills in e.owners, and the group's members and assignment counts. Only the assignments of consumers can be
// decoded.
func (e *evaluator) findOwners(metrics *health.Group) {
	if len(e.group.Members) == 0 {
		return
	}

	metrics.Owners = make([]health.Member, len(e.group.Members))
	for i, member := range e.group.Members {
		metrics.Owners[i] = health.Member{ID: member.ID, ClientID: member.ClientID, Host: member.ClientHost}
		if len(member.Assignment) == 0 {
			metrics.Idle++
			continue
		}

		assignment, ok := quirks.DecodeAssignment(member.Assignment)
		if e.group.ProtocolType != "consumer" || !ok {
			continue
		}
		if len(assignment.Topics) == 0 {
			metrics.Idle++
		}
		for _, assigned := range assignment.Topics {
			topic := metrics.Topic(assigned.Topic)
			topic.Members++
			topic.Assigned += len(assigned.Partitions)
			e.setOwner(topic.Name, assigned.Partitions, int32(i))
		}
	}
}

func (e *evaluator) setOwner(topic string, partitions []int32, memberIndex int32) {
	owners := e.owners[topic]
	if owners == nil {
		owners = make([]int32, len(e.logs[topic]))
		e.owners[topic] = owners
	}

	for _, partition := range partitions {
		if partition >= 0 && int(partition) < len(owners) {
			owners[partition] = memberIndex + 1
		}
	}
}

// observeOwner adds a partition's member to an observation. memberIndex is -1 for none.
func (e *evaluator) observeOwner(seen *diagnosis.Observation, memberIndex int32) {
	if memberIndex < 0 {
		return
	}

	member := &e.group.Members[memberIndex]
	committedAt := int64(seen.CommittedAt)
	isAfterLastRebalance := e.group.ChangedAt > 0 && e.group.ChangedAt < committedAt

	seen.Owner = member.ID
	seen.ByOwner = member.FirstCommit > 0 && member.FirstCommit <= committedAt
	seen.ByOwnerBefore = isAfterLastRebalance && committedAt < e.activeSince.UnixMilli()
}

// observeLosses adds the owners that have been replaced since the last scan to an observation. It compares member ids,
// because a restarted consumer may take its predecessor's place without a rebalance.
func (e *evaluator) observeLosses(seen *diagnosis.Observation, previous *partitionProgress) {
	last := previous.Owner.ID
	if seen.Owner != "" && seen.Owner == last {
		return
	}

	passTo := func(next string) {
		isLast := func(member group.OverviewMember) bool { return member.ID == last }
		if last != "" && !slices.ContainsFunc(e.group.Members, isLast) {
			seen.OwnersLost++
		}
		last = next
	}

	for _, departed := range e.departures {
		if departed.member != previous.Owner.ID && departed.had(previous.name()) {
			seen.BriefOwner = departed.member
			passTo(departed.member)
		}
	}
	if seen.Owner != "" {
		passTo(seen.Owner)
	}
}

// departure is a member that has left its group.
type departure struct {
	member     string
	partitions map[TopicPartition]bool // nil if unknown
}

func (d departure) had(partition TopicPartition) bool {
	return d.partitions == nil || d.partitions[partition]
}

// departuresSince decodes a group's departures from a time on.
func departuresSince(overview *group.Overview, since diagnosis.Time) (all []departure) {
	for _, departed := range overview.Departures {
		if diagnosis.Time(departed.At) < since {
			continue
		}

		decoded := departure{member: departed.Member}
		if departed.Assignment != nil {
			decoded.partitions = map[TopicPartition]bool{}
		}
		for _, topic := range group.Assignment(departed.Assignment) {
			for _, partition := range topic.Partitions {
				decoded.partitions[TopicPartition{topic.Topic, partition}] = true
			}
		}
		all = append(all, decoded)
	}
	return all
}
