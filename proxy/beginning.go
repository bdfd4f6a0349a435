package proxy

import (
	"maps"
	"slices"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A member that is told of no offset asks a broker where to begin (ListOffsets), and fetches from there. Neither request
// proves a beginning alone. sarama and kafka-go always ask for both ends of the log, and a lag report asks for the end
// whatever its consumer does. A Fetch may come from another consumer with the same client id. So a beginning is a first
// Fetch for an offset that its client has just been given. This file has that rule, and beginnings.go applies it.

const (
	// beginningWindow is for how long a client's requests are evidence, once it has been told of no offset.
	beginningWindow = time.Minute
	// settleTime ends that window early, once a beginning has been known for so long. A consumer asks and fetches soon after
	// it has been told, so later requests are those of a reconnection, a lag report or another consumer.
	settleTime = 3 * time.Second
	// maxEvidence limits the connections, and the listed offsets, that are kept for one partition.
	maxEvidence = 16
)

// beginning is what is known about where a client began in one partition of a group.
type beginning struct {
	toldAt    time.Time
	joins     int      // how many new members of the group the client had been by then
	topicID   [16]byte // at that time
	hasTopic  bool     // topicID has been looked up
	hasOffset bool     // the group has got one since

	// earlier is the beginning of an earlier member with this client id, which may still be reading.
	earlier core.Beginning
	// evidence is nil once the window has closed. result then has its judgment.
	evidence  *evidence
	result    core.Beginning
	changedAt time.Time // of the evidence
}

// evidence is what a client has asked about one partition. Consumers may share a client id, but not a connection.
type evidence struct {
	listed       []listedOffset
	firstFetches map[*conn]int64
	isTooMuch    bool
}

// listedOffset is what a ListOffsets response has said about a partition.
type listedOffset struct {
	core.Beginning
	conn *conn
}

func (e *evidence) noteListed(listed listedOffset) {
	if len(e.listed) < maxEvidence && !slices.Contains(e.listed, listed) {
		e.listed = append(e.listed, listed)
	}
}

// noteFetch reports whether this is the connection's first Fetch in the partition.
func (e *evidence) noteFetch(c *conn, offset int64) (isFirst bool) {
	if _, isSeen := e.firstFetches[c]; isSeen {
		return false
	}
	if len(e.firstFetches) == maxEvidence {
		// A client that keeps reconnecting at the same offset shows nothing new.
		e.isTooMuch = e.isTooMuch || !slices.Contains(slices.Collect(maps.Values(e.firstFetches)), offset)
		return false
	}
	e.firstFetches[c] = offset
	return true
}

// judge returns the beginning that the evidence proves, or core.UnknownBeginning.
func (e *evidence) judge() core.Beginning {
	if len(e.firstFetches) == 0 || len(e.listed) == 0 || e.isTooMuch {
		return core.UnknownBeginning
	}

	// A consumer that has reconnected continues at a higher offset.
	fetched := slices.Collect(maps.Values(e.firstFetches))
	found := core.Beginning{Offset: slices.Min(fetched), FromStart: true}

	for _, listed := range e.listed {
		switch {
		case listed.Offset == found.Offset:
			found.FromStart = found.FromStart && listed.FromStart
		case slices.Contains(fetched, listed.Offset):
			// Two consumers have begun at different offsets, and either may be the member.
			return core.UnknownBeginning
		case !e.wasListed(listed.conn, found.Offset):
			// The Fetch is not for a listed offset, or the consumer that has asked here has yet to fetch.
			return core.UnknownBeginning
		}
	}
	return found
}

func (e *evidence) wasListed(c *conn, offset int64) bool {
	return slices.ContainsFunc(e.listed, func(l listedOffset) bool { return l.conn == c && l.Offset == offset })
}

// value returns the beginning as far as it is known now.
func (b *beginning) value() core.Beginning {
	found := b.result
	if b.evidence != nil {
		found = b.evidence.judge()
	}

	switch {
	case !b.hasTopic:
		return core.UnknownBeginning
	case b.earlier.IsKnown():
		return found.Lower(b.earlier)
	}
	return found
}

// settle closes the window if the beginning has been known for settleTime.
func (b *beginning) settle(now time.Time) {
	if b.evidence != nil && now.Sub(b.changedAt) >= settleTime && b.evidence.judge().IsKnown() {
		b.closeWindow()
	}
}

// closeWindow makes the judgment final.
func (b *beginning) closeWindow() {
	if b.evidence != nil {
		b.result = b.evidence.judge()
		b.evidence = nil
	}
}
