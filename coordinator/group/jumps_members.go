package group

import (
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// redpandaGroupVersion is the version of Redpanda's group records, and of each member in them.
const redpandaGroupVersion = 3

// ReadMembers returns the members in the value of a classic group's record, from Kafka or from Redpanda. A tombstone
// has none.
func ReadMembers(value []byte) ([]kmsg.GroupMetadataValueMember, error) {
	if value == nil {
		return nil, nil
	}

	// This comes first because it is strict, while kmsg ignores trailing bytes.
	if members, ok := readRedpandaMembers(value); ok {
		return members, nil
	}
	var decoded kmsg.GroupMetadataValue
	err := decoded.ReadFrom(value)
	return decoded.Members, err
}

// readRedpandaMembers decodes Redpanda's layout, which adds a version before each member (member_state::encode).
func readRedpandaMembers(value []byte) (members []kmsg.GroupMetadataValueMember, ok bool) {
	r := kbin.Reader{Src: value}
	if r.Int16() != redpandaGroupVersion {
		return nil, false
	}
	_ = r.String()     // protocol type
	r.Int32()          // generation
	r.NullableString() // protocol
	r.NullableString() // leader
	r.Int64()          // time of the last change of state

	for range r.ArrayLen() {
		if r.Int16() != redpandaGroupVersion {
			return nil, false
		}
		members = append(members, kmsg.GroupMetadataValueMember{
			MemberID:               r.String(),
			InstanceID:             r.NullableString(),
			ClientID:               r.String(),
			ClientHost:             r.String(),
			RebalanceTimeoutMillis: r.Int32(),
			SessionTimeoutMillis:   r.Int32(),
			Subscription:           r.Bytes(),
			Assignment:             r.Bytes(),
		})
	}
	return members, r.Ok() && len(r.Src) == 0
}
