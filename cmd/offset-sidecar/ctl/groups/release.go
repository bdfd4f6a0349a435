package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// This file has what 'groups range --release' and 'groups undo --release' share.

func releaseFlag(usage string) cli.Flag {
	return &cli.GenericFlag{
		Name: "release", Value: &subcommand.Values{},
		Usage: usage + " the release `NAME` from 'groups history --events' has processed; may be repeated. " +
			"If it still runs, first wait 2m, or the time in --wait, for it to leave the group",
	}
}

// rejectBesideRelease returns a usage error if one of the flags is given.
func rejectBesideRelease(c *subcommand.Invocation, flags ...string) error {
	for _, name := range flags {
		if c.IsSet(name) {
			return c.UsageError("--release contradicts --" + name + "; remove one of them")
		}
	}
	return nil
}

// foundRelease is the release that --release names, and the history that has it.
type foundRelease struct {
	lag.Release
	history *lag.CommitHistory
}

func (r *foundRelease) String() string { return admin.DescribeRelease(&r.Release) }

// findRelease returns the release that one value of --release names.
func (q *rangeQuery) findRelease(history *lag.CommitHistory, name string) (*foundRelease, error) {
	var matches []lag.Release
	var names []string
	for _, r := range history.Releases {
		if r.Name == name || admin.DescribeRelease(&r) == name {
			matches = append(matches, r)
		}
		names = append(names, phrase.ShellQuote(r.Name))
	}

	switch {
	case len(matches) == 0:
		return nil, q.unknownReleaseError(history, name, names)
	case len(matches) > 1:
		return nil, fmt.Errorf("both a revision and a client id are named %q; give --release %s or --release %s", name,
			phrase.ShellQuote(admin.DescribeRelease(&matches[0])), phrase.ShellQuote(admin.DescribeRelease(&matches[1])))
	}

	// A --topic that the login may not describe is an error, so the hidden topics are not selected.
	found := &foundRelease{matches[0], history}
	if found.CompleteWhereVisible && len(q.topics) > 0 {
		found.Complete = true
	}
	return found, nil
}

func (q *rangeQuery) unknownReleaseError(history *lag.CommitHistory, name string, names []string) error {
	text := fmt.Sprintf("the sidecars know no release %q of group %s", name, phrase.Group(q.group))
	if len(names) > 0 {
		text += "; they know " + phrase.ShortList(names, " and ")
	}
	text += "; " + seeCommand(q.invocation, "history", q.group, "--events")

	if last := history.LastOwnCommit(history.Now); history.Upstream && !history.Transactional && !last.IsZero() {
		return fmt.Errorf("%s\nThey see no new release while Kafka coordinates the group. %s", text, q.undoByTimeHint(history, last))
	}
	return errors.New(text + "\n" + unseenReleaseHint)
}

const unseenReleaseHint = "To replay a release that the sidecars have not seen from its start, " +
	"give a time before its deploy to 'offset-sidecar groups undo --to'."

// incompleteError says why the release's records are not known, and how to replay them anyway.
func (q *rangeQuery) incompleteError(r *foundRelease) error {
	c := q.invocation
	text := fmt.Sprintf("the sidecars cannot know all that %s has processed: %s.\n", r, r.Incomplete)
	switch {
	case r.CompleteWhereVisible:
		text += "Use a login that may describe all of the group's topics, or name the others with --topic."
	case !r.UndoTo.IsZero():
		text += q.undoByTimeHint(r.history, r.UndoTo)
	case !r.JoinedEarlier:
		everything := q.previewCommand(r.history, "seek", "--all-topics", "--to", "earliest")
		text += fmt.Sprintf("No time is safe for 'undo --to', because %s. To replay the whole log, run:\n%s",
			r.NoUndo, c.AddNext("read_whole_log", everything))
	case len(r.history.AsOf(r.Joined)) > 0:
		undo := q.previewCommand(r.history, "undo", "--to", phrase.TimeArg(r.Joined.Local()))
		text += unseenReleaseHint + " If you know that it has not run before, this is enough:\n" + c.AddNext("undo_since_first_seen", undo)
	default:
		text += unseenReleaseHint
	}
	return errors.New(text)
}

func (q *rangeQuery) undoByTimeHint(history *lag.CommitHistory, before time.Time) string {
	undo := q.previewCommand(history, "undo", "--to", phrase.TimeArg(before.Local()))
	return "To replay all that it may have processed, run:\n" + q.invocation.AddNext("undo_by_time", undo)
}

// previewCommand returns a dry run, because it changes more than the user has asked for.
func (q *rangeQuery) previewCommand(history *lag.CommitHistory, name string, flags ...string) phrase.Command {
	return readingCommand(q.invocation, name, q.group, append(flags, history.LiveFlag()...)...)
}

// rangesOf returns the records of a release in the selected partitions. The query's window must be the release's time.
func (q *rangeQuery) rangesOf(ctx context.Context, r *foundRelease) (*rangeResult, error) {
	if len(q.topics) > 0 {
		if _, err := describeSelected(ctx, q.client.Kafka, q.topics); err != nil {
			return nil, err
		}
	}
	isSelected := q.topics.matcher()
	work := slices.DeleteFunc(slices.Clone(r.Work), func(w group.Work) bool { return !isSelected(w.TopicPartition()) })
	var used selection
	for _, w := range work {
		used.add(w.Topic, w.Partition)
	}

	result := &rangeResult{}
	if len(work) == 0 {
		return result, nil
	}

	topics, err := q.client.Kafka.DescribeTopics(ctx, used.topics())
	if err != nil {
		return nil, err
	}
	existing, err := q.existingTopics(topics)
	if err != nil {
		return nil, err
	}
	logOf, err := q.listWindowLogs(ctx, existing)
	if err != nil {
		return nil, err
	}

	for _, w := range work {
		p, topic := w.TopicPartition(), topics[w.Topic]
		if _, exists := topic.Partitions[w.Partition]; !exists {
			result.lost.AddPartition(q.positionOf(p), "the partition has been deleted")
			continue
		}
		log, err := logOf(p)
		if err != nil {
			result.unknown.AddPartition(q.positionOf(p), "%v", err)
			continue
		}

		q.addWork(result, log, rangefile.TopicID(topic.ID), &w)
	}
	result.ranges = result.ranges.Union(nil)
	return result, nil
}

// addWork adds the ranges of one partition to result.
func (q *rangeQuery) addWork(result *rangeResult, log *timeline.Log, id rangefile.TopicID, work *group.Work) {
	if !id.IsZero() {
		log.TopicID = id[:]
	}
	found, err := timeline.OfRelease(log, work)
	if err != nil {
		result.lost.AddPartition(q.positionOf(log.Partition), "%v", err)
		return
	}

	result.unknownParts.add(log.Partition, found.Unknown, q.To)
	q.addRemarks(result, log.Partition, &timeline.Range{Deleted: found.Deleted})
	for _, s := range found.Spans {
		result.ranges = append(result.ranges,
			rangefile.Range{Topic: log.Topic, TopicID: id, Partition: log.Index, Start: s.Start, Stop: s.Stop})
	}
}

// skipsIn returns the records in the ranges that an operator has skipped since the release joined.
func (r *foundRelease) skipsIn(ranges rangefile.Ranges) []timeline.Skip {
	spans := map[group.Partition]timeline.Span{}
	for _, s := range ranges.Spans() {
		spans[group.Partition{Topic: s.Topic, Index: s.Partition}] = timeline.Span{Start: s.Start, Stop: s.Stop}
	}
	return timeline.PlanUndo(timeline.Histories{Sidecars: r.history}, timeline.UndoOptions{Time: r.Joined}).SkipsIn(spans)
}

// printRelease implements 'groups range --release'.
func (q *rangeQuery) printRelease(ctx context.Context) error {
	found, err := q.findReleases(ctx)
	if err == nil && found.firstIncomplete() == nil {
		found, err = q.awaitDeparture(ctx, found, time.Now().Add(controlWait(q.invocation)))
	}
	if err != nil {
		return err
	}
	result, err := q.rangesOfAll(ctx, found)
	if err != nil {
		return err
	}

	for _, r := range found {
		if r.Complete {
			continue
		}
		if len(result.ranges) == 0 {
			return q.incompleteError(r)
		}
		result.lost.Add("the file", q.incompleteError(r))
	}
	q.reportUnknownInRange(result)
	result.lost = append(result.lost, found.unrecorded()...)
	for _, r := range found.running() {
		result.lost.Add(r.String(), errors.New("it is still running, and continues to process records; "+
			"roll it back, and then repeat this command"))
	}

	q.printConcurrent(found)
	result.skips = found.skipsIn(result.ranges)
	return q.print(ctx, result, "processed by "+found.String())
}
