package groups

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
)

// undoPoint returns a time for 'groups undo' that includes every earlier commit and no later change. The history has
// millisecond precision and undo includes the given millisecond, so undoPoint waits for the next one.
func undoPoint() time.Time {
	at := time.Now().Truncate(time.Millisecond)
	time.Sleep(time.Millisecond)
	return at
}

// groupsClone implements 'groups clone'.
func groupsClone(c *subcommand.Invocation) error {
	if len(c.Args) != 2 || c.Args[0] == c.Args[1] {
		return c.UsageError("expected two different groups, FROM and TO")
	}
	positions := func(ctx context.Context, kafka *kafkaClient, skips *skipped) (wanted []position, err error) {
		if _, err := kafka.findGroup(ctx, c.Args[0]); err != nil {
			return nil, err
		}
		committed, err := kafka.CommittedOffsets(ctx, c.Args[0])
		if err != nil {
			return nil, err
		}
		for _, o := range committed.Sorted() {
			wanted = append(wanted, position{
				Group: c.Args[1], Topic: o.Topic, Partition: o.Partition, Offset: o.At, Metadata: o.Metadata,
			})
		}
		if len(wanted) == 0 {
			return nil, fmt.Errorf("group %s has no committed offsets", phrase.Group(c.Args[0]))
		}
		return wanted, nil
	}
	return resetGroup(c, c.Args[1], fromGroup, positions)
}

// groupsSeek implements 'groups seek'.
func groupsSeek(c *subcommand.Invocation) error {
	selected, err := parseSelection(c)
	if err = cmp.Or(err, checkLiveFlags(c)); err != nil {
		return err
	}
	hasTopics := len(selected) > 0 || c.Bool("all-topics")
	if len(c.Args) != 1 || !hasTopics || c.String("to") == "" {
		return c.UsageError("expected one GROUP argument, --topic and --to; --all-topics can replace --topic")
	}
	target, err := parseTarget(c.String("to"), time.Now())
	if err != nil {
		return exit.UsageError(fmt.Errorf("--to: %w", err))
	}
	if text := c.String("to"); target.listAt == nil && !target.relative && phrase.IsUnixTime(text) {
		phrase.Fprintf(c.Stderr, "treating %s as an offset; for a Unix timestamp, use @%s\n", text, text)
	}
	if !target.timestamp.IsZero() {
		phrase.Fprintf(c.Stdout, "Seeking group %s to the first records at or after %s:\n\n",
			phrase.Group(c.Args[0]), phrase.TimeArg(target.timestamp))
	}
	positions := func(ctx context.Context, kafka *kafkaClient, skips *skipped) ([]position, error) {
		wanted, err := kafka.seekPositions(ctx, c.Args[0], selected, target, skips)
		if target.relative && target.offset > 0 && len(wanted) > 1 {
			phrase.Fprintf(c.Stderr, "warning: --to %s skips records in each of %d partitions; "+
				"to skip one bad record, use --topic %s:PARTITION\n", c.String("to"), len(wanted), wanted[0].Topic)
		}
		return wanted, err
	}
	return resetGroup(c, c.Args[0], fromTarget, positions)
}

// seekPositions returns the target's position in each selected partition.
func (k *kafkaClient) seekPositions(
	ctx context.Context, id string, selected selection, target seekTarget, skips *skipped,
) (wanted []position, err error) {
	var committed kadm.OffsetResponses
	if target.relative || len(selected) == 0 {
		if committed, err = k.CommittedOffsets(ctx, id); err != nil {
			return nil, err
		}
		if len(committed) == 0 {
			if _, err := k.findGroup(ctx, id); err != nil {
				return nil, err
			}
		}
	}

	partitions, err := k.partitionsToSeek(ctx, selected, committed)
	if err != nil {
		return nil, err
	}
	if len(partitions) == 0 {
		return nil, fmt.Errorf("group %s has no committed offsets; name its topics with --topic", phrase.Group(id))
	}

	find := func(string, int32) (int64, error) { return target.offset, nil }
	if target.listAt != nil {
		if find, err = k.ListOffsets(ctx, *target.listAt, partitions.topics()...); err != nil {
			return nil, err
		}
	}

	for _, p := range partitions {
		offset, err := find(p.Topic, p.Partition)
		current, hasOffset := committed.Lookup(p.Topic, p.Partition)
		if target.relative {
			offset += current.At
		}

		w := position{Group: id, Topic: p.Topic, Partition: p.Partition, Offset: offset}
		switch {
		case err != nil:
			skips.addPartition(w, "%v", err)
		case target.relative && !hasOffset:
			skips.addPartition(w, "no committed offset to shift")
		default:
			wanted = append(wanted, w)
		}
	}
	return wanted, nil
}

// partitionsToSeek lists each selected partition once, or fails if one does not exist. As in kafka-consumer-groups,
// --all-topics selects the partitions that have a committed offset.
func (k *kafkaClient) partitionsToSeek(
	ctx context.Context, selected selection, committed kadm.OffsetResponses,
) (partitions selection, err error) {
	if len(selected) == 0 {
		for _, o := range committed.Sorted() {
			partitions.add(o.Topic, o.Partition)
		}
		return partitions, nil
	}

	topics, err := k.DescribeTopics(ctx, selected.topics())
	if err != nil {
		return nil, err
	}
	for _, t := range selected {
		if err := k.checkTarget(ctx, t, topics[t.Topic]); err != nil {
			return nil, err
		}
	}

	for _, name := range selected.topics() {
		for _, p := range topics[name].Partitions.Sorted() {
			if selected.covers(name, p.Partition) {
				partitions.add(name, p.Partition)
			}
		}
	}
	return partitions, nil
}

// seekTarget is the value of --to: an absolute offset, a relative one, or one that the leader looks up.
type seekTarget struct {
	offset    int64
	relative  bool
	timestamp time.Time // zero unless seeking by timestamp
	listAt    *int64    // the timestamp for ListOffsets, if the offset must be looked up
}

func parseTarget(text string, now time.Time) (t seekTarget, err error) {
	switch text {
	case "earliest":
		return seekTarget{listAt: new(remote.LogStart)}, nil
	case "latest":
		return seekTarget{listAt: new(remote.LogEnd)}, nil
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return seekTarget{offset: n, relative: text[0] == '+' || text[0] == '-'}, nil
	}
	at, err := phrase.ParseTime(text, now)
	if err != nil {
		return t, fmt.Errorf("%w; also accepted: earliest, latest, an offset, +N or -N", err)
	}
	return seekTarget{timestamp: at, listAt: new(max(0, at.UnixMilli()))}, nil
}

// findGroup returns the listing of the named group, or an error if it does not exist.
func (k *kafkaClient) findGroup(ctx context.Context, name string) (kadm.ListedGroup, error) {
	all, conclusive, err := k.FindGroups(ctx, name)
	if err != nil {
		return kadm.ListedGroup{}, err
	}
	found, exists := all[name]
	found.Group = name
	if !exists && !conclusive {
		described, err := lookup.Describe(ctx, k.Raw, name)
		if err != nil {
			return found, k.DescribeError(name, err)
		}
		exists = described.Type != api.NoGroup
	}

	if !exists {
		return found, fmt.Errorf("%s has no group %s%s A sidecar lists only groups that have been used through the "+
			"sidecars; for other groups, set --bootstrap to the upstream cluster",
			k.Label, phrase.Group(name), cmp.Or(phrase.DidYouMean(name, all.Groups()), "."))
	}
	return found, nil
}

// groupsDelete implements 'groups delete'.
func groupsDelete(c *subcommand.Invocation) error {
	name, err := groupArg(c)
	if err != nil {
		return err
	}
	ctx, kafka, done, err := connectGroups(c)
	if err != nil {
		return err
	}
	defer done()
	if err := waitUntilEmpty(ctx, c, kafka, name); err != nil {
		return err
	}
	known, err := kafka.findGroup(ctx, name)
	if err != nil {
		return err
	}
	members, err := kafka.Members(ctx, known)
	if err != nil {
		return err
	}
	if len(members) > 0 {
		return fmt.Errorf("cannot delete %s: %w", phrase.Group(name), kafka.inUseError(ctx, c, name, members, ""))
	}
	committed, err := kafka.CommittedOffsets(ctx, name)
	if err != nil {
		return err
	}
	var changes []change
	for _, o := range committed.Sorted() {
		deleted := position{Group: name, Topic: o.Topic, Partition: o.Partition, Offset: -1}
		changes = append(changes, change{position: deleted, oldOffset: o.At})
	}
	writeChanges(c.Stdout, changes)
	if !c.Bool("execute") {
		phrase.Fprintf(c.Stdout, "Group %s and its %s would be deleted. %s\n",
			phrase.Group(name), phrase.Quantity(len(changes), "offset"), subcommand.DryRunNotice(true))
		return nil
	}
	before := undoPoint()
	if err := kafka.DeleteGroup(ctx, name); err != nil {
		return kafka.WrapErr("deleting group "+phrase.Group(name), err)
	}
	listed, _, err := kafka.FindGroups(ctx, name)
	if err != nil {
		return err
	}
	if _, exists := listed[name]; exists {
		return fmt.Errorf("group %s was deleted, but a client has recreated it", phrase.Group(name))
	}
	phrase.Fprintf(c.Stdout, "Deleted group %s.\n", phrase.Group(name))
	if len(changes) > 0 && kafka.undoRestores(ctx, c, changes, before) {
		phrase.Fprintf(c.Stdout, "To undo, run '%s' within a day.\n"+
			"Once the history is thinned or compacted, only the table above has the exact values.\n",
			undoCommand(c, &historyQuery{group: name}, before))
	} else if len(changes) > 0 {
		phrase.Fprintf(c.Stdout, "To undo: %s\n", restoreCommand(c, changes))
	}
	return nil
}
