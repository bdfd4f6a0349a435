package group

import "slices"

// Verdict is what a group's state says about a live seek in one partition.
type Verdict int

// The verdicts. A consumer has followed a seek if it began at the target, and has shown since that it works: the client
// of a hung application can still send a first Fetch.
const (
	Undecided Verdict = iota // the partition has yet to be revoked or read

	HasCommitted // its consumer began at the target, and has committed
	ReadsOn      // after a rewind, it began there and has gone on, but no commit has confirmed the replay
	IsQueued     // it began there, and has committed in another partition of the seek, which it may finish first
	WaitsThere   // it began there and has done nothing else, as it should if there is nothing to read
	MayWaitThere // the same, but no sidecar has seen where it began
	MayBeStale   // it has committed, but no sidecar has seen where it began, and the commit may be its old position

	IsPaused       // the offset is stored, and the partition is paused
	IsUnsubscribed // the offset is stored, and no member subscribes to the topic

	ReadsElsewhere // so far, its client id has asked only for other records, but other clients may have that id too
	HasIgnored     // it has got past the target without asking for it
	WasReplaced    // a client outside the group has committed another offset
)

// JudgeSeek returns the verdict in each partition in which a command's seek is the latest. d must be decoded.
func (d *Description) JudgeSeek(cmd *Command) map[Partition]Verdict {
	j := judge{
		pauses: d.Control.Pauses, stalled: cmd.Stalled, owners: map[Partition]string{},
		subscribed: map[string]bool{}, working: map[string]bool{}, replayed: map[Partition]bool{},
	}
	for _, m := range d.Members {
		j.addMember(&m)
	}
	for _, p := range d.Control.Replayed {
		j.replayed[p] = true
	}

	seeks := slices.DeleteFunc(slices.Clone(d.Control.Seeks), func(seek Seek) bool { return seek.Command != cmd.ID })
	for _, seek := range seeks {
		if _, isKnown := j.subscribed[seek.Topic]; !isKnown {
			j.subscribed[seek.Topic] = d.HasSubscriber(seek.Topic)
		}
		if owner, isOwned := j.owners[seek.partition()]; isOwned && seek.Phase == Committed {
			j.working[owner] = true
		}
	}

	verdicts := map[Partition]Verdict{}
	for i := range seeks {
		verdicts[seeks[i].partition()] = j.verdictOf(&seeks[i])
	}
	return verdicts
}

// judge has a Description, indexed for JudgeSeek.
type judge struct {
	pauses     Pauses
	stalled    []string // the members that were known to hang
	owners     map[Partition]string
	subscribed map[string]bool // by topic
	working    map[string]bool // the members that have committed in a partition of the seek
	replayed   map[Partition]bool
}

func (j *judge) addMember(m *MemberDescription) {
	for _, t := range m.Partitions {
		for _, index := range t.Partitions {
			j.owners[Partition{t.Topic, index}] = m.ID
		}
	}
}

func (j *judge) verdictOf(seek *Seek) Verdict {
	p := seek.partition()
	switch {
	case seek.Phase == Withheld:
		return Undecided
	case seek.Phase == Replaced:
		return WasReplaced
	case seek.Phase == Ignored && seek.Settled:
		return HasIgnored
	case seek.Phase == Written && j.pauses.Has(p):
		return IsPaused
	case seek.Phase == Written && !j.subscribed[p.Topic]:
		return IsUnsubscribed
	case seek.Start == Elsewhere || seek.Phase == Ignored:
		return ReadsElsewhere
	case seek.Phase == Written:
		return Undecided
	case seek.Start == AtTarget:
		return j.verdictFromTarget(seek)
	case seek.Phase == Fetched:
		return MayWaitThere
	case seek.movesNothingBack() || seek.From < 0 || j.replayed[p]:
		return HasCommitted
	}
	return MayBeStale
}

// verdictFromTarget is verdictOf for a consumer that began at the target.
func (j *judge) verdictFromTarget(seek *Seek) Verdict {
	owner := j.owners[seek.partition()]

	// Arroyo commits nothing during a replay, and so looks stalled in one.
	isHung := slices.Contains(j.stalled, owner) && !seek.Interrupts
	switch {
	case seek.Phase == Committed && seek.IsInDoubt():
		return ReadsOn
	case seek.Phase == Committed:
		return HasCommitted
	case j.working[owner]:
		return IsQueued
	case seek.ReadsOn && seek.isRewind() && !isHung:
		// After a skip, only a hung application lets its client read on silently.
		return ReadsOn
	}
	return WaitsThere
}
