package ownership

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Where a merge cannot tell which records a group has processed, it goes back. It stops at the start of the log,
// because a consumer with a lower offset uses auto.offset.reset, which can skip its whole backlog.

var errNoLogStart = errors.New("none of the group's partitions reports its first offset; check their leaders")

// logStart returns the first offset of a partition, or false if it has no leader. If the Read has none at all, the
// merge fails.
func (mg *merge) logStart(p group.Partition) (start int64, hasLeader bool) {
	if len(mg.result.LogStarts) == 0 {
		mg.err = errNoLogStart
	}
	start, hasLeader = mg.result.LogStarts[p]
	return start, hasLeader
}

// rewind replaces a local offset by a lower upstream one.
func (mg *merge) rewind(local int64, upstream group.Offset) {
	start, hasLeader := mg.logStart(upstream.Partition)
	if !hasLeader {
		mg.checkLater(upstream.Partition, upstream.Offset)
	}

	switch {
	case start <= upstream.Offset:
		mg.imports = append(mg.imports, upstream)
		mg.rejoin = true
	case start < local:
		mg.moveToLogStart(upstream, start)
	default:
		// No record before the local offset is left, so there is nothing to rewind to.
	}
}

// keepLower settles a partition whose two offsets have never been compared.
func (mg *merge) keepLower(facts partitionFacts, upstream group.Offset) {
	if upstream.Offset < facts.local {
		mg.rewind(facts.local, upstream)
		mg.dropped = append(mg.dropped, group.Offset{Partition: upstream.Partition, Offset: facts.local})
		return
	}

	start, hasLeader := mg.logStart(upstream.Partition)
	if !hasLeader {
		mg.checkLater(upstream.Partition, facts.local)
	}

	switch {
	case start <= facts.local:
		mg.keepLocal(facts, upstream)
	case start < upstream.Offset:
		facts.local = start
		mg.keepLocal(facts, upstream)
		mg.moveToLogStart(upstream, start)
	default:
		mg.takeUpstream(facts, upstream)
	}
}

// restart has a partition read from its first record, because its local offset may belong to an earlier topic.
func (mg *merge) restart(facts partitionFacts, p group.Partition) {
	start, hasLeader := mg.logStart(p)
	if !hasLeader {
		mg.checkLater(p, start)
	}

	id, _, _ := mg.machine.cfg.Topics.Topic(p.Topic)
	mg.moveToLogStart(group.Offset{Partition: p, TopicID: id}, start)
	mg.dropped = append(mg.dropped, group.Offset{Partition: p, Offset: facts.local})
}

// moveToLogStart makes the group resume the partition of o from start.
func (mg *merge) moveToLogStart(o group.Offset, start int64) {
	raised := group.Offset{Partition: o.Partition, TopicID: o.TopicID, Offset: start, LeaderEpoch: -1}
	mg.raised = append(mg.raised, raised)
	mg.rejoin = true
}

// logDropped logs the commits that have lost to a lower offset, so that an operator can return to them.
func (mg *merge) logDropped() {
	for chunk := range slices.Chunk(mg.dropped, maxLoggedOffsets) {
		var lost []string
		for _, o := range chunk {
			lost = append(lost, fmt.Sprintf("%s-%d=%d", o.Topic, o.Index, o.Offset))
		}
		mg.machine.log(slog.LevelWarn, "rewinding offsets that the upstream cluster cannot confirm", mg.entry.id,
			"partitions", len(mg.dropped), "local_offsets", strings.Join(lost, " "),
			"hint", "records are read again; if the local offsets were right, set them with 'offset-sidecar groups seek'")
	}
}
