package groups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// groupsUndo implements 'groups undo'.
func groupsUndo(c *subcommand.Invocation) error {
	if len(c.Args) != 1 || c.String("to") == "" {
		return c.UsageError("expected one GROUP argument and --to TIME")
	}
	then, err := phrase.ParseTime(c.String("to"), time.Now())
	if err != nil {
		if _, invalid := parseTarget(c.String("to"), time.Now()); invalid == nil {
			err = fmt.Errorf("%w; for an offset or an end of the log, use 'offset-sidecar groups seek'", err)
		}
		return exit.UsageError(fmt.Errorf("--to: %w", err))
	}
	q, err := parseHistoryQuery(c)
	if err = cmp.Or(err, checkLiveFlags(c)); err != nil {
		return err
	}
	return resetGroup(c, q.group, fromTarget, func(ctx context.Context, k *kafkaClient, skips *skipped) ([]position, error) {
		plan, err := k.planUndo(ctx, c, &q, then)
		if err != nil {
			return nil, err
		}
		if plan.local != nil {
			warnIfTruncated(c, plan.local)
		} else if len(plan.offsets) == 0 && len(q.topics) == 0 {
			return nil, k.noKafkaHistoryError(ctx, q.group)
		}
		if q.source == sourceSidecars {
			plan.ignoreGaps(c)
		}

		wanted, unknown := plan.positions(&q, skips)
		if len(plan.partitionsIn(inGap)) > 0 {
			plan.explainGaps(c)
		} else if len(wanted) == 0 {
			return nil, plan.noOffsetsError(c, &q, unknown)
		}
		if len(wanted) == 0 {
			return nil, skips.totalFailure()
		}

		if len(plan.current) == 0 && plan.lastDeletion.After(then) {
			phrase.Fprintf(c.Stdout, "The group's offsets were deleted at %s.\n",
				phrase.TimeArg(plan.lastDeletion.Local()))
		}
		phrase.Fprintf(c.Stdout, "Offsets of group %s as of %s:\n", phrase.Group(q.group), phrase.TimeArg(then))
		plan.printSource(c, k.server)
		plan.warnOfUnreadHistory(c)
		plan.warnOfRecreatedTopics(c)
		if len(unknown) > 0 {
			fmt.Fprintf(c.Stderr, "no offset is recorded for that time, leaving unchanged: %s\n%s\n\n",
				strings.Join(unknown, ", "), plan.whyUnknown(c))
		}
		return wanted, nil
	})
}

func (p *undoPlan) noOffsetsError(c *subcommand.Invocation, q *historyQuery, unknown []string) error {
	var selected, where string
	if len(q.topics) > 0 {
		selected = " for" + phrase.Escape(topicArgs(q.topics...))
	}
	if len(unknown) > 0 {
		where = " in " + phrase.ShortList(unknown, " and ")
	}
	return fmt.Errorf("the history of group %s has no offsets%s as of %s%s. %s",
		phrase.Group(q.group), selected, phrase.TimeArg(p.then), where, p.whyUnknown(c))
}

// positions returns the offsets to restore, and the names of the partitions without one. It adds to skips the partitions
// that may have had an offset which the plan cannot restore, and each --topic that matches nothing.
func (p *undoPlan) positions(q *historyQuery, skips *skipped) (wanted []position, unknown []string) {
	partitions := slices.SortedFunc(maps.Keys(p.offsets), group.Partition.Compare)
	for _, at := range partitions {
		past := p.offsets[at]
		target := position{
			Group: q.group, Topic: at.Topic, Partition: at.Index,
			Offset: past.Offset, Metadata: past.Metadata, topicID: past.TopicID,
		}
		switch {
		case past.isRestorable():
			wanted = append(wanted, target)
		case past.state == inGap:
			skips.addPartition(target, "no history covers that time")
		default:
			unknown = append(unknown, phrase.Partition(at.Topic, at.Index))
			if past.state == compacted {
				skips.addPartition(target, "compaction has removed the commit, if there was one")
			}
		}
	}

	for _, t := range q.topics.unmatched(partitions) {
		skips.add(strings.TrimSpace(topicArgs(t)), errors.New("the group's history has no commits there"))
	}
	return wanted, unknown
}

// ignoreGaps makes the plan use the sidecars' last entry before each gap, with a warning.
func (p *undoPlan) ignoreGaps(c *subcommand.Invocation) {
	gaps := p.partitionsIn(inGap)
	for _, partition := range gaps {
		p.offsets[partition] = pastOffset{p.offsets[partition].Commit, inSidecars}
	}
	if len(gaps) > 0 {
		phrase.Fprintf(c.Stderr, "warning: the sidecars' history does not cover that time in %s. "+
			"If the group had been rewound in Kafka, this plan can skip records.\n\n", listPartitions(gaps))
	}
}

func (p *undoPlan) explainGaps(c *subcommand.Invocation) {
	cause := "Kafka's history does not reach back that far; compaction removes older commits."
	if p.kafkaErr != nil {
		cause = p.kafkaErr.Error()
	}
	phrase.Fprintf(c.Stderr, "The sidecars' history does not cover that time in %s: "+
		"the group may have been rewound directly in Kafka.\n%s\n"+
		"Choose the time of a row in 'offset-sidecar groups history'. "+
		"To restore the last offsets that the sidecars saw, which can skip records, add --source sidecars.\n\n",
		listPartitions(p.partitionsIn(inGap)), cause)
}

func listPartitions(partitions []group.Partition) string {
	var names []string
	for _, p := range partitions {
		names = append(names, phrase.Partition(p.Topic, p.Index))
	}
	return phrase.ShortList(names, " and ")
}

// printSource prints where the plan comes from, and how exact it is.
func (p *undoPlan) printSource(c *subcommand.Invocation, s *server) {
	const precision = 100 * time.Millisecond
	newest, oldest := p.ages()
	age := fmt.Sprintf("The commits are up to %v older than that time", oldest.Truncate(precision)+precision)
	if oldest-newest > time.Minute { // one idle partition would hide how exact the others are
		age += fmt.Sprintf(" (the newest: %v)", newest.Round(precision))
	}

	fromSidecars := p.partitionsIn(inSidecars)
	source := "Source: Kafka's history (" + phrase.Partition(group.OffsetsTopic, p.partition) + ")"
	switch {
	case len(p.partitionsIn(inKafka)) == 0:
		fmt.Fprintf(c.Stdout, "Source: the sidecars' history. %s.\n"+
			"If it has dropped later ones, their records are repeated too.\n\n", age)
	case len(fromSidecars) > 0:
		phrase.Fprintf(c.Stdout, "%s, and the sidecars' for %s. %s.\n\n", source, listPartitions(fromSidecars), age)
	case s.kind == currentSidecar:
		fmt.Fprintf(c.Stdout, "%s. %s.\nThey are the last that Kafka had received; "+
			"the sidecars normally copy a commit within %s.\n\n", source, age, phrase.Escape(s.MirrorEvery))
	default:
		fmt.Fprintf(c.Stdout, "%s. %s.\nThey are the last that Kafka had received.\n\n", source, age)
	}
}

// warnOfUnreadHistory warns if Kafka's history could have changed the plan, unless another message has the cause.
func (p *undoPlan) warnOfUnreadHistory(c *subcommand.Invocation) {
	_, oldest := p.ages()
	switch {
	case p.kafkaErr == nil || errors.Is(p.kafkaErr, errNotMirrored) || len(p.partitionsIn(unrecorded, inGap)) > 0:
	case errors.Is(p.kafkaErr, context.DeadlineExceeded):
		fmt.Fprint(c.Stderr, "Kafka may have later commits, but reading them takes longer; add --source kafka.\n\n")
	case p.local.Upstream || p.hasUnmarkedImports() || oldest > time.Minute:
		fmt.Fprintf(c.Stderr, "warning: Kafka may have later commits: %v\n\n", p.kafkaErr)
	}
}

// warnOfRecreatedTopics names the topics whose commits in Kafka's history have no topic id. dropInvalid checks the rest.
func (p *undoPlan) warnOfRecreatedTopics(c *subcommand.Invocation) {
	var unverified, deleted []string
	for _, partition := range p.partitionsIn(inKafka) {
		switch past := p.offsets[partition]; {
		case past.Offset < 0 || past.TopicID != nil:
		case p.kafka.Deleted[past.Topic]:
			deleted = append(deleted, past.Topic)
		default:
			unverified = append(unverified, past.Topic)
		}
	}
	if len(deleted) > 0 {
		phrase.Fprintf(c.Stderr, "warning: %s may have been recreated: the group's offsets there were deleted after that "+
			"time. In a recreated topic, this plan can skip records.\n\n", strings.Join(slices.Compact(deleted), ", "))
	}
	if len(unverified) > 0 {
		phrase.Fprintf(c.Stderr, "warning: these commits have no topic id; check that %s has not been recreated since.\n\n",
			strings.Join(slices.Compact(unverified), ", "))
	}
}

// historyAge is how long the sidecars keep old commits, at most.
const historyAge = 30 * 24 * time.Hour

// whyUnknown explains why the plan has no offset in some partitions.
func (p *undoPlan) whyUnknown(c *subcommand.Invocation) string {
	text := "it begins with the first commit through the sidecars, begins again if they all lose their disks, " +
		"and is thinned out when it is full"
	switch {
	case len(p.partitionsIn(compacted)) > 0 && p.kafka.IsRedpanda:
		text = "if there were earlier commits, Redpanda may have compacted " + group.OffsetsTopic +
			" (see its cluster property min_compaction_lag_ms)"
	case len(p.partitionsIn(compacted)) > 0:
		text = "Kafka has compacted " + group.OffsetsTopic + ", which removes older commits"
	case p.local == nil:
		text = "Kafka has no earlier commit of the group there"
	case p.local.More > 0:
		text = "it is too large to read in full"
	case p.local.Now.Sub(p.then) > historyAge:
		text = "commits are kept for 30 days at most"
	}

	var starts, deletions []time.Time
	for _, past := range p.offsets {
		if past.isMissing() && !past.At.IsZero() {
			starts = append(starts, past.At.Local())
		} else if past.isKnown() && past.Offset < 0 {
			deletions = append(deletions, past.At.Local())
		}
	}
	switch {
	case len(starts) > 0:
		earliest := slices.MinFunc(starts, time.Time.Compare)
		text = "The history's earliest time is " + phrase.TimeArg(earliest) + ": " + text + "."
	case len(p.partitionsIn(unrecorded, compacted)) > 0:
		text += "."
	case len(deletions) > 0:
		return "The offsets had been deleted at " + phrase.TimeArg(slices.MaxFunc(deletions, time.Time.Compare)) +
			"; to restore them, choose a time before that."
	default:
		text = "It has no commits there."
	}
	flags := remote.RepeatFlags(c, "source")
	if p.kafkaErr != nil {
		text += "\n" + p.kafkaErr.Error()
	} else if flags == "" && p.local != nil && len(p.partitionsIn(compacted)) == 0 {
		text += " Kafka's history is no more complete."
	}
	return text + "\nTo list the commits that are left: offset-sidecar groups history --since " +
		phrase.TimeArg(p.then) + flags + remote.RepeatAddress(c) + " " + phrase.GroupArgs(c.Args[0])
}
