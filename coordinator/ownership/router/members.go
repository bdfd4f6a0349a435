package router

import "crypto/sha256"

// maxTrackedMembers limits each map of members. Forgetting a KIP-848 member only costs it a full heartbeat. A forgotten
// classic member is not told to rejoin if its migration is cancelled.
const maxTrackedMembers = 1 << 14

// memberKey identifies a member of a group. It is a hash because clients choose the ids, of up to 32 KiB each.
type memberKey [sha256.Size]byte

func keyOf(groupID, memberID string) memberKey {
	return sha256.Sum256([]byte(groupID + "\x00" + memberID))
}

// putBounded stores a value in a map that may be nil. If the map grows too large, it forgets some other member.
func putBounded[V any](members *map[memberKey]V, key memberKey, value V) {
	if *members == nil {
		*members = map[memberKey]V{}
	}
	(*members)[key] = value

	for other := range *members {
		if len(*members) <= maxTrackedMembers {
			return
		}
		if other != key {
			delete(*members, other)
		}
	}
}
