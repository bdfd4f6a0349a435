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

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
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
// each offset. If they differ anywhere in a topic, it refuses that topic, and prints seeks by time instead. It does the
// same for a group's offsets in a topic if one of them cannot be compared.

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
	source, target             *remote.Kafka
	sourceTopics, targetTopics kadm.TopicDetails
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
	// isEmpty is set if the source has no records near the offset.
	isEmpty bool
	// err is why nothing could be compared.
	err error
	// resumeAt is a time from which a copy has all that the group has not read. It is zero if none is known.
	resumeAt time.Time
}

// groupTopic is the unit that an import refuses. A seek by time in a repartitioned topic moves all its partitions.
type groupTopic struct{ group, topic string }

// dropOtherLogs removes the positions in the topics that may have other records at those offsets, and adds them to
// skips.
func dropOtherLogs(
	ctx context.Context, c *subcommand.Invocation, k *remote.Kafka, source *remote.Kafka,
	all []offsets.Position, skips *offsets.Skipped,
) ([]offsets.Position, error) {
	targetTopics, err := k.DescribeTopics(ctx, offsets.TopicsOf(all))
	if err != nil {
		return nil, err
	}

	// After an error, no id is known. The reads then fail too.
	sourceTopics, _ := source.DescribeTopics(ctx, offsets.TopicsOf(all))
	toCompare := slices.DeleteFunc(slices.Clone(all), func(p offsets.Position) bool {
		id := sourceTopics[p.Topic].ID
		isSameTopic := id != kadm.TopicID{} && id == targetTopics[p.Topic].ID

		// The later checks report a topic that the target lacks.
		return isSameTopic || targetTopics[p.Topic].Err != nil
	})

	logs := &logComparison{
		source: source, target: k, sourceTopics: sourceTopics, targetTopics: targetTopics,
		results: map[logOffset]compared{},
	}
	isOtherLog := map[string]bool{}
	unchecked := map[groupTopic]error{}
	progress := c.Progress("offsets compared")
	for i, p := range toCompare {
		progress(i, len(toCompare))
		result := logs.at(ctx, p)
		if ctx.Err() != nil {
			return nil, errors.New("interrupted")
		}

		if result.differs {
			isOtherLog[p.Topic] = true
		}
		// Offset 0 skips nothing in any log.
		if result.err != nil && p.Offset > 0 {
			unchecked[groupTopic{p.Group, p.Topic}] = fmt.Errorf("%s: %w", phrase.Partition(p.Topic, p.Partition), result.err)
		}
	}

	var kept, differing, doubtful []offsets.Position
	for _, p := range all {
		switch {
		case isOtherLog[p.Topic]:
			differing = append(differing, p)
		case unchecked[groupTopic{p.Group, p.Topic}] != nil:
			doubtful = append(doubtful, p)
		default:
			kept = append(kept, p)
		}
	}
	logs.refuse(ctx, c, differing, skips, func(offsets.Position) string { return "have other offsets at " + k.Label })
	logs.refuse(ctx, c, doubtful, skips, func(p offsets.Position) string {
		return fmt.Sprintf("cannot be compared (%v)", unchecked[groupTopic{p.Group, p.Topic}])
	})
	return kept, nil
}

// refuse adds each group of the positions to skips, with the commands that move it instead. problem says what is
// wrong with the records, given a group's first position.
func (l *logComparison) refuse(
	ctx context.Context, c *subcommand.Invocation, refused []offsets.Position, skips *offsets.Skipped,
	problem func(offsets.Position) string,
) {
	groups := offsets.ByGroup(refused)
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
			seeks.WriteString("\n" + c.AddNext("seek_by_time", seekCommand(c, id, partitionsAt[to], to)))
		}
		skips.AddGroup(id, fmt.Errorf("the records of %s %s, so the imported offsets "+
			"could skip some (--trust-offsets imports them anyway). Move the group by time, which can repeat records:%s",
			phrase.ShortList(offsets.TopicsOf(groups[id]), " and "), problem(groups[id][0]), &seeks))
	}
}

// resumeTimes returns the time for each partition of one group. The records of a repartitioned topic can be in any
// partition of the copy, so it gets its earliest time as a whole.
func (l *logComparison) resumeTimes(ctx context.Context, positions []offsets.Position) map[group.Target]time.Time {
	times := map[group.Target]time.Time{}
	for _, p := range slices.Concat(positions, l.unreadPartitions(ctx, positions)) {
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

// isRepartitioned reports whether a topic's copy has another number of partitions.
func (l *logComparison) isRepartitioned(topic string) bool {
	return len(l.sourceTopics[topic].Partitions) != len(l.targetTopics[topic].Partitions)
}

// unreadPartitions returns the start of each partition of a repartitioned topic that has records, but none of one
// group's positions.
func (l *logComparison) unreadPartitions(ctx context.Context, positions []offsets.Position) (starts []offsets.Position) {
	hasOffset := map[group.Partition]bool{}
	for _, p := range positions {
		hasOffset[p.TopicPartition()] = true
	}

	for _, topic := range offsets.TopicsOf(positions) {
		for index := range l.sourceTopics[topic].Partitions {
			start := offsets.Position{Topic: topic, Partition: index}
			if l.isRepartitioned(topic) && !hasOffset[start.TopicPartition()] && !l.at(ctx, start).isEmpty {
				starts = append(starts, start)
			}
		}
	}
	return starts
}

// at returns the result for a position. Only the first call for an offset reads the logs.
func (l *logComparison) at(ctx context.Context, p offsets.Position) compared {
	key := logOffset{p.TopicPartition(), p.Offset}
	if result, isKnown := l.results[key]; isKnown {
		return result
	}

	// In an outage, every offset would otherwise wait for its own timeout.
	if l.spentFailing > offsets.MaxFailureTime {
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

func (l *logComparison) compare(ctx context.Context, p offsets.Position) compared {
	originals, err := readRaw(ctx, l.source, p, max(0, p.Offset-comparedAround))
	if err != nil {
		return compared{err: fmt.Errorf("cannot read them at %s: %w", l.source.Label, err)}
	}
	if len(originals.Records) == 0 {
		return compared{isEmpty: true, err: fmt.Errorf("%s has no records there", l.source.Label)}
	}
	result := compared{resumeAt: resumeTime(originals.Records, p.Offset)}

	if _, exists := l.targetTopics[p.Topic].Partitions[p.Partition]; !exists {
		result.differs = true
		return result
	}

	copies, err := readRaw(ctx, l.target, p, originals.Records[0].Offset)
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
func (l *logComparison) isCopiedElsewhere(ctx context.Context, p offsets.Position, original *kgo.Record) (bool, error) {
	offsetOf, err := l.target.ListOffsets(ctx, max(0, original.Timestamp.UnixMilli()), p.Topic)
	if err != nil {
		return false, err
	}
	offset, err := offsetOf(p.Topic, p.Partition)
	if err != nil {
		return false, err
	}

	found, err := readRaw(ctx, l.target, p, offset)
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
func readRaw(ctx context.Context, k *remote.Kafka, p offsets.Position, from int64) (*peek.Page, error) {
	return readPage(ctx, k, peek.Query{
		Topic: p.Topic, Partition: p.Partition, Offset: from, Count: 2 * comparedAround, KeepRaw: true,
	})
}
