package groups

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
)

// groupsSeek implements 'groups seek'.
func groupsSeek(c *subcommand.Invocation, result *resetResult) error {
	selected, err := parseSelection(c)
	if err != nil {
		return err
	}
	options, err := parseResetOptions(c, offsets.FromSeek)
	if err != nil {
		return err
	}

	hasTopics := len(selected) > 0 || c.Bool("all-topics")
	if len(c.Args) != 1 || !hasTopics || c.String("to") == "" {
		return c.UsageError("expected one GROUP argument, --topic and --to; --all-topics can replace --topic")
	}
	if err := checkClockTimes(c, "to"); err != nil {
		return err
	}
	target, err := parseTarget(c.String("to"), time.Now())
	if err != nil {
		return exit.UsageError(fmt.Errorf("--to: %w", err))
	}
	options.target = target
	options.save, err = parseSaveFlag(c, c.Args[0])
	if err != nil {
		return err
	}

	if text := c.String("to"); target.kind == toOffset && phrase.IsUnixTime(text) {
		phrase.Fprintf(c.Stderr, "treating %s as an offset; for a Unix timestamp, use @%s\n", text, text)
	}
	result.Time = target.at
	if !target.at.IsZero() {
		phrase.Fprintf(c.Stdout, "Seeking group %s to the first records at or after %s:\n\n",
			phrase.Group(c.Args[0]), phrase.TimeArg(target.at))
	}

	positions := func(ctx context.Context, client *sidecars.Client, skips *offsets.Skipped) ([]offsets.Position, error) {
		var empty selection
		if options.save != "" && len(selected) == 0 {
			if empty, err = emptyPartitions(ctx, c, client); err != nil {
				return nil, err
			}
		}
		wanted, err := seekPositions(ctx, client.Kafka, c.Args[0], selected, target, skips)
		if err == nil && len(empty) > 0 {
			// With an offset, the group skips none of the records that they get later.
			earliest := seekTarget{kind: toLogBoundary, timestamp: remote.LogStart, onlyForward: target.onlyForward}
			var starts []offsets.Position
			starts, err = seekPositions(ctx, client.Kafka, c.Args[0], empty, earliest, skips)
			wanted = append(wanted, starts...)
		}
		skipsAhead := target.kind == byDistance && target.offset > 0
		if skipsAhead && len(wanted) > 1 {
			c.Warnf("--to %s skips records in each of %d partitions; "+
				"to skip one bad record, use --topic %s:PARTITION\n",
				c.String("to"), len(wanted), phrase.ShellQuote(wanted[0].Topic))
		}
		return wanted, err
	}
	return resetGroup(c, c.Args[0], options, result, positions)
}

// seekPositions returns the target's position in each selected partition. An empty selection means --all-topics.
func seekPositions(
	ctx context.Context, k *remote.Kafka, id string, selected selection, target seekTarget, skips *offsets.Skipped,
) (wanted []offsets.Position, err error) {
	// A distance and --all-topics depend on the group's offsets. Any other seek can also create a group.
	var committed kadm.OffsetResponses
	if target.kind == byDistance || len(selected) == 0 {
		committed, err = offsetsOfExistingGroup(ctx, k, id)
		if err != nil {
			return nil, err
		}
	}

	partitions, err := partitionsToSeek(ctx, k, selected, committed)
	if err != nil {
		return nil, err
	}
	if len(partitions) == 0 {
		return nil, fmt.Errorf("group %s has no committed offsets; name its topics with --topic", phrase.Group(id))
	}

	offsetOf, err := resolveTarget(ctx, k, target, partitions.topics(), committed)
	if err != nil {
		return nil, err
	}
	for _, partition := range partitions {
		offset, err := offsetOf(partition.Topic, partition.Partition)
		p := offsets.Position{
			Group: id, Topic: partition.Topic, Partition: partition.Partition, Offset: offset, OnlyForward: target.onlyForward,
		}
		if err != nil {
			skips.AddPartition(p, "%v", err)
			continue
		}
		wanted = append(wanted, p)
	}
	return wanted, nil
}

// offsetsOfExistingGroup is like CommittedOffsets, but fails for an unknown group, which only seems to have no offsets.
func offsetsOfExistingGroup(ctx context.Context, k *remote.Kafka, id string) (kadm.OffsetResponses, error) {
	committed, err := k.CommittedOffsets(ctx, id)
	if err == nil && len(committed) == 0 {
		_, err = findGroup(ctx, k, id)
	}
	return committed, err
}

// resolveTarget returns a function that finds the target's offset in a partition of the topics.
func resolveTarget(
	ctx context.Context, k *remote.Kafka, target seekTarget, topics []string, committed kadm.OffsetResponses,
) (remote.OffsetLookup, error) {
	switch target.kind {
	case toOffset:
		return func(string, int32) (int64, error) { return target.offset, nil }, nil
	case byDistance:
		return func(topic string, partition int32) (int64, error) {
			current, exists := committed.Lookup(topic, partition)
			if !exists {
				return offsets.None, errors.New("no committed offset to shift")
			}
			overflows := target.offset > 0 && current.At > math.MaxInt64-target.offset
			if overflows {
				return offsets.None, errors.New("the shifted offset is past the end of the log")
			}
			return current.At + target.offset, nil
		}, nil
	default:
		return k.ListOffsets(ctx, target.timestamp, topics...)
	}
}

// partitionsToSeek lists each selected partition once, or fails if one does not exist. As in kafka-consumer-groups,
// --all-topics selects the partitions that have a committed offset.
func partitionsToSeek(
	ctx context.Context, k *remote.Kafka, selected selection, committed kadm.OffsetResponses,
) (partitions selection, err error) {
	if len(selected) == 0 {
		for _, o := range committed.Sorted() {
			partitions.add(o.Topic, o.Partition)
		}
		return partitions, nil
	}

	topics, err := describeSelected(ctx, k, selected)
	if err != nil {
		return nil, err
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

// seekTarget is the value of --to.
type seekTarget struct {
	kind targetKind
	// offset is the offset of toOffset, or the distance of byDistance.
	offset int64
	// timestamp is what ListOffsets looks up for toLogBoundary and toTime.
	timestamp int64
	// at is the time of toTime, for messages.
	at time.Time
	// onlyForward is set if the target is meant to skip records, and so never moves a consumer back.
	onlyForward bool
}

type targetKind int

const (
	toOffset      targetKind = iota // an absolute offset
	byDistance                      // +N or -N from the committed offset
	toLogBoundary                   // earliest or latest
	toTime                          // the first record at or after a time
)

// parseTarget parses --to. A plain number is always an offset, even if it could be a Unix time.
func parseTarget(text string, now time.Time) (seekTarget, error) {
	switch text {
	case "earliest":
		return seekTarget{kind: toLogBoundary, timestamp: remote.LogStart}, nil
	case "latest":
		return seekTarget{kind: toLogBoundary, timestamp: remote.LogEnd, onlyForward: true}, nil
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return numericTarget(text, n), nil
	}

	at, err := phrase.ParseTime(text, now)
	if err != nil {
		return seekTarget{}, fmt.Errorf("%w; also accepted: earliest, latest, an offset, +N or -N", err)
	}

	// To ListOffsets, a negative timestamp is not a time before 1970, but a code such as remote.LogEnd.
	return seekTarget{kind: toTime, at: at, timestamp: max(0, at.UnixMilli())}, nil
}

// numericTarget returns the target for the number n, which the user has written as text. A sign makes it a distance.
func numericTarget(text string, n int64) seekTarget {
	switch text[0] {
	case '+':
		return seekTarget{kind: byDistance, offset: n, onlyForward: true}
	case '-':
		return seekTarget{kind: byDistance, offset: n}
	}
	return seekTarget{kind: toOffset, offset: n}
}
