package ownership

import "github.com/offset-sidecar/offset-sidecar/coordinator/group"

// Every Read compares three values for each partition: the local offset, the upstream offset, and their base. A Write
// is recorded in the base before it is sent and again once it is confirmed, so neither a lost response nor a failover
// makes the sidecars take their own offset for someone else's.

// none is the offset of a partition that has none. Any other negative offset is the clients' business, and is kept as it
// is: kafkajs commits -2, which librdkafka takes for the start of the log.
const none = -1

func noOffset(p group.Partition) group.Offset { return group.Offset{Partition: p, Offset: none} }

// origin is where a partition's local offset has come from.
type origin uint8

const (
	fromCommit       origin = iota // a client or an operator has set it through the sidecars
	fromImport                     // it is a copy of an upstream offset
	fromEarlierTopic               // its topic has since been deleted and created again
	noLocalOffset
)

// groupFacts is what the rules know about a group. The zero value describes a stale group.
type groupFacts struct {
	wasPrivate      bool // its offsets have never been compared with this upstream cluster
	isReleased      bool // the sidecars have left its offsets to the upstream cluster
	isCurrent       bool // its local offsets are believed to be the newest; see Machine.isCurrent
	isDeleting      bool // some local deletion has yet to reach the upstream cluster
	isTransactional bool
	runsUnclaimed   bool // it is imported and memberless, so direct assign() consumers may commit at any time
	hasStopped      bool // it is stale, and none of its consumers is alive
	followsRecovery bool // this is its first Read since the sidecar cluster was recovered
}

// partitionFacts is all that decides which of a partition's two offsets is kept.
type partitionFacts struct {
	group groupFacts

	base     group.Base
	local    int64 // or none
	upstream int64 // or none
	origin   origin

	metadataDiffers   bool // the upstream offset has metadata, and it is not that of the local one
	isUnsent          bool // the local offset is a commit that no Write has picked up yet
	inOpenTransaction bool // a newer upstream offset is pending
	mayBeRecreated    bool // no topic id shows that the local offset belongs to the topic that now has this name
	mayHaveLostRewind bool // the recovery used a replica that may lag, and the lost cluster could mirror this topic
}

// mergeOutcome is what happens to a partition's local offset.
type mergeOutcome string

const (
	keepsLocal    mergeOutcome = "keeps the local offset"
	takesUpstream mergeOutcome = "takes the upstream offset" // or its deletion
	rewinds       mergeOutcome = "assumes a lost rewind"
	keepsLower    mergeOutcome = "keeps the lower offset"
	restarts      mergeOutcome = "starts from the first record"
	discards      mergeOutcome = "discards the local commit"
)

// outcomeOf applies all the rules to one partition.
func outcomeOf(f partitionFacts) mergeOutcome {
	switch {
	case wasNeverCompared(f):
		return keepsLower
	case !upstreamWins(f) && hasVanished(f) && f.mayBeRecreated:
		// The commit may be for an earlier topic, or for this one. Only the first record is safe in both cases.
		return restarts
	case !upstreamWins(f) && hasVanished(f) && f.group.hasStopped:
		// On Kafka alone, the deletion or expiry would have removed this commit too. A running group keeps its commits,
		// because Kafka also loses offsets.
		return discards
	case !upstreamWins(f):
		return keepsLocal
	case assumesRewind(f):
		return rewinds
	}
	return takesUpstream
}

// wasNeverCompared reports whether a partition's consumers started without the upstream offset, so that their commit
// must not move it forward: the group's mode was off, or Kafka was silent when a member asked.
func wasNeverCompared(f partitionFacts) bool {
	bothHaveOffsets := f.origin == fromCommit && f.local != none && f.upstream != none
	hasNoBase := f.base.Stored == none && changedUpstream(f.base, f.upstream)
	if !bothHaveOffsets || !hasNoBase {
		return false
	}

	// Nor does the upstream offset say what the consumers of a private group have read.
	return f.upstream < f.local || (f.group.wasPrivate && f.local < f.upstream)
}

// hasVanished reports whether a local commit may predate a deletion in Kafka, which no longer has the offset that it had.
func hasVanished(f partitionFacts) bool {
	isGoneUpstream := f.upstream == none && f.base.Stored != none && f.base.Sent != none
	return f.origin == fromCommit && f.local != none && isGoneUpstream
}

// upstreamWins reports whether the local offset is replaced by a copy of the upstream one, or deleted like it.
//
// There is a conflict only if the sidecars have a commit, and it differs from the upstream offset. The rules of the
// manual decide it (resolve), unless one side may have made a change that the base does not show.
func upstreamWins(f partitionFacts) bool {
	if f.origin != fromCommit {
		return upstreamWinsWithoutCommit(f)
	}
	if f.local == f.upstream {
		return upstreamWinsTie(f)
	}

	if resolve(f.base, f.local, f.upstream) == f.upstream {
		return !protectsCommit(f)
	}
	return assumesRewind(f)
}

// resolve returns the offset that both sides get. These are the rules under "Group ownership" in docs/concepts.md and
// docs/reference/failure-modes.md.
func resolve(base group.Base, local, upstream int64) int64 {
	// If only one side has changed the offset, that change is kept.
	if !changedUpstream(base, upstream) {
		return local
	}
	if base == group.BaseAt(local) {
		return upstream
	}

	// 1. If one side has deleted the offset, the other side's commit is kept.
	if local == none {
		return upstream
	}
	if upstream == none {
		return local
	}

	// 2. If either side has rewound, the lower offset is kept. An upstream offset that is only below an unconfirmed
	// write looks like progress, because that write may never have arrived.
	rewoundLocally := local < max(base.Stored, base.Sent)
	rewoundUpstream := upstream < base.Stored
	if rewoundLocally || rewoundUpstream {
		return min(local, upstream)
	}

	// 3. Otherwise, the higher offset is kept.
	return max(local, upstream)
}

// changedUpstream reports whether someone other than the sidecars has set or deleted an upstream offset.
func changedUpstream(base group.Base, upstream int64) bool {
	return upstream != base.Stored && upstream != base.Sent
}

// protectsCommit reports whether a local commit is kept although resolve prefers the upstream offset.
func protectsCommit(f partitionFacts) bool {
	// A group that was private has no base, and the upstream offsets say nothing about what its consumers have read.
	if f.group.wasPrivate {
		return true
	}

	// A commit in a recreated topic can equal the base by chance. It is a change all the same, so rule 1 applies.
	if f.isUnsent && f.upstream == none {
		return true
	}

	// A commit may rewind a direct consumer's progress, which the base does not show yet, so rule 2 applies.
	return f.isUnsent && f.group.runsUnclaimed && f.local < f.upstream
}

// assumesRewind reports whether a local commit loses although resolve prefers it, because the lost sidecar cluster may
// have rewound the partition after that commit.
func assumesRewind(f partitionFacts) bool {
	if f.origin != fromCommit || f.group.wasPrivate {
		return false
	}

	isAhead := f.upstream != none && f.upstream < f.local
	if !isAhead || resolve(f.base, f.local, f.upstream) != f.local {
		return false
	}

	// A write that the recovered replica does not know of may be newer than all its commits.
	if changedUpstream(f.base, f.upstream) {
		return f.group.followsRecovery
	}

	// A rewind to the base itself leaves no trace.
	return f.mayHaveLostRewind
}

// upstreamWinsWithoutCommit decides on a partition in which the sidecars have no commit to lose. They take the upstream
// offset, unless they have it already, or it is an obsolete one of their own.
func upstreamWinsWithoutCommit(f partitionFacts) bool {
	if f.origin == fromImport {
		return f.local != f.upstream || f.metadataDiffers
	}
	if changedUpstream(f.base, f.upstream) {
		return true
	}

	// The offset may be one that a local deletion has yet to remove.
	if f.origin == noLocalOffset {
		return !f.group.isDeleting
	}

	// The offset may be one of the earlier topic, which was mirrored just after the topic was recreated.
	isMirroring := f.group.isCurrent && !f.group.isTransactional
	return !isMirroring
}

// upstreamWinsTie decides on a local commit with the same offset as upstream. No position changes either way.
func upstreamWinsTie(f partitionFacts) bool {
	// The base has no metadata, so only a release shows that the upstream side has the newer one.
	if f.metadataDiffers {
		return f.group.isReleased
	}

	// The commit becomes a copy, because only a copy is replaced by the outcome of another client's transaction.
	return f.inOpenTransaction && !f.group.isTransactional
}
