package groups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// An offset belongs to one log. A copy of that log, such as MirrorMaker's, can have the same records at other offsets,
// where the group's offset would skip some. So unless the topic ids are equal, an import compares the records around
// each offset. If they differ anywhere in a topic, it refuses that topic, and prints seeks by time instead.

const (
	// comparedAround is how many records before an offset, and after it, are compared.
	comparedAround = 10
	// slowFailure is how long a comparison has to take to fail for that to be a sign of an outage.
	slowFailure = 3 * time.Second
)

// uncheckable says why it matters that offsets were not compared with their records.
var uncheckable = "in a copy of a topic, such as MirrorMaker's, the same offset can be another record, " +
	"and the group would skip some; " +
	phrase.SeeHelp("groups import", "docs/guides/clustering.md#moving-to-another-kafka-cluster")

// logComparison compares the logs of the cluster at --from with those into which offsets are imported.
type logComparison struct {
	source, target *kafkaClient
	// isRepartitioned reports whether a topic's copy has another number of partitions.
	isRepartitioned func(topic string) bool
	// results has one entry for all the groups that are at an offset.
	results      map[logOffset]compared
	spentFailing time.Duration
}

type logOffset struct {
	group.Partition
	offset int64
}

// compared is the result of a comparison at one offset.
type compared struct {
	differs bool
	// err is why nothing could be compared.
	err error
	// resumeAt is a time from which a copy has all that the group has not read. It is zero if none is known.
	resumeAt time.Time
}

// dropOtherLogs removes the positions in the topics that have other records at those offsets, and adds them to skips.
func (k *kafkaClient) dropOtherLogs(
	ctx context.Context, c *subcommand.Invocation, source *kafkaClient, all []position, skips *skipped,
) ([]position, error) {
	targetTopics, err := k.DescribeTopics(ctx, topicsOf(all))
	if err != nil {
		return nil, err
	}

	// After an error, no id is known. The reads then fail too, with a warning.
	sourceTopics, _ := source.DescribeTopics(ctx, topicsOf(all))
	toCompare := slices.DeleteFunc(slices.Clone(all), func(p position) bool {
		id := sourceTopics[p.Topic].ID
		return id != kadm.TopicID{} && id == targetTopics[p.Topic].ID
	})

	logs := &logComparison{source: source, target: k, results: map[logOffset]compared{}}
	logs.isRepartitioned = func(topic string) bool {
		return len(sourceTopics[topic].Partitions) != len(targetTopics[topic].Partitions)
	}
	isOtherLog := map[string]bool{}
	progress := c.Progress("offsets compared")
	for i, p := range toCompare {
		progress(i, len(toCompare))
		if logs.at(ctx, p).differs {
			isOtherLog[p.Topic] = true
		}
		if ctx.Err() != nil {
			return nil, errors.New("interrupted")
		}
	}

	var warnings skipped
	var refused []position
	for _, p := range toCompare {
		if isOtherLog[p.Topic] {
			refused = append(refused, p)
			continue
		}

		// Offset 0 skips nothing in any log.
		if err := logs.at(ctx, p).err; err != nil && p.Offset > 0 {
			warnings.addPartition(p, "%v", err)
		}
	}
	if len(warnings) > 0 {
		fmt.Fprintln(c.Stderr, warnings.list("warning: these offsets were not checked against their records; "+uncheckable+":"))
	}
	logs.refuse(ctx, c, refused, skips)
	return slices.DeleteFunc(all, func(p position) bool { return isOtherLog[p.Topic] }), nil
}

// refuse adds each group of the positions to skips, with the commands that move it instead.
func (l *logComparison) refuse(ctx context.Context, c *subcommand.Invocation, refused []position, skips *skipped) {
	groups := byGroup(refused)
	for _, id := range slices.Sorted(maps.Keys(groups)) {
		partitionsAt := map[string]selection{}
		for target, at := range l.resumeTimes(ctx, groups[id]) {
			to := "earliest"
			if !at.IsZero() {
				to = phrase.TimeArg(at)
			}
			partitionsAt[to] = append(partitionsAt[to], target)
		}

		var seeks strings.Builder
		for _, to := range slices.Sorted(maps.Keys(partitionsAt)) {
			slices.SortFunc(partitionsAt[to], func(a, b group.Target) int { return partitionOf(a).Compare(partitionOf(b)) })
			fmt.Fprintf(&seeks, "\noffset-sidecar groups seek%s --to %s%s %s",
				topicArgs(partitionsAt[to]...), to, remote.ExecuteFlags(c), phrase.GroupArgs(id))
		}
		skips.add(phrase.Group(id), fmt.Errorf("the records of %s have other offsets at %s, so the imported ones "+
			"could skip some (--trust-offsets imports them anyway). Move the group by time, which can repeat records:%s",
			phrase.ShortList(topicsOf(groups[id]), " and "), l.target.Label, &seeks))
	}
}

// resumeTimes returns the time for each partition of one group. The records of a repartitioned topic can be in any
// partition of the copy, so it gets its earliest time as a whole.
func (l *logComparison) resumeTimes(ctx context.Context, positions []position) map[group.Target]time.Time {
	times := map[group.Target]time.Time{}
	for _, p := range positions {
		target := group.Target{Topic: p.Topic, Partition: p.Partition}
		if l.isRepartitioned(p.Topic) {
			target.Partition = group.AllPartitions
		}

		at := l.at(ctx, p).resumeAt
		if other, exists := times[target]; !exists || at.Before(other) {
			times[target] = at
		}
	}
	return times
}

// at returns the result for a position. Only the first call for an offset reads the logs.
func (l *logComparison) at(ctx context.Context, p position) compared {
	key := logOffset{p.topicPartition(), p.Offset}
	if result, isKnown := l.results[key]; isKnown {
		return result
	}

	// In an outage, every offset would otherwise wait for its own timeout.
	if l.spentFailing > maxFailureTime {
		return compared{err: errors.New("not attempted: earlier reads took too long to fail")}
	}

	started := time.Now()
	result := l.compare(ctx, p)
	if took := time.Since(started); result.err != nil && took >= slowFailure {
		l.spentFailing += took
	}
	l.results[key] = result
	return result
}

func (l *logComparison) compare(ctx context.Context, p position) compared {
	originals, err := l.source.readRaw(ctx, p, max(0, p.Offset-comparedAround))
	if err != nil {
		return compared{err: fmt.Errorf("cannot read them at %s: %w", l.source.Label, err)}
	}
	if len(originals.Records) == 0 {
		return compared{err: fmt.Errorf("%s has no records there", l.source.Label)}
	}
	result := compared{resumeAt: resumeTime(originals.Records, p.Offset)}

	copies, err := l.target.readRaw(ctx, p, originals.Records[0].Offset)
	if err != nil {
		result.differs = errors.Is(err, peek.ErrPastEnd)
		result.err = fmt.Errorf("cannot read them at %s: %w", l.target.Label, err)
		return result
	}

	original, copied, found := firstMismatch(originals.Records, copies.Records)
	switch {
	case !found:
		result.differs = p.Offset > copies.End
		result.err = errors.New("the two logs have no offset near there in common")
	case hasSameContent(original, copied) && !original.Timestamp.Equal(copied.Timestamp):
		// Either the copy sets its own timestamps, or the topic's records all look alike.
		result.differs, result.err = l.isCopiedElsewhere(ctx, p, original)
	default:
		result.differs = !hasSameContent(original, copied)
	}
	return result
}

// firstMismatch returns the first two records with one offset but different contents, or else the last two with one
// offset. It reports false if no offset is in both lists.
func firstMismatch(originals, copies []peek.Record) (original, copied *kgo.Record, found bool) {
	for _, o := range originals {
		i := slices.IndexFunc(copies, func(c peek.Record) bool { return c.Offset == o.Offset })
		if i < 0 {
			continue
		}
		original, copied = o.Raw, copies[i].Raw
		if !hasSameContent(original, copied) {
			break
		}
	}
	return original, copied, original != nil
}

// hasSameContent leaves out the headers, to which a copier may add its own.
func hasSameContent(a, b *kgo.Record) bool {
	return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
}

// isCopiedElsewhere reports whether the target has a record, with its timestamp, at another offset.
func (l *logComparison) isCopiedElsewhere(ctx context.Context, p position, original *kgo.Record) (bool, error) {
	offsetOf, err := l.target.ListOffsets(ctx, max(0, original.Timestamp.UnixMilli()), p.Topic)
	if err != nil {
		return false, err
	}
	offset, err := offsetOf(p.Topic, p.Partition)
	if err != nil {
		return false, err
	}

	found, err := l.target.readRaw(ctx, p, offset)
	isCopy := func(r peek.Record) bool {
		return r.Raw.Timestamp.Equal(original.Timestamp) && hasSameContent(r.Raw, original)
	}
	return slices.ContainsFunc(found.Records, isCopy), err
}

// resumeTime returns the lowest timestamp from an offset on or, if no record follows, that of the last record. A seek by
// time goes to the first record that is at least that new, so it cannot pass any of these.
func resumeTime(records []peek.Record, offset int64) time.Time {
	firstUnread := slices.IndexFunc(records, func(r peek.Record) bool { return r.Offset >= offset })
	if firstUnread < 0 {
		firstUnread = len(records) - 1
	}
	oldest := slices.MinFunc(records[firstUnread:], func(a, b peek.Record) int {
		return cmp.Compare(a.Time.UnixMilli(), b.Time.UnixMilli())
	})

	// A seek takes no time in the future.
	if now := time.Now(); oldest.Time.After(now) {
		return now
	}
	return oldest.Time
}

// readRaw reads the records that are compared, in the partition of p.
func (k *kafkaClient) readRaw(ctx context.Context, p position, from int64) (*peek.Page, error) {
	return k.readPage(ctx, peek.Query{
		Topic: p.Topic, Partition: p.Partition, Offset: from, Count: 2 * comparedAround, KeepRaw: true,
	})
}
