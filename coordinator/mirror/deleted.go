package mirror

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The offsets of a deleted topic must not be written to a new one of the same name. And since the upstream deletes them
// together with the topic, their absence shows a deletion even where no topic id or first record does.
const (
	snapshotMaxAge    = 250 * time.Millisecond // when offsets are written
	snapshotTimeout   = 500 * time.Millisecond // after it they are written anyway
	shortestRetention = time.Minute            // the minimum of offsets.retention.minutes
)

// witness is an offset that the placeholder has written in a topic without an id.
type witness struct {
	partition int32
	member    string    // the placeholder's id: while it is unchanged, the upstream has not lost the group
	written   time.Time // when the request was sent
	present   time.Time // when the upstream last had it
	stored    bool      // the upstream has returned an offset in this topic: some accept commits without keeping them
}

// dropReplaced removes the pending offsets of topics that were recreated after the commit.
func (t *activation) dropReplaced(ctx context.Context, g *remoteGroup) {
	names := map[string]bool{}
	for at := range g.pending {
		names[at.topic] = true
	}
	var stale []string
	t.look(func(s *group.State) {
		stale = s.StaleTopics(slices.Collect(maps.Keys(names)), time.Now().Add(-snapshotMaxAge))
	})
	if len(stale) > 0 {
		ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
		_ = t.loop.Refresh(ctx, stale, nil)
		cancel()
	}
	for some := range slices.Chunk(slices.Collect(maps.Keys(g.pending)), commitAtOnce) {
		t.look(func(s *group.State) {
			for _, at := range some {
				if g.pending[at].Offset >= 0 && s.Replaced(g.group, at.topic, at.partition, t.loop.Topics()) {
					g.written(at)
				}
			}
		})
	}
}

// noteWitness records that the upstream has accepted an offset in a request that was sent at the given time.
func (t *activation) noteWitness(g *remoteGroup, o group.ImportedOffset, sent time.Time) {
	if w, ok := g.witnesses[o.Topic]; ok && o.Offset < 0 && w.partition == o.Partition {
		delete(g.witnesses, o.Topic)
	}
	if id, _, known := t.loop.Topics().Topic(o.Topic); !known || id != [16]byte{} || o.Offset < 0 || !g.held() || g.group == t.OwnGroup() {
		return
	}
	if g.witnesses == nil {
		g.witnesses = map[string]witness{}
	}
	g.witnesses[o.Topic] = witness{partition: o.Partition, member: g.member, written: sent, present: sent, stored: g.witnesses[o.Topic].stored}
}

// confirmWitnesses reads the first offset that was written in a topic back.
func (t *activation) confirmWitnesses(ctx context.Context, g *remoteGroup) {
	for _, w := range g.witnesses {
		if !w.stored {
			t.missingWitnesses(ctx, g)
			return
		}
	}
}

// checkWitnesses deletes the group's offsets in topics whose witness has vanished, unless it may have expired. After
// an error nothing is concluded.
func (t *activation) checkWitnesses(ctx context.Context, g *remoteGroup) {
	maps.DeleteFunc(g.witnesses, func(_ string, w witness) bool { return w.member != g.member })
	asked, missing := time.Now(), t.missingWitnesses(ctx, g)
	if len(missing) == 0 || t.beat(ctx, g) != nil || !g.held() || t.loop.Refresh(ctx, missing, nil) != nil {
		return
	}
	for _, name := range missing {
		w := g.witnesses[name]
		delete(g.witnesses, name)
		deleted, until := 0, w.present
		if _, _, exists := t.loop.Topics().Topic(name); !exists {
			until = asked
		} else if time.Since(w.written) >= shortestRetention {
			continue
		}
		err := t.change(func(now time.Time, s *group.State) (effects group.Effects) {
			effects, deleted = s.DeleteOffsetsBefore(now, g.group, name, until)
			return effects
		})
		if err == nil && deleted > 0 {
			t.logger.Info("deleted offsets that the upstream cluster has deleted", "group", g.group, "topic", name, "partitions", deleted)
		}
	}
}

// missingWitnesses returns the topics for which the upstream reports, without an error, that it has no such offset.
func (t *activation) missingWitnesses(ctx context.Context, g *remoteGroup) (missing []string) {
	if len(g.witnesses) == 0 {
		return nil
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = g.group
	for name, w := range g.witnesses { // by name, because a request for all topics leaves out those without an ACL
		req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: name, Partitions: []int32{w.partition}})
	}
	asked := time.Now()
	response, err := t.upstream.Request(ctx, req)
	if err != nil || response.(*kmsg.OffsetFetchResponse).ErrorCode != 0 {
		return nil
	}
	for _, topic := range response.(*kmsg.OffsetFetchResponse).Topics {
		w, ok := g.witnesses[topic.Topic]
		switch {
		case !ok || len(topic.Partitions) != 1 || topic.Partitions[0].ErrorCode != 0:
		case topic.Partitions[0].Offset >= 0:
			w.present, w.stored = asked, true
			g.witnesses[topic.Topic] = w
		case w.stored:
			missing = append(missing, topic.Topic)
		}
	}
	return missing
}
