package groups

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// partitionSeek is what the CLI knows about a live seek in one partition. It starts as seekPending, and ends with
// succeed or fail. After that it is no longer updated, so a later seek or rebalance cannot change its result.
type partitionSeek struct {
	// Seek is the sidecars' last report. Until the first one, it has only the Target and an estimate of From.
	group.Seek
	// owner is the last member that was seen to have the partition, or nil.
	owner *group.MemberName

	verdict      group.Verdict
	verdictSince time.Time

	outcome seekOutcome
	// state and explanation are how the seek has succeeded, or why it has failed and what to do.
	state       rowState
	explanation string

	// hasEmptyTail is set if the log had nothing to read at the target when it ended at checkedEnd.
	hasEmptyTail bool
	// checkedEnd is the log end offset at which the log was last searched for a record to read, or offsets.None.
	checkedEnd int64
}

type seekOutcome int

const (
	seekPending seekOutcome = iota
	seekSucceeded
	seekFailed
)

// seekSteps has the phases of a successful seek in order, with the words that announce them.
var seekSteps = []seekStep{
	{group.Withheld, "revoking"},
	{group.Written, "revoked and written"},
	{group.Fetched, "fetched"},
	{group.Committed, "committed"},
}

type seekStep struct {
	phase group.SeekPhase
	text  string
}

// stepIndex returns a phase's index in seekSteps. It is -1 before the first report, and for the phases of a failure.
func stepIndex(phase group.SeekPhase) int {
	return slices.IndexFunc(seekSteps, func(step seekStep) bool { return step.phase == phase })
}

func newPartitionSeek(target group.Target, from int64, owner *group.MemberName) *partitionSeek {
	return &partitionSeek{Seek: group.Seek{Target: target, From: from}, owner: owner, checkedEnd: offsets.None}
}

// advance stores a report, and returns the steps taken since the last one. A poll can find several at once.
func (p *partitionSeek) advance(reported group.Seek, verdict group.Verdict, owner *group.MemberName) (taken []seekStep) {
	previous := stepIndex(p.Phase)
	current := stepIndex(reported.Phase)
	if verdict != p.verdict {
		p.verdict = verdict
		p.verdictSince = time.Now()
	}
	p.Seek = reported

	// A withheld partition has no owner, but the messages should still name its consumer.
	if owner != nil {
		p.owner = owner
	}

	if current <= previous {
		return nil
	}
	return seekSteps[previous+1 : current+1]
}

func (p *partitionSeek) succeed(how success) {
	p.outcome = seekSucceeded
	p.state = how.state
	p.explanation = how.text
}

func (p *partitionSeek) fail(why string) {
	p.outcome = seekFailed
	p.state = rowNotFollowed
	p.explanation = why
}

func (p *partitionSeek) id() group.Partition { return partitionOf(p.Target) }

func (p *partitionSeek) ownerName() string {
	if p.owner == nil {
		return "its consumer"
	}
	return p.owner.String()
}

// asChange returns the seek as a change to a group's offset.
func (p *partitionSeek) asChange(groupID string) offsets.Change {
	return offsets.Change{
		Position:  offsets.Position{Group: groupID, Topic: p.Topic, Partition: p.Partition, Offset: p.Offset},
		OldOffset: p.From,
	}
}

// effectText returns the RECORDS column of the plan.
func (p *partitionSeek) effectText() string {
	switch {
	case p.From < 0:
		return "unknown"
	case p.Offset < p.From:
		return fmt.Sprintf("replay %d", p.From-p.Offset)
	case p.Offset > p.From:
		return fmt.Sprintf("skip %d", p.Offset-p.From)
	}
	return "0"
}
