package wire

import (
	"encoding/binary"
	"math"
)

// firstFetchWithoutReplicaID is the Fetch version that moved the replica id into a tagged field (KIP-903).
const firstFetchWithoutReplicaID = 15

// BreakFetchSession overwrites the session epoch in the body of a Fetch request, which must be valid and at least v7.
// The broker then responds with INVALID_FETCH_SESSION_EPOCH, and the client starts a new session (KIP-227).
func BreakFetchSession(version int16, body []byte) {
	// The maximum wait, the minimum and maximum bytes, the isolation level and the session id come first.
	at := 4 + 4 + 4 + 1 + 4
	if version < firstFetchWithoutReplicaID {
		at += 4
	}
	binary.BigEndian.PutUint32(body[at:], math.MaxInt32)
}
