package groups

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/urfave/cli/v2"
)

func rangeCommand(p *subcommand.Program) *cli.Command {
	flags := []cli.Flag{
		&cli.BoolFlag{Name: "processed", Usage: "select what the group may have consumed between the times, " +
			"and has committed since"},
		&cli.BoolFlag{Name: "written", Usage: "select the records with a timestamp between the times"},
		&cli.BoolFlag{Name: "backlog", Usage: "select what the group has not committed yet, for a Job by key; needs no times"},
		releaseFlag("select the records that"),
		&cli.DurationFlag{
			Name: "wait", DefaultText: "2m with --release, otherwise 0s",
			Usage: "first wait up to `TIME` for the --release to leave the group or, with --backlog, for its consumers to stop",
		},
		&cli.StringFlag{Name: "from", Usage: "`TIME` at which the window starts: " + phrase.TimeHelp},
		&cli.StringFlag{Name: "to", Usage: "`TIME` at which the window ends", DefaultText: "now"},
	}
	cmd := p.NewCommand("range GROUP",
		"print a range file for 'backfill', with a release's records, a group's backlog, "+
			"or the records that were processed or written between two times",
		groupsRange, flags, limitFlags(), sourceFlag, addressFlags())
	cmd.Description = "If the range of any partition cannot be found, no file is printed.\n" +
		"Exit codes: 0 success, 1 failure, 2 invalid usage, " +
		"3 the file may lack records that Kafka has deleted, that the running group has not committed yet, " +
		"or that a release has processed unseen or is still processing."
	return cmd
}

// parseRangeFlags checks the flags of a range other than a backlog, and returns its window. A release has its own.
func parseRangeFlags(c *subcommand.Invocation) (w timeline.Window, err error) {
	switch {
	case c.IsSet("release"):
		return w, rejectBesideRelease(c, "processed", "written", "from", "to", "source")
	case c.IsSet("wait"):
		return w, c.UsageError("--wait requires --backlog or --release")
	case c.Bool("processed") == c.Bool("written"):
		return w, c.UsageError("expected either --processed, for what the group consumed between the times, " +
			"or --written, for what was produced then; they differ if the group was behind. " +
			"--release selects what a release has processed, and --backlog what the group has not committed yet")
	case c.Bool("written") && c.IsSet("source"):
		return w, c.UsageError("--source requires --processed")
	}
	return parseWindow(c, time.Now())
}

func parseWindow(c *subcommand.Invocation, now time.Time) (w timeline.Window, err error) {
	if c.String("from") == "" {
		return w, c.UsageError("--from TIME is missing")
	}
	if err := checkClockTimes(c, "from", "to"); err != nil {
		return w, err
	}
	w.From, err = phrase.ParseTime(c.String("from"), now)
	if err != nil {
		return w, exit.UsageError(fmt.Errorf("--from: %w", err))
	}

	w.To = now
	if c.IsSet("to") && c.String("to") != "now" {
		w.To, err = phrase.ParseTime(c.String("to"), now)
		if err != nil {
			return w, exit.UsageError(fmt.Errorf("--to: %w", err))
		}
	}
	if !w.From.Before(w.To) {
		return w, exit.UsageError(fmt.Errorf("--from (%s) must be before --to (%s); without --to, the window ends now",
			phrase.TimeArg(w.From), phrase.TimeArg(w.To)))
	}
	return w, nil
}

// rangeQuery is one run of 'groups range'.
type rangeQuery struct {
	historyQuery
	timeline.Window
	invocation *subcommand.Invocation
	client     *sidecars.Client
}

// rangeResult is what a rangeQuery has found.
type rangeResult struct {
	ranges rangefile.Ranges
	// unknown has the partitions whose range was not found, and lost those in which some of it has been deleted.
	unknown, lost offsets.Skipped
	warnings      offsets.Skipped
	// uncommitted has the offsets that were written by the window's end, but are after the processed ranges.
	uncommitted rangefile.Ranges
	// hasMembers is set if the group's consumers may still commit those.
	hasMembers bool
	// skips has the records in the ranges that an operator has skipped.
	skips []timeline.Skip
	// unknownParts has what the ranges of a release leave out.
	unknownParts unknownParts
}

// groupsRange implements 'groups range'.
func groupsRange(c *subcommand.Invocation) error {
	selected, err := parseHistoryQuery(c)
	if err != nil {
		return err
	}
	if selected.group == "" {
		return c.UsageError("GROUP is empty")
	}
	if c.Bool("backlog") {
		return groupsBacklog(c, selected.topics)
	}
	period, err := parseRangeFlags(c)
	if err != nil {
		return err
	}

	ctx, client, done, err := connect(c, sidecars.AdminIfConfigured)
	if err != nil {
		return err
	}
	defer done()

	q := &rangeQuery{historyQuery: selected, Window: period, invocation: c, client: client}
	if c.IsSet("release") {
		return q.printRelease(ctx)
	}

	find, verb := q.findWritten, "written"
	if c.Bool("processed") {
		find, verb = q.findProcessed, "processed"
	}
	result, err := find(ctx)
	if err != nil {
		return err
	}
	return q.print(ctx, result, verb+" between "+phrase.TimeArg(period.From)+" and "+phrase.TimeArg(period.To))
}

// print writes the file to stdout, and everything else to stderr.
func (q *rangeQuery) print(ctx context.Context, result *rangeResult, note string) error {
	c := q.invocation
	if err := ctx.Err(); err != nil {
		return err
	}
	// A backfill of a file that lacks a partition would succeed, and hide the omission.
	if len(result.unknown) > 0 {
		return fmt.Errorf("%w\nTo leave those partitions out, name the others with --topic TOPIC:PARTITION,…",
			result.unknown.List("cannot find the records that were "+note+":"))
	}

	file := rangefile.File{Group: q.group, Note: datedNote(note), Ranges: result.ranges}
	skips := describeSkips(result.skips)
	if len(skips) > 0 {
		file.Note += "; includes " + strings.Join(skips, "; ") + "; to leave those out: " + leaveOutArgs(result.skips)
	}
	if _, err := c.Stdout.Write(file.Encode()); err != nil {
		return err
	}

	q.addUncommitted(result)
	if len(result.warnings) > 0 {
		fmt.Fprintln(c.Stderr, result.warnings.List("warning:"))
	}
	if len(skips) > 0 {
		fmt.Fprintf(c.Stderr, "warning: the file has records that were skipped on purpose:\n  %s\n"+
			"To leave them out, add to the backfill: %s\n", strings.Join(skips, "\n  "), leaveOutArgs(result.skips))
	}
	if file.Ranges.Count() == 0 {
		phrase.Fprintf(c.Stderr, "The file has no ranges: Kafka has no records that were %s.\n", note)
	} else {
		phrase.Fprintf(c.Stderr, "The file has %s, %s.\n", describeRanges(file.Ranges), note)
		printBackfillCommand(ctx, c, q.client, c.Stderr, "FILE", suggestedWorkers...)
	}

	if len(result.lost) > 0 {
		return exit.PartialError(result.lost.List("the file may be incomplete:"))
	}
	return nil
}

// addUncommitted reports the records that were written by the window's end, and that the group has not committed.
func (q *rangeQuery) addUncommitted(result *rangeResult) {
	if len(result.uncommitted) == 0 {
		return
	}

	what := "it lacks " + describeRanges(result.uncommitted) + " that the group has not committed"
	if !result.hasMembers {
		result.warnings.Add("the file", errors.New(what+"; the group reads them when its consumers start"))
		return
	}
	result.lost.Add("the file", fmt.Errorf("%s, although they were written by %s. That is right for a consumer that is "+
		"behind. One that works in parallel, as a worker pool does, may have processed them: "+
		"run this command again after it has committed them", what, phrase.TimeArg(q.To)))
}

// positionOf returns a partition of the group in the form that [skipped] takes.
func (q *rangeQuery) positionOf(p group.Partition) offsets.Position {
	return offsets.Position{Group: q.group, Topic: p.Topic, Partition: p.Index}
}

// existingTopics returns the names of the topics that a backfill can read, in order.
func (q *rangeQuery) existingTopics(topics kadm.TopicDetails) (names []string, err error) {
	for _, topic := range topics.Sorted() {
		if remote.DescribeFailed(topic) {
			return nil, q.client.Kafka.WrapErr("describing topic "+topic.Topic, topic.Err)
		}
		if !remote.IsMissingTopic(topic) && topic.Topic != group.OffsetsTopic {
			names = append(names, topic.Topic)
		}
	}
	return names, nil
}

// eachLog calls find with each selected partition of the topics, and adds its range or its error to result.
func (q *rangeQuery) eachLog(
	ctx context.Context, topics kadm.TopicDetails, result *rangeResult,
	find func(*timeline.Log) (timeline.Range, error),
) error {
	names, err := q.existingTopics(topics)
	if err != nil {
		return err
	}
	var partitions []group.Partition
	for _, name := range names {
		for _, p := range topics[name].Partitions.Sorted() {
			if q.topics.covers(p.Topic, p.Partition) {
				partitions = append(partitions, group.Partition{Topic: p.Topic, Index: p.Partition})
			}
		}
	}
	if len(partitions) == 0 {
		return fmt.Errorf("group %s has no offsets in an existing topic; with --written, name its topics with --topic",
			phrase.Group(q.group))
	}

	logOf, err := q.listWindowLogs(ctx, names)
	if err != nil {
		return err
	}
	progress := q.invocation.Progress("partitions searched")
	for i, p := range partitions {
		progress(i, len(partitions))
		id := rangefile.TopicID(topics[p.Topic].ID)
		var found timeline.Range
		log, err := logOf(p)
		if err == nil {
			if !id.IsZero() {
				log.TopicID = id[:]
			}
			found, err = find(log)
		}
		if err != nil {
			result.unknown.AddPartition(q.positionOf(p), "%v", err)
			continue
		}
		result.ranges = append(result.ranges,
			rangefile.Range{Topic: p.Topic, TopicID: id, Partition: p.Index, Start: found.Start, Stop: found.Stop})
		q.addRemarks(result, p, &found)
	}
	return nil
}

// addRemarks puts into words what limits the accuracy of a partition's range.
func (q *rangeQuery) addRemarks(result *rangeResult, p group.Partition, r *timeline.Range) {
	at := q.positionOf(p)
	if r.LackedOffset {
		result.warnings.AddPartition(at, "the group had no offset during some of the window, "+
			"so the range starts with the oldest record")
	}
	if r.SearchErr != nil {
		result.warnings.AddPartition(at, "the range extends to the end of the log, "+
			"because the window's end was not found: %v", r.SearchErr)
	}
	if r.StartsEarly {
		result.warnings.AddPartition(at, "the range starts too early, at offset %d: "+
			"that record's timestamp is ahead of those that follow it, so most of them are older than the window", r.Start)
	}
	if r.EndsLate {
		result.warnings.AddPartition(at, "the range includes the five minutes after the window, "+
			"which have too many records to search for late ones")
	}

	if r.MayBeCut {
		result.lost.AddPartition(at, "Kafka has deleted the oldest records, which may include some of the window")
	}
	if !r.Deleted.IsEmpty() {
		result.lost.AddPartition(at, "Kafka has deleted offsets %d to %d", r.Deleted.Start, r.Deleted.Stop-1)
	}
	if !r.Uncommitted.IsEmpty() {
		result.uncommitted = append(result.uncommitted,
			rangefile.Range{Topic: p.Topic, Partition: p.Index, Start: r.Uncommitted.Start, Stop: r.Uncommitted.Stop})
	}
}
