package groups

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Before a command makes a group rebalance, the sidecars find an offset for each partition that has none
// (coordinator/group/starts.go). This file prints those, and names the partitions that get none.

// uncommitted is a partition without an offset.
type uncommitted struct {
	group.Partition
	// end is that of the log before the command, or -1 if it is unknown. since then stands in for it.
	end   int64
	since time.Time
	// why is the reason for which it gets no offset, or "".
	why group.WhyNoStart
	// isReadFromStart is set if its consumer is known to have auto.offset.reset=earliest.
	isReadFromStart bool
}

// missingIn returns the partitions that get no offset by a plan.
func missingIn(plan *group.StartPlan) (missing []uncommitted) {
	for _, m := range plan.Missing {
		missing = append(missing, uncommitted{
			Partition: group.Partition{Topic: m.Topic, Index: m.Partition},
			end:       m.End, since: time.Now(), why: m.Why, isReadFromStart: m.FromStart,
		})
	}
	return missing
}

// skipRisk is the partitions in which a rebalance could make a consumer skip records.
type skipRisk struct {
	partitions []uncommitted
	hidden     int // further ones, whose topics the login may not describe
}

func newSkipRisk(missing []uncommitted, hidden int) skipRisk {
	return skipRisk{slices.DeleteFunc(missing, func(u uncommitted) bool { return u.isReadFromStart }), hidden}
}

func (r skipRisk) exists() bool { return len(r.partitions) > 0 || r.hidden > 0 }

// String returns the start of a sentence, with the partitions and the reasons.
func (r skipRisk) String() string {
	var places, reasons []string
	if len(r.partitions) > 0 {
		places = append(places, listUncommitted(r.partitions))
		reasons = append(reasons, listReasons(r.partitions))
	}
	if r.hidden > 0 {
		places = append(places, phrase.Quantity(r.hidden, "partition")+" of hidden topics")
		reasons = append(reasons, "your login needs an ACL for Read on those topics")
	}
	return fmt.Sprintf("the group has no offset in %s, and gets none, because %s",
		strings.Join(places, ", and in "), strings.Join(reasons, ", or "))
}

// printStarts prints the offsets that a command stores before its rebalance. d is the group before the command.
func (p *progress) printStarts(d *group.Description, cmd *group.Command) {
	if len(cmd.Starts) == 0 {
		return
	}

	var names []string
	for _, t := range cmd.Starts {
		names = append(names, fmt.Sprintf("%s at %d", phrase.Partition(t.Topic, t.Partition), t.Offset))
		p.impact.Starts = append(p.impact.Starts, offsetRow{
			Group: p.group, Topic: t.Topic, Partition: t.Partition, From: offsets.None, To: t.Offset,
			State: stateBefore(p.invocation),
		})
	}
	out := p.invocation.Stdout
	phrase.Fprintf(out, "The group has no offset in %s. So that the rebalance skips no record, the %s first stores "+
		"where the consumers began: %s.\n",
		phrase.Quantity(len(names), "partition"), cmd.Action.Noun(), phrase.ShortList(names, " and "))

	if len(committedIn(d)) == 0 {
		deletion := changingCommand(p.invocation, "delete", p.group)
		phrase.Fprintf(out, "The group has never committed. If its application never does, it will start at those offsets "+
			"after every restart. To prevent that, stop its consumers later, and run:\n  %s\n",
			p.invocation.AddNext("delete_offsets", deletion))
	}
}

// noteStoredStarts updates the result from the group's state after the command. A consumer's commit takes precedence
// over a start.
func (p *progress) noteStoredStarts(d *group.Description) {
	committed := committedIn(d)
	var stored []offsetRow
	for _, row := range p.impact.Starts {
		if offset, exists := committed[group.Partition{Topic: row.Topic, Index: row.Partition}]; exists && offset == row.To {
			row.State = rowChanged
			stored = append(stored, row)
		}
	}
	p.impact.Starts = stored
}

// warnOfSkipRisk names the partitions in which the rebalance of a command could skip records.
func (p *progress) warnOfSkipRisk(risk skipRisk) {
	if !risk.exists() {
		return
	}
	p.risk = risk
	p.impact.MaySkip = namedPartitions(risk.partitions)
	p.announceWarning("no offset", risk.String()+". A consumer with auto.offset.reset=latest skips the records that "+
		"arrive there during the rebalance")
}

// skipRiskError returns the error for a command that has been executed despite warnOfSkipRisk, or nil.
func (p *progress) skipRiskError() error {
	if !p.risk.exists() {
		return nil
	}

	var text strings.Builder
	phrase.Fprintf(&text, "the rebalance of group %s may have skipped records: %s.\n", phrase.Group(p.group), p.risk.String())
	if len(p.risk.partitions) > 0 {
		text.WriteString("With auto.offset.reset=earliest, nothing was skipped. With latest, this reads what has arrived " +
			"since the command began:\n")
		p.printSeeks(&text, "skip_old_records", p.risk.partitions, endPosition, true)
	}
	return errors.New(strings.TrimSpace(text.String()))
}

// printSeeks prints one command for each distinct position.
func (p *progress) printSeeks(
	w io.Writer, purpose string, all []uncommitted, positionOf func(uncommitted) string, isLive bool,
) {
	// A printed command has the --live of this one.
	var flags []string
	if isLive && !p.invocation.Bool("live") {
		flags = []string{"--live"}
	}

	targets := map[string][]group.Target{}
	for _, u := range all {
		position := positionOf(u)
		targets[position] = append(targets[position], group.Target{Topic: u.Topic, Partition: u.Index})
	}

	for _, position := range slices.Sorted(maps.Keys(targets)) {
		args := slices.Concat(topicArgs(targets[position]...), []string{"--to", position}, flags)
		phrase.Fprintf(w, "  %s\n", p.invocation.AddNext(purpose, p.commandLine(group.SeekAction, args)))
	}
}

func endPosition(u uncommitted) string {
	if u.end < 0 {
		return u.since.Truncate(time.Millisecond).Format(time.RFC3339Nano)
	}
	return strconv.FormatInt(u.end, 10)
}

func committedIn(d *group.Description) map[group.Partition]int64 {
	committed := map[group.Partition]int64{}
	for _, o := range d.Offsets {
		if o.Offset >= 0 {
			committed[group.Partition{Topic: o.Topic, Index: o.Partition}] = o.Offset
		}
	}
	return committed
}

func namedPartitions(all []uncommitted) (named []offsets.NamedPartition) {
	for _, u := range all {
		named = append(named, offsets.NamedPartition{Topic: u.Topic, Partition: u.Index})
	}
	return named
}

func listUncommitted(all []uncommitted) string {
	var names []string
	for _, u := range all {
		names = append(names, report.TargetName(u.Topic, u.Index))
	}
	return phrase.ShortList(names, " and ")
}

// listReasons returns why partitions get no offset, or "".
func listReasons(all []uncommitted) string {
	var reasons []string
	for _, u := range all {
		if u.why != "" && !slices.Contains(reasons, string(u.why)) {
			reasons = append(reasons, string(u.why))
		}
	}
	return strings.Join(reasons, ", or ")
}
