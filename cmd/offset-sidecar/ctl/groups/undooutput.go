package groups

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// print introduces the table of an undo. unknown names the partitions that it leaves unchanged.
func (p *undoPlan) print(c *subcommand.Invocation, id string, unknown []string) {
	if !p.hasOffsets && p.LastDeletion.After(p.Time) {
		phrase.Fprintf(c.Stdout, "The group's offsets were deleted at %s.\n", phrase.TimeArg(p.LastDeletion.Local()))
	}
	phrase.Fprintf(c.Stdout, "Offsets of group %s as of %s:\n", phrase.Group(id), phrase.TimeArg(p.Time))
	p.printSource(c)

	p.warnOfUnverifiedTopics(c)
	if len(unknown) > 0 {
		fmt.Fprintf(c.Stderr, "no offset is recorded for that time, leaving unchanged: %s\n%s\n\n",
			strings.Join(unknown, ", "), p.whyUnknown(c))
	}
}

// printSource prints where the plan comes from, and how exact it is.
func (p *undoPlan) printSource(c *subcommand.Invocation) {
	const precision = 100 * time.Millisecond
	const usualAge = 10 * time.Second // twice the clients' default commit interval
	newest, oldest := p.Ages()
	age := fmt.Sprintf("The commits are up to %v older than that time", oldest.Truncate(precision)+precision)

	// One idle partition would hide how exact the others are.
	if oldest-newest > time.Minute {
		age += fmt.Sprintf(" (the newest: %v)", newest.Round(precision))
	}

	fromSidecars := p.Partitions(timeline.InSidecars)
	source := "Source: Kafka's history (" + phrase.Partition(group.OffsetsTopic, p.offsetsPartition) + ")"
	switch {
	case len(p.Partitions(timeline.InKafka)) == 0:
		fmt.Fprintf(c.Stdout, "Source: the sidecars' history. %s.\n", age)
		if oldest > usualAge {
			fmt.Fprintln(c.Stdout, "If it has dropped later ones, their records are repeated too.")
		}
		fmt.Fprintln(c.Stdout)
	case len(fromSidecars) > 0:
		phrase.Fprintf(c.Stdout, "%s, and the sidecars' for %s. %s.\n\n", source, listPartitions(fromSidecars), age)
	case p.server.Kind == sidecars.Sidecar:
		fmt.Fprintf(c.Stdout, "%s. %s.\nThey are the last that Kafka had received; "+
			"the sidecars normally copy a commit within %s.\n\n", source, age, phrase.Escape(p.server.MirrorEvery))
	default:
		fmt.Fprintf(c.Stdout, "%s. %s.\nThey are the last that Kafka had received.\n\n", source, age)
	}
}

// warnOfUnverifiedTopics names the topics whose commits in Kafka's history have no topic id, as on Kafka before 4.1.
func (p *undoPlan) warnOfUnverifiedTopics(c *subcommand.Invocation) {
	var unverified []string
	for _, partition := range p.Partitions(timeline.InKafka) {
		if past := p.Offsets[partition]; past.IsRestorable() && past.TopicID == nil {
			unverified = append(unverified, past.Topic)
		}
	}

	if len(unverified) > 0 {
		c.Warnf("these commits have no topic id; "+
			"check that %s has not been recreated since.\n\n", strings.Join(slices.Compact(unverified), ", "))
	}
}

// explainGaps prints why the partitions in a gap are not restored, and what the user can do.
func (p *undoPlan) explainGaps(c *subcommand.Invocation) {
	cause := "Kafka's history does not reach back that far; compaction removes older commits."
	if p.kafkaErr != nil {
		cause = p.kafkaErr.Error()
	}
	phrase.Fprintf(c.Stderr, "The sidecars' history does not cover that time in %s: "+
		"the group may have been rewound directly in Kafka.\n%s\n"+
		"Choose the time of a row in 'offset-sidecar groups history'. "+
		"To restore the last offsets that the sidecars saw, which can skip records, add --source sidecars.\n\n",
		listPartitions(p.Partitions(timeline.InGap)), cause)
}

func listPartitions(partitions []group.Partition) string {
	var names []string
	for _, p := range partitions {
		names = append(names, phrase.Partition(p.Topic, p.Index))
	}
	return phrase.ShortList(names, " and ")
}

// noOffsetsError returns the error for a plan that has nothing to restore.
func (p *undoPlan) noOffsetsError(c *subcommand.Invocation, q *historyQuery, unknown []string) error {
	var selected, where string
	if len(q.topics) > 0 {
		selected = " for " + topicText(q.topics...)
	}
	if len(unknown) > 0 {
		where = " in " + phrase.ShortList(unknown, " and ")
	}
	return fmt.Errorf("the history of group %s has no offsets%s as of %s%s. %s",
		phrase.Group(q.group), selected, phrase.TimeArg(p.Time), where, p.whyUnknown(c))
}

// historyAge is how long the sidecars keep old commits, at most.
const historyAge = 30 * 24 * time.Hour

// whyUnknown explains why the plan has no offset in some partitions.
func (p *undoPlan) whyUnknown(c *subcommand.Invocation) string {
	var firstCommits, deletions []time.Time
	for _, past := range p.Offsets {
		if past.IsMissing() && !past.At.IsZero() {
			firstCommits = append(firstCommits, past.At.Local())
		} else if past.IsKnown() && past.Offset < 0 {
			deletions = append(deletions, past.At.Local())
		}
	}

	var text string
	switch {
	case len(firstCommits) > 0:
		earliest := slices.MinFunc(firstCommits, time.Time.Compare)
		text = "The history's earliest time is " + phrase.TimeArg(earliest) + ": " + p.whyHistoryIsShort() + "."
	case len(p.Partitions(timeline.Unrecorded, timeline.Compacted)) > 0:
		text = p.whyHistoryIsShort() + "."
	case len(deletions) > 0:
		latest := slices.MaxFunc(deletions, time.Time.Compare)
		return "The offsets had been deleted at " + phrase.TimeArg(latest) +
			"; to restore them, choose a time before that."
	default:
		text = "It has no commits there."
	}

	sourceArgs := remote.SetFlags(c, "source")
	usesBothHistories := len(sourceArgs) == 0 && p.Sidecars != nil
	mentionsKafka := len(p.Partitions(timeline.Compacted)) > 0
	if p.kafkaErr != nil {
		text += "\n" + p.kafkaErr.Error()
	} else if usesBothHistories && !mentionsKafka {
		text += " Kafka's history is no more complete."
	}

	flags := append([]string{"--since", phrase.TimeArg(p.Time)}, sourceArgs...)
	return text + "\nTo list the commits that are left: " + readingCommand(c, "history", c.Args[0], flags...).String()
}

// whyHistoryIsShort returns the likeliest reason why the history does not reach back to the plan's time.
func (p *undoPlan) whyHistoryIsShort() string {
	isCompacted := len(p.Partitions(timeline.Compacted)) > 0
	switch {
	case isCompacted && p.Kafka.IsRedpanda:
		return "if there were earlier commits, Redpanda may have compacted " + group.OffsetsTopic +
			" (see its cluster property min_compaction_lag_ms)"
	case isCompacted:
		return "Kafka has compacted " + group.OffsetsTopic + ", which removes older commits"
	case p.Sidecars == nil:
		return "Kafka has no earlier commit of the group there"
	case p.Sidecars.More > 0:
		return "it is too large to read in full"
	case p.Sidecars.Now.Sub(p.Time) > historyAge:
		return "commits are kept for 30 days at most"
	}
	return "it begins with the first commit through the sidecars, begins again if they all lose their disks, " +
		"and is thinned out when it is full"
}
