package groups

import (
	"cmp"
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// resetResult is the JSON output of the subcommands that change offsets, and of 'groups delete'.
type resetResult struct {
	subcommand.Outcome
	// The time that --to stands for, if it is one.
	Time time.Time `json:"time,omitzero"`
	// The offsets that differ from the wanted ones. A live seek lists all its partitions.
	Offsets []offsetRow `json:"offsets"`
	// How many other offsets need no change.
	AlreadyCorrect int `json:"already_correct"`
	// The groups that do not exist before the change.
	NewGroups []string `json:"new_groups"`
	// With --live, what the change means for the members of each group.
	Running []memberImpact `json:"running"`
	// With --save, the skipped offsets that are added to the range file.
	Saved []rangefile.Span `json:"saved,omitempty"`
	// For an undo, the records that it brings back although an operator had skipped them.
	RecordedSkips []timeline.Skip `json:"recorded_skips,omitempty"`
	// What the command has left out or could not confirm, and why.
	Skipped offsets.Skipped `json:"skipped"`
}

// offsetRow is the change of one offset, in the table and in JSON.
type offsetRow struct {
	Group     string `json:"group"`     // The group's id.
	Topic     string `json:"topic"`     // The topic's name.
	Partition int32  `json:"partition"` // The partition's number.
	From      int64  `json:"from"`      // The committed offset before the change, or -1 if there is none.
	To        int64  `json:"to"`        // The new offset, or -1 for a deletion.
	// `planned` in a dry run, `blocked` by the group's members, `changed` and read back, or `failed` if it is not known to
	// have changed. A live seek ends as `followed` by the consumer, `queued` behind another of its partitions, `paused`,
	// `written` with nothing read from there yet, or `not_followed`.
	State rowState `json:"state"`
	// In a live seek, the member that has the partition.
	Member *group.MemberName `json:"member,omitempty"`
	// In a live seek, the table's last column: the records to replay or skip, or the result.
	Detail string `json:"detail,omitempty"`
}

type rowState string

const (
	rowPlanned     rowState = "planned"
	rowBlocked     rowState = "blocked"
	rowChanged     rowState = "changed"
	rowFailed      rowState = "failed"
	rowFollowed    rowState = "followed"
	rowQueued      rowState = "queued"
	rowPaused      rowState = "paused"
	rowWritten     rowState = "written"
	rowNotFollowed rowState = "not_followed"
)

// stateBefore returns the state of a change that has not been made. With --execute, it stays so only after a failure.
func stateBefore(c *subcommand.Invocation) rowState {
	if c.Bool("execute") {
		return rowFailed
	}
	return rowPlanned
}

// rowsOf returns changes in a state, except for those that are blocked.
func rowsOf(changes []offsets.Change, state rowState) []offsetRow {
	var rows []offsetRow
	for _, c := range changes {
		row := offsetRow{
			Group: c.Group, Topic: c.Topic, Partition: c.Partition, From: c.OldOffset, To: c.Offset, State: state,
		}
		if c.IsBlocked {
			row.State = rowBlocked
		}
		rows = append(rows, row)
	}
	return rows
}

// putRows adds rows to the result, in place of any for the same partitions, and returns them.
func (r *resetResult) putRows(rows []offsetRow) []offsetRow {
	keyOf := func(row offsetRow) offsetRow {
		return offsetRow{Group: row.Group, Topic: row.Topic, Partition: row.Partition}
	}
	indexes := map[offsetRow]int{}
	for i, row := range r.Offsets {
		indexes[keyOf(row)] = i
	}

	for _, row := range rows {
		if i, exists := indexes[keyOf(row)]; exists {
			r.Offsets[i] = row
		} else {
			r.Offsets = append(r.Offsets, row)
		}
	}
	return rows
}

// writeRows prints a table. If it is of a live seek, detail is the heading of its last column.
func writeRows(w io.Writer, rows []offsetRow, detail string) {
	if len(rows) == 0 {
		return
	}

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprint(t, "GROUP\tTOPIC\tPARTITION\tFROM\tTO")
	if detail != "" {
		fmt.Fprint(t, "\tMEMBER\t"+detail)
	}
	for _, row := range rows {
		phrase.Fprintf(t, "\n%s\t%s\t%d\t%s\t%s",
			phrase.Group(row.Group), row.Topic, row.Partition, offsets.Text(row.From), offsets.Text(row.To))
		if detail != "" {
			phrase.Fprintf(t, "\t%s\t%s", cmp.Or(row.Member, &group.MemberName{Client: "-"}).String(), row.Detail)
		}
	}
	fmt.Fprintln(t)
	_ = t.Flush()
	fmt.Fprintln(w)
}

// memberImpact is what a live seek, a pause, a resume or a throttle means for a group's members.
type memberImpact struct {
	// The group's id.
	Group string `json:"group"`
	// The members that stop reading for the change.
	Affected []group.MemberName `json:"affected_members"`
	// The members that the change removes if they keep it waiting, because they are stalled.
	Stalled []group.MemberName `json:"stalled_members"`
	// The members that have left or fallen silent during the change, and may need a restart.
	Lost []group.MemberName `json:"lost_members"`
	// The offsets that the change first stores where the group has none, so that its rebalance skips no record.
	Starts []offsetRow `json:"stored_offsets"`
	// The partitions that get no such offset, and in which a consumer with `auto.offset.reset=latest` may skip records.
	MaySkip []offsets.NamedPartition `json:"may_skip"`
}

// pauseResult is the JSON output of 'groups pause' and 'groups resume'.
type pauseResult struct {
	subcommand.Outcome
	memberImpact
	// `pause` or `resume`.
	Action group.Action `json:"action"`
	// What is paused or resumed. A resume leaves out what is not paused, so the list is empty if it has nothing to do.
	Targets []offsets.NamedPartition `json:"targets"`
	// The id of the pause, once it is accepted.
	ID string `json:"id,omitempty"`
	// The pauses, or their parts, that a resume ends, each with its user and reason.
	Ended group.PauseEntries `json:"ended"`
	// The other pauses of those targets, which stay in force.
	Others group.PauseEntries `json:"other_pauses"`
	// When the pause ends by itself.
	Until time.Time `json:"until,omitzero"`
	// Whether the sidecars have accepted the command. It then stays in force, even if the members have not followed.
	Accepted bool `json:"accepted"`
	// Whether the members have revoked the partitions, or have got them back.
	Followed bool `json:"followed"`
	// The partitions without an offset. They stay paused after a resume, until one of the commands in `next` sets one.
	Awaiting []offsets.NamedPartition `json:"held"`
}

func (r *pauseResult) addTargets(targets []group.Target) {
	for _, t := range targets {
		r.Targets = append(r.Targets, offsets.NamedPartition{Topic: t.Topic, Partition: t.Partition})
	}
}

func (r *pauseResult) addAwaiting(awaiting []uncommitted) {
	r.Awaiting = append(r.Awaiting, namedPartitions(awaiting)...)
}
