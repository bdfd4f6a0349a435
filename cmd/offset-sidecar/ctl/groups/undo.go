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
		} else if len(plan.Commits)+len(plan.Missing) == 0 && q.target.Topic == "" {
			return nil, k.noKafkaHistoryError(ctx, q.group)
		}
		wanted, unknown := plan.positions(q.group, skips)
		if len(wanted) == 0 && len(plan.leftOut) == 0 {
			where := ""
			if q.target.Topic != "" {
				where = " for --topic " + phrase.Escape(c.String("topic"))
			}
			return nil, fmt.Errorf("the history of group %s has no offsets%s as of %s%s. %s",
				phrase.Group(q.group), where, then.Format(time.RFC3339), inPartitions(unknown), plan.whyUnknown(c))
		}
		phrase.Fprintf(c.Stdout, "Offsets of group %s as of %s:\n", phrase.Group(q.group), then.Format(time.RFC3339))
		plan.printSource(c, k.server)
		plan.warnOfRecreatedTopics(c, wanted)
		if len(unknown) > 0 {
			fmt.Fprintf(c.Stderr, "no offset is recorded for that time, leaving unchanged: %s\n%s\n\n",
				strings.Join(unknown, ", "), plan.whyUnknown(c))
		}
		return wanted, nil
	})
}

func inPartitions(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return " in " + phrase.ShortList(names, " and ")
}

// positions returns the offsets to restore, and the names of the partitions without one. It adds to skips the partitions
// that may have had an offset which the plan cannot restore.
func (p *undoPlan) positions(id string, skips *skipped) (wanted []position, unknown []string) {
	all := slices.Concat(slices.Collect(maps.Keys(p.Commits)), slices.Collect(maps.Keys(p.Missing)), p.leftOut)
	slices.SortFunc(all, group.Partition.Compare)
	other := sourceKafka
	if p.local == nil {
		other = sourceSidecars
	}
	for _, at := range slices.Compact(all) {
		o, found := p.Commits[at]
		target := position{
			Group: id, Topic: at.Topic, Partition: at.Index, Offset: o.Offset, Metadata: o.Metadata, topicID: o.TopicID,
		}
		switch {
		case slices.Contains(p.leftOut, at):
			skips.addPartition(target, "the other history has a commit that this one lacks; choose it with --source %s", other)
		case found && o.Offset >= 0:
			wanted = append(wanted, target)
		default:
			unknown = append(unknown, phrase.Partition(at.Topic, at.Index))
			if !found && p.Compacted {
				skips.addPartition(target, "compaction has removed the commit, if there was one")
			}
		}
	}
	return wanted, unknown
}

// printSource prints where the plan comes from, and how exact it is.
func (p *undoPlan) printSource(c *subcommand.Invocation, s *server) {
	const precision = 100 * time.Millisecond
	newest, oldest := p.ages()
	age := fmt.Sprintf("The commits are up to %v older than that time", oldest.Truncate(precision)+precision)
	if oldest-newest > time.Minute { // one idle partition would hide how exact the others are
		age += fmt.Sprintf(" (the newest: %v)", newest.Round(precision))
	}
	switch source := "Source: Kafka's history (" + phrase.Partition(group.OffsetsTopic, p.partition) + ")"; {
	case p.local != nil:
		fmt.Fprintf(c.Stdout, "Source: the sidecars' history. %s.\n"+
			"If it has dropped later ones, their records are repeated too.\n\n", age)
	case s.kind == currentSidecar:
		fmt.Fprintf(c.Stdout, "%s. %s.\nThey are the last that Kafka had received; "+
			"the sidecars normally copy a commit within %s.\n\n", source, age, phrase.Escape(s.MirrorEvery))
	default:
		fmt.Fprintf(c.Stdout, "%s. %s.\nThey are the last that Kafka had received.\n\n", source, age)
	}
	switch {
	case p.kafkaErr == nil || errors.Is(p.kafkaErr, errNotMirrored) || len(p.Missing) > 0:
	case errors.Is(p.kafkaErr, context.DeadlineExceeded):
		fmt.Fprint(c.Stderr, "Kafka may have later commits, but reading them takes longer; add --source kafka.\n\n")
	case p.local.Upstream || oldest > time.Minute:
		fmt.Fprintf(c.Stderr, "warning: Kafka may have later commits: %v\n\n", p.kafkaErr)
	}
}

// warnOfRecreatedTopics names the topics whose commits in Kafka's history have no topic id. dropInvalid checks the rest.
func (p *undoPlan) warnOfRecreatedTopics(c *subcommand.Invocation, wanted []position) {
	var unverified, deleted []string
	for _, w := range wanted {
		switch {
		case p.local != nil || w.topicID != nil:
		case p.Deleted[w.Topic]:
			deleted = append(deleted, w.Topic)
		default:
			unverified = append(unverified, w.Topic)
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
	case p.local == nil && p.Compacted:
		text = "Kafka has compacted " + group.OffsetsTopic + ", which removes older commits"
	case p.local == nil:
		text = "Kafka has no earlier commit of the group there"
	case p.local.More > 0:
		text = "it is too large to read in full"
	case p.local.Now.Sub(p.then) > historyAge:
		text = "commits are kept for 30 days at most"
	}
	switch times := slices.DeleteFunc(slices.Collect(maps.Values(p.Missing)), time.Time.IsZero); {
	case len(times) > 0:
		text = "The history's earliest time is " +
			slices.MinFunc(times, time.Time.Compare).Local().Format(millisecondLayout) + ": " + text + "."
	case len(p.Missing) > 0:
		text += "."
	case len(p.Commits) > 0:
		return "The offsets had been deleted by the time you asked for."
	default:
		text = "It has no commits there."
	}
	flags := remote.RepeatFlags(c, "source")
	if p.kafkaErr != nil {
		text += "\n" + p.kafkaErr.Error()
	} else if flags == "" && p.local != nil {
		text += " Kafka's history is no more complete."
	}
	return text + "\nTo list the commits that are left: offset-sidecar groups history --since " +
		p.then.Format(time.RFC3339) + flags + remote.RepeatAddress(c) + " " + phrase.GroupArgs(c.Args[0])
}
