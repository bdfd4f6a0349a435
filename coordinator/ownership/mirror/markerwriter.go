package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	markEvery = 10 * time.Second // bounds the lag of the sidecars' own group
	markTries = 3                // before the marker is written as an offset of another topic
)

// markerWriter remembers where and when the lease's holder writes the marker.
type markerWriter struct {
	topic        string // the marker is the offset of its partition 0; "" while there is no topic for it
	logEnd       int64  // of that partition, as last seen
	topicRetries int    // after the upstream cluster did not know the topic
	wasDenied    bool   // a topic's ACL has been missing, and that has been logged
	hasChosen    bool   // chooseTopic has found out whether the sidecars can have their own

	markedTopics []string // those in which the group has a marker

	written   group.Offset // the last marker since the placeholder joined, or zero
	writtenAt time.Time
	dueAt     time.Time // when to check whether the marker has changed
}

func (w *markerWriter) isDue() bool { return !time.Now().Before(w.dueAt) }

// isUpToDate reports whether a marker need not be written. Even an unchanged one is repeated, or it might expire.
func (w *markerWriter) isUpToDate(marker group.Offset) bool {
	return marker == w.written && time.Since(w.writtenAt) < ownership.RefreshEvery
}

// invalidate makes a write due, because others may have replaced the marker while this sidecar had no lease.
func (w *markerWriter) invalidate() {
	w.written = group.Offset{}
	w.dueAt = time.Now()
}

func (w *markerWriter) postpone() { w.dueAt = time.Now().Add(markEvery) }

func (w *markerWriter) recordWrite(marker group.Offset) {
	w.written = marker
	w.writtenAt = time.Now()
	w.postpone()
}

// useTopic selects the topic for the next writes, unless it is "".
func (w *markerWriter) useTopic(topic string) {
	if topic != "" && topic != w.topic {
		w.topic = topic
		w.logEnd = 0
	}
}

// noteMarkers records the markers that a read has found. Without another choice, the newest one's topic is used.
func (w *markerWriter) noteMarkers(found Marker) {
	w.markedTopics = found.topics
	if w.topic == "" {
		w.useTopic(found.topic)
	}
}

// othersToRemove returns the offsets that remove the markers in other topics.
func (w *markerWriter) othersToRemove() (removals []group.Offset) {
	for _, topic := range w.markedTopics {
		if topic != w.topic {
			removals = append(removals, group.Offset{Partition: group.Partition{Topic: topic}, Offset: -1, LeaderEpoch: -1})
		}
	}
	return removals
}

// chooseTopic selects the sidecars' own topic for the marker, if they can have one. It asks once in an activation. A
// single sidecar creates no topic until it has a group.
func (l *lease) chooseTopic(ctx context.Context) error {
	isNeeded := l.Config.Peers || l.Status().Tracked > 0
	if !isNeeded || l.writer.hasChosen || l.isOwnTopic(l.writer.topic) || l.stopping.Load() {
		return nil
	}

	own, err := l.findOwnTopic(ctx, l.group)
	if err != nil {
		return err
	}
	l.findings.recordOwnTopic(own)
	l.writer.useTopic(own)
	l.writer.hasChosen = true
	return nil
}

// lastChange returns the time for the marker. A replica of the log that does not reach this time is out of date.
func (l *lease) lastChange() time.Time {
	if at := l.Status().ChangedAt; at.After(l.startedAt) {
		return at
	}
	return l.startedAt
}

// writeMarker commits the marker with the given leader epoch, unless it is up to date. If there is no topic that the
// upstream cluster accepts, it returns nil and the write remains due.
func (l *lease) writeMarker(ctx context.Context, epoch int32) error {
	if err := l.chooseTopic(ctx); err != nil {
		return err
	}
	if l.writer.topic == "" && l.writer.hasChosen {
		l.useApplicationTopic()
	}
	if l.writer.topic == "" {
		return nil
	}

	if end, found := l.lookUpLogEnd(ctx, l.writer.topic); found {
		l.writer.logEnd = end
	}
	marker := group.Offset{
		Partition:   group.Partition{Topic: l.writer.topic},
		Offset:      l.writer.logEnd,
		LeaderEpoch: epoch,
		Metadata:    l.Config.ClusterID(),
	}
	if l.writer.isUpToDate(marker) {
		l.writer.postpone()
		return nil
	}

	err := l.commitOne(ctx, l.group, l.claim, marker)
	if isTopicUnusable(err) {
		l.handleUnusableTopic(err)
		return nil
	}
	if err != nil {
		return err
	}
	l.writer.recordWrite(marker)
	return l.removeOtherMarkers(ctx)
}

// removeOtherMarkers leaves only the marker that has just been written, because any other would outrank that of a clean
// stop. It follows that write, so that there always is one. Kafka rejects the removal if the topic's ACL is gone.
func (l *lease) removeOtherMarkers(ctx context.Context) error {
	if removals := l.writer.othersToRemove(); len(removals) > 0 {
		if _, err := l.commit(ctx, l.group, l.claim, removals); err != nil {
			return err
		}

		deletion := &ownership.Action{Group: l.group}
		for _, o := range removals {
			deletion.Partitions = append(deletion.Partitions, o.Partition)
		}
		if err := l.deleteOffsets(ctx, deletion, &ownership.Result{}); err != nil {
			return err
		}
	}

	l.writer.markedTopics = []string{l.writer.topic}
	return nil
}

// handleUnusableTopic chooses the topic for the next attempt at the marker.
func (l *lease) handleUnusableTopic(err error) {
	// The coordinator may not have heard of a new topic yet.
	if errors.Is(err, kerr.UnknownTopicOrPartition) && l.writer.topicRetries < markTries-1 {
		l.writer.topicRetries++
		return
	}

	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		l.writer.postpone()
		if !l.writer.wasDenied {
			l.logger.Warn("missing upstream ACLs for the topic of the sidecars' own group", "topic", l.writer.topic,
				"hint", "grant CREATE and READ on topics with the prefix "+l.OwnGroup()+
					"; until then they name one of the application's")
		}
		l.writer.wasDenied = true
	}
	l.useApplicationTopic()
}

// useApplicationTopic selects a topic in which some group has offsets, if there is one besides the current topic.
func (l *lease) useApplicationTopic() {
	l.loop.Call(l.term, func(_ time.Time, machine *ownership.Machine) {
		l.writer.useTopic(machine.AnyTopic(l.writer.topic))
	})
}
