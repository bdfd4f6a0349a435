package offsetslog

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The types of Kafka's records that name a group's members.
const (
	classicGroupKey   = 2  // GroupMetadataKey
	consumerMemberKey = 8  // ConsumerGroupCurrentMemberAssignmentKey
	streamsMemberKey  = 22 // StreamsGroupCurrentMemberAssignmentKey
)

// Membership is a change to a group's members.
type Membership struct {
	At time.Time
	// Assigned has the partitions of the new and changed members, by id. They are nil if they cannot be decoded.
	Assigned map[string][]group.TopicPartitions
	// IsComplete is set if Assigned has all members, as in a classic group.
	IsComplete bool
	// Left is the id of a member that was removed from another type of group.
	Left string
}

// TopicNames maps the ids of topics to their names.
type TopicNames map[[16]byte]string

// readMembership decodes a record about the group's members. It returns nil for any other record.
func readMembership(id string, r *kgo.Record, names TopicNames) (*Membership, error) {
	key := kbin.Reader{Src: r.Key}
	keyType := key.Int16()
	namesMembers := keyType == classicGroupKey || keyType == consumerMemberKey || keyType == streamsMemberKey
	if !namesMembers || key.String() != id {
		return nil, nil
	}

	change := &Membership{At: r.Timestamp, Assigned: map[string][]group.TopicPartitions{}}
	switch {
	case keyType == classicGroupKey:
		members, err := group.ReadMembers(r.Value)
		if err != nil {
			return nil, err
		}
		change.IsComplete = true
		for _, m := range members {
			change.Assigned[m.MemberID] = group.Assignment(m.Assignment)
		}
	case r.Value == nil:
		change.Left = key.String()
	case keyType == consumerMemberKey:
		change.Assigned[key.String()] = readConsumerAssignment(r.Value, names)
	default:
		change.Assigned[key.String()] = nil
	}
	return change, key.Complete()
}

// readConsumerAssignment returns the partitions in a ConsumerGroupCurrentMemberAssignmentValue, or nil if it is invalid.
func readConsumerAssignment(value []byte, names TopicNames) []group.TopicPartitions {
	const epochsAndStateBytes = 4 + 4 + 1

	r := kbin.Reader{Src: value}
	version := r.Int16()
	r.Span(epochsAndStateBytes)

	// The assigned partitions are followed by those that the member has yet to revoke. It still owns both.
	owned := []group.TopicPartitions{}
	for range 2 {
		for range r.CompactArrayLen() {
			topic := group.TopicPartitions{Topic: names[r.Uuid()]}
			for range r.CompactArrayLen() {
				topic.Partitions = append(topic.Partitions, r.Int32())
			}
			kmsg.SkipTags(&r)
			if topic.Topic != "" {
				owned = append(owned, topic)
			}
		}
	}
	if version != 0 || !r.Ok() {
		return nil
	}
	return owned
}
