package groups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"text/tabwriter"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// printPlan prints the members that the seek affects, and the records that it replays or skips.
func (s *liveSeek) printPlan(ctx context.Context, k *remote.Kafka, from origin) {
	out := s.invocation.Stdout
	changes := s.changes()
	s.printTable("RECORDS", (*partitionSeek).effectText)
	previewSkipped(ctx, s.invocation, k, changes)

	var toReplay, toSkip int64
	for _, c := range changes {
		if c.movesForward() {
			toSkip += c.Offset - c.oldOffset
		} else if c.oldOffset >= 0 {
			toReplay += c.oldOffset - c.Offset
		}
	}
	phrase.Fprintf(out, "%s to replay and %d to skip, counted from the committed offsets.\n",
		phrase.Quantity(int(toReplay), "record"), toSkip)
	printSaveHint(s.invocation, from, changes)
	if s.replacesUnsettledSeek() {
		phrase.Fprintf(s.invocation.Stderr,
			"warning: this replaces a recent seek, so FROM may not be where the consumers are\n")
	}

	s.warnAboutFramework(s.state, group.SeekAction)
	isAssigned := slices.ContainsFunc(s.partitions, func(p *partitionSeek) bool { return p.owner != nil })
	switch {
	case len(s.state.Members) == 0:
		phrase.Fprintf(out, "The group has no members.\n")
	case frameworkOf(s.state).ChecksAssignment:
		// The warning has said that all members are removed.
	case !isAssigned && s.state.State == "Stable":
		phrase.Fprintf(out, "None of these partitions is assigned at present.\n")
	default:
		printImpact(out, s.state, s.cmd.Targets)
		s.printRemoval(&s.cmd, s.stalled)
	}
}

// replacesUnsettledSeek reports whether an earlier seek in one of the partitions has yet to store its target or a
// deferred commit. The committed offset is then about to change.
func (s *liveSeek) replacesUnsettledSeek() bool {
	targets := coverageOf(s.cmd.Targets)
	return slices.ContainsFunc(s.state.Control.Seeks, func(earlier group.Seek) bool {
		isUnsettled := earlier.Phase == group.Withheld || earlier.Deferred != 0
		return isUnsettled && targets.has(earlier.Topic, earlier.Partition)
	})
}

// printTable prints the partitions, with a last column that text fills.
func (s *liveSeek) printTable(heading string, text func(*partitionSeek) string) {
	t := tabwriter.NewWriter(s.invocation.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "GROUP\tTOPIC\tPARTITION\tFROM\tTO\tMEMBER\t"+heading)
	for _, p := range s.partitions {
		owner := cmp.Or(p.owner, &group.MemberName{Client: "-"})
		phrase.Fprintf(t, "%s\t%s\t%d\t%s\t%d\t%s\t%s\n",
			phrase.Group(s.group), p.Topic, p.Partition, offsetText(p.From), p.Offset, owner.String(), text(p))
	}
	_ = t.Flush()
	fmt.Fprintln(s.invocation.Stdout)
}

// printResult prints the outcome of a seek that has ended in every partition.
func (s *liveSeek) printResult() {
	out := s.invocation.Stdout
	fmt.Fprintln(out)
	s.printMissing(s.members)
	s.printTable("RESULT", s.resultText)

	var failed, followed, queued, paused, unread int
	for _, p := range s.partitions {
		switch {
		case p.outcome == seekFailed:
			failed++
		case p.Phase == group.Committed:
			followed++
		case p.isQueued:
			followed++
			queued++
		case s.isPaused(p):
			paused++
		default:
			unread++
		}
	}

	if followed > 0 || failed > 0 {
		phrase.Fprintf(out, "%d of %s followed.\n", followed, phrase.Quantity(len(s.partitions), "partition"))
	}
	if queued > 0 {
		phrase.Fprintf(out, "Reading is queued in %s, because a consumer may finish one before it starts the next.\n",
			phrase.Quantity(queued, "partition"))
	}
	if paused > 0 {
		phrase.Fprintf(out, "Paused partitions stay paused until 'offset-sidecar groups resume'.\n")
	}
	if unread > 0 {
		phrase.Fprintf(out, "The offset is set in %s where no consumer has read from it yet. "+
			"A seek does not unblock a consumer that hangs: restart it.\n", phrase.Quantity(unread, "partition"))
	}
	if slices.ContainsFunc(s.partitions, func(p *partitionSeek) bool { return p.Deferred != 0 }) {
		phrase.Fprintf(out, "After a rewind, the stored offsets can lag until a minute after the replay.\n")
	}
	s.printUndo()
}

// resultText returns the RESULT column of the final table.
func (s *liveSeek) resultText(p *partitionSeek) string {
	if p.outcome != seekSucceeded {
		return "not followed; last step: " + cmp.Or(string(p.Phase), "none")
	}
	return p.explanation
}

// printUndo prints how to restore the offsets from before the seek, which the sidecars have recorded with it.
func (s *liveSeek) printUndo() {
	replaced := slices.DeleteFunc(s.changes(), func(c change) bool { return c.oldOffset < 0 })
	if len(replaced) > 0 {
		phrase.Fprintf(s.invocation.Stdout, "To undo: %s\n", undoCommand(s.invocation, queryOf(replaced), s.undoTo))
	}
	printUndoOfFirstOffsets(s.invocation, len(s.partitions)-len(replaced))
}
