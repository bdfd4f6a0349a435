package mirror

import (
	"cmp"
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	markEvery = 10 * time.Second // bounds the lag of the sidecars' own group
	markTries = 3                // before the marker is written as an offset of another topic
)

// markerWriter remembers where and when the lease's holder writes the marker.
type markerWriter struct {
	topic        string // the marker is the offset of its partition 0
	logEnd       int64  // of that partition, as last seen
	topicRetries int    // after the upstream cluster did not know the topic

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
func (w *markerWriter) useTopic(topic string) { w.topic = cmp.Or(topic, w.topic) }

// lastChange returns the time for the marker. A replica of the log that does not reach this time is out of date.
func (l *lease) lastChange() time.Time {
	if at := l.Status().ChangedAt; at.After(l.startedAt) {
		return at
	}
	return l.startedAt
}

// writeMarker commits the marker with the given leader epoch, unless it is up to date. If the upstream cluster does not
// know the topic, it returns nil and the write remains due.
func (l *lease) writeMarker(ctx context.Context, epoch int32) error {
	l.writer.updateLogEnd(ctx, l.upstream)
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

	codes, err := l.commit(ctx, l.group, l.claim, []group.Offset{marker})
	if err != nil {
		return err
	}

	switch code := codes[marker.Partition]; code {
	case 0:
		l.writer.recordWrite(marker)
	case kerr.UnknownTopicOrPartition.Code:
		l.handleUnknownTopic()
	default:
		return kerr.ErrorForCode(code)
	}
	return nil
}

// handleUnknownTopic chooses the topic for the next attempt at the marker.
func (l *lease) handleUnknownTopic() {
	// A new upstream cluster may have only just created __consumer_offsets.
	if l.writer.topicRetries < markTries-1 {
		l.writer.topicRetries++
		return
	}

	// Where the upstream cluster hides that topic, any topic of a group will do.
	l.loop.Call(l.term, func(_ time.Time, machine *ownership.Machine) {
		l.writer.useTopic(machine.AnyTopic(l.writer.topic))
	})
}

// updateLogEnd looks up the end of the marker's partition. It ignores errors and gives up soon, because another broker
// may lead that partition, and the lease must not lapse meanwhile.
func (w *markerWriter) updateLogEnd(ctx context.Context, upstream api.Requester) {
	const latest = -1

	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()

	partition := kmsg.NewListOffsetsRequestTopicPartition()
	partition.Timestamp = latest
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	req.Topics = []kmsg.ListOffsetsRequestTopic{
		{Topic: w.topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{partition}},
	}
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return
	}

	for _, t := range response.(*kmsg.ListOffsetsResponse).Topics {
		if len(t.Partitions) == 1 && t.Partitions[0].ErrorCode == 0 {
			w.logEnd = max(t.Partitions[0].Offset, 0)
		}
	}
}
