package offsets

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
)

// A consumer whose offset is out of range falls back to auto.offset.reset, which by default skips to the end of the
// log. So every position is checked against its log before it is committed.

// DropInvalid removes the positions that are in missing partitions, in recreated topics or past the end of the log, and
// adds them to skips. If an imported position is past the end, it removes the whole topic, because the offsets may come
// from a different topic with the same name.
func DropInvalid(
	ctx context.Context, k *remote.Kafka, all []Position, from Origin, skips *Skipped,
) (valid []Position, err error) {
	topics, err := k.DescribeTopics(ctx, TopicsOf(all))
	if err != nil {
		return nil, err
	}
	ends, err := listLogEnds(ctx, k, topics)
	if err != nil {
		return nil, err
	}

	whyPastEnd := ends.whyPastEnd
	if from == FromImport {
		reasons := ends.mismatchedTopics(all)
		whyPastEnd = func(p Position) string { return reasons[p.Topic] }
	}
	suggestions := suggestTopicsForFile(ctx, k, all, topics)

	for _, p := range all {
		topic := topics[p.Topic]
		_, exists := topic.Partitions[p.Partition]

		var problem string
		switch {
		case remote.DescribeFailed(topic):
			problem = topic.Err.Error()
		case !exists:
			problem = "no such partition at " + k.Label + suggestions[p.Topic]
		case remote.IsRecreated(p.TopicID, topic.ID):
			problem = "the topic has been recreated since that commit"
		default:
			problem = whyPastEnd(p)
		}

		if problem != "" {
			skips.AddPartition(p, "%s", problem)
			continue
		}
		valid = append(valid, p)
	}
	return valid, nil
}

// suggestTopicsForFile returns a hint for each missing topic that a file names: a similar name, and any renamed copy.
func suggestTopicsForFile(
	ctx context.Context, k *remote.Kafka, all []Position, topics kadm.TopicDetails,
) map[string]string {
	suggestions := map[string]string{}
	for _, p := range all {
		_, isDone := suggestions[p.Topic]
		if isDone || p.FileLine == "" || !remote.IsMissingTopic(topics[p.Topic]) {
			continue
		}

		existing := k.UserTopics(ctx)
		suggestions[p.Topic] = phrase.DidYouMean(p.Topic, existing.Names())
		if hint := RenamedCopyHint(p.Topic, existing); hint != "" {
			suggestions[p.Topic] = "; " + hint + suggestions[p.Topic]
		}
	}
	return suggestions
}

// logEnds compares positions with the ends of their logs. The zero value knows no ends.
type logEnds struct {
	lookup remote.OffsetLookup
}

// listLogEnds returns the log ends of those topics that exist.
func listLogEnds(ctx context.Context, k *remote.Kafka, topics kadm.TopicDetails) (logEnds, error) {
	var existing []string
	for name, topic := range topics {
		if topic.Err == nil {
			existing = append(existing, name)
		}
	}
	if len(existing) == 0 {
		return logEnds{}, nil
	}

	endOf, err := k.ListOffsets(ctx, remote.LogEnd, existing...)
	return logEnds{lookup: endOf}, err
}

// exceededBy returns the end of p's log, and whether p is known to be past it. A leaderless partition has no known end.
func (e logEnds) exceededBy(p Position) (end int64, isPast bool) {
	if e.lookup == nil {
		return 0, false
	}
	end, err := e.lookup(p.Topic, p.Partition)
	return end, err == nil && p.Offset > end
}

// whyPastEnd returns the reason to refuse a position that is past the end of its log, and "" for any other.
func (e logEnds) whyPastEnd(p Position) string {
	end, isPast := e.exceededBy(p)
	if !isPast {
		return ""
	}
	return fmt.Sprintf("offset %d is past the end of %s (log end offset %d)",
		p.Offset, phrase.Partition(p.Topic, p.Partition), end)
}

// mismatchedTopics returns the reason to refuse each topic in which an imported position is past the end.
func (e logEnds) mismatchedTopics(imported []Position) map[string]string {
	reasons := map[string]string{}
	for _, p := range imported {
		end, isPast := e.exceededBy(p)
		if !isPast || reasons[p.Topic] != "" {
			continue
		}

		// The reason is also shown for the topic's other positions, so it has to say which one is at fault.
		culprit := phrase.Group(p.Group)
		if p.FileLine != "" {
			culprit += " (" + p.FileLine + ")"
		}
		reasons[p.Topic] = fmt.Sprintf("offset %d of group %s is past the end of %s (log end offset %d); "+
			"the offsets may come from another cluster, or the topic was recreated",
			p.Offset, culprit, phrase.Partition(p.Topic, p.Partition), end)
	}
	return reasons
}

// raiseToLogStart raises offsets below the log start offset to it, because an out-of-range offset could make a consumer
// skip to the end. If the log start offset is unknown, a cloned or imported position is left unchanged, and any other
// is marked unavailable.
func raiseToLogStart(ctx context.Context, k *remote.Kafka, all []Position, from Origin) (raised []Raised, err error) {
	if len(all) == 0 {
		return nil, nil
	}
	startOf, err := k.ListOffsets(ctx, remote.LogStart, TopicsOf(all)...)
	if err != nil {
		return nil, err
	}

	for i := range all {
		p := &all[i]
		start, err := startOf(p.Topic, p.Partition)
		switch {
		case err != nil && !from.isCopy():
			p.unavailableErr = err
		case err == nil && p.Offset < start:
			wanted := p.Offset
			p.Offset = start
			raised = append(raised, Raised{Position: *p, Wanted: wanted})
		}
	}
	return raised, nil
}

// DropMissingPartitions removes the positions in partitions that are known not to exist. It reports each partition
// once, however many groups have offsets in it.
func DropMissingPartitions(
	ctx context.Context, k *remote.Kafka, all []Position, skips *Skipped,
) (kept []Position, err error) {
	topics, err := k.DescribeTopics(ctx, TopicsOf(all))
	if err != nil {
		return nil, err
	}

	missing := map[string]bool{}
	for _, p := range all {
		topic := topics[p.Topic]
		_, exists := topic.Partitions[p.Partition]
		if exists || remote.DescribeFailed(topic) {
			kept = append(kept, p)
		} else {
			missing[phrase.Partition(p.Topic, p.Partition)] = true
		}
	}

	if len(missing) > 0 {
		names := slices.Sorted(maps.Keys(missing))
		skips.Add(strings.Join(names, ", "), fmt.Errorf("no such partition at %s", k.Label))
	}
	return kept, nil
}

// RenamedCopyHint says what to do if one of candidates has the name of a copy of topic. Otherwise it returns "".
func RenamedCopyHint(topic string, candidates kadm.TopicDetails) string {
	copies := slices.DeleteFunc(candidates.Names(), func(name string) bool { return !strings.HasSuffix(name, "."+topic) })
	if len(copies) == 0 {
		return ""
	}

	// Several copies may come from several clusters, and only the user knows which is which.
	subject, copied := phrase.Escape(copies[0]), phrase.Escape(copies[0])
	if len(copies) > 1 {
		subject, copied = "one of "+phrase.ShortList(copies, " and "), "COPY"
	}
	return fmt.Sprintf("%s may be its copy, because MirrorMaker 2 and MSK Replicator rename topics by default. "+
		"Copy it under its own name (MirrorMaker 2: "+
		"replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy; "+
		"MSK Replicator: identical topic names), and import again. Or subscribe the consumers to the copy, and run "+
		"'groups seek GROUP --topic %s --to TIME' with a time before the oldest record that they have not read",
		subject, copied)
}
