package mirror

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Offsets committed here are written to the upstream, and offsets deleted here are deleted there.

// Kafka keeps the offsets of one request in one batch, which may be as large as a record of its topic (max.message.bytes: 1 MB).
const (
	commitAtOnce = 2000      // offsets in one request
	commitBytes  = 256 << 10 // and their approximate size
	offsetBytes  = 100       // each, besides names and metadata
)

// settle updates the upstream's offsets of one group.
func (t *activation) settle(ctx context.Context, g *remoteGroup) {
	if g.held() && !g.beatAt.After(time.Now()) {
		if err := t.beat(ctx, g); err != nil {
			t.failed(g, err)
			return
		}
		if g.retry.After(time.Now()) {
			return
		}
	}
	if g.waits {
		return
	}
	if err := t.update(ctx, g); err != nil {
		t.failed(g, err)
		t.logger.Debug("failed to mirror offsets", "group", g.group, "err", err)
	}
}

// update finds out which offsets the upstream lacks, if that is not known, and writes them.
func (t *activation) update(ctx context.Context, g *remoteGroup) error {
	if g.marker {
		if err := t.greet(ctx, g); err != nil {
			return err
		}
	}
	if g.mode != MirrorOffsets || g.foreign() {
		g.compare = false
		g.drop()
		return nil
	}
	t.checkWitnesses(ctx, g)
	if g.lapsed {
		if err := t.findLapsed(ctx, g); err != nil {
			return err
		}
	}
	if g.compare {
		if err := t.difference(ctx, g); err != nil {
			return err
		}
		g.compare, g.refresh = false, false
		if g.gone {
			return nil
		}
	}
	if g.group == t.OwnGroup() && !g.held() && !t.ended {
		return nil // it is written under its claim: a marker without a claim means that nobody is active
	}
	g.untaken = nil
	if len(g.pending) == 0 && g.deleted == 0 {
		if g.failures = 0; g.held() {
			t.well(g)
		}
		return nil
	}
	t.dropReplaced(ctx, g)
	for vacated := g.held(); len(g.pending) > 0; {
		code, err := t.commit(ctx, g)
		if err == nil && code == kerr.UnknownMemberID.Code && !vacated { // perhaps the placeholder of an earlier activation
			vacated = true
			if err = t.vacate(ctx, g); err == nil {
				continue
			}
		}
		if err != nil || code != 0 {
			return err
		}
	}
	g.wrote = time.Now()
	t.confirmWitnesses(ctx, g)
	if g.deleted != 0 {
		if err := t.deleteGone(ctx, g); err != nil {
			return err
		}
	}
	switch {
	case g.gone: // so are the offsets that the upstream has not accepted
	case errors.Is(g.untaken, kerr.TopicAuthorizationFailed):
		t.conflict(g, errUntaken.Error())
		return nil
	case g.untaken != nil:
		return g.untaken
	}
	g.failures = 0
	t.well(g)
	return nil
}

// findLapsed checks whether the placeholder of an earlier activation is still in a group. If not, others may have continued the
// group, and their offsets are to be taken over.
func (t *activation) findLapsed(ctx context.Context, g *remoteGroup) error {
	if !g.held() {
		holders, err := t.membersOf(ctx, g.group)
		if err != nil {
			return err
		}
		if len(holders) == 0 {
			if err := t.change(func(now time.Time, s *group.State) group.Effects { return s.UnguardOne(now, g.group, t.began) }); err != nil {
				return err
			}
		}
	}
	g.lapsed = false
	return nil
}

// difference fills pending with the offsets that the upstream lacks or has differently. Offsets that only the upstream has
// are left alone, unless something was deleted here or ours is for the topic's predecessor: then theirs is as well, written
// a moment too late.
func (t *activation) difference(ctx context.Context, g *remoteGroup) error {
	exists := true
	t.look(func(s *group.State) { exists, _ = s.Exists(g.group); g.deleted = s.Deleted(g.group) })
	if g.deleted != 0 && !exists && !g.held() {
		// Others may have continued the group there, and their commits belong to them.
		if who, err := t.occupantsOf(ctx, g.group, t.Instance()); err == nil && len(who.Members) > 0 {
			g.drop()
			return t.forget(g)
		}
	}
	theirs, err := t.fetch(ctx, g.group)
	if errors.Is(err, errNoRight) {
		t.deny(g.group, err)
	}
	if err != nil {
		return err
	}
	if g.deleted != 0 && !exists && g.deleted < t.began.UnixMilli() { // nor offsets committed while no sidecar was there
		if others, err := t.others(ctx, g.group, slices.DeleteFunc(slices.Clone(theirs), func(o group.ImportedOffset) bool { return o.Offset < 0 })); err != nil {
			return err
		} else if len(others) > 0 {
			g.drop()
			return t.forget(g)
		}
	}
	ours, err := t.own(ctx, g.group)
	if err != nil {
		return err
	}
	g.unguarded = false
	g.topics = map[string][16]byte{}
	for _, o := range ours {
		g.topics[o.Topic], _, _ = t.loop.Topics().Topic(o.Topic)
	}
	g.drop() // ours are the newest, or their topic has been recreated
	has := map[topicPartition]group.ImportedOffset{}
	for _, o := range theirs {
		has[topicPartition{o.Topic, o.Partition}] = o
	}
	if ours, err = t.committedHere(g, ours, has); err != nil {
		return err
	}
	for _, o := range ours {
		at := topicPartition{o.Topic, o.Partition}
		if there, ok := has[at]; g.refresh || !ok || there.Offset != o.Offset || there.Metadata != o.Metadata {
			g.put(o)
		}
		delete(has, at)
	}
	maps.DeleteFunc(has, func(_ topicPartition, o group.ImportedOffset) bool { return o.Offset < 0 })
	if len(has) > 0 && g.deleted == 0 {
		t.look(func(s *group.State) {
			maps.DeleteFunc(has, func(_ topicPartition, o group.ImportedOffset) bool { return !s.Holds(g.group, o.Topic, o.Partition) })
		})
	}
	for _, o := range has {
		g.put(group.ImportedOffset{Topic: o.Topic, Partition: o.Partition, Offset: -1, LeaderEpoch: -1})
	}
	return nil
}

// committedHere gives those of a group's own offsets that did not come from the upstream, and removes the others from has.
// Writing back an offset that was taken over would undo a transaction there, whose outcome counts.
func (t *activation) committedHere(g *remoteGroup, ours []group.ImportedOffset, has map[topicPartition]group.ImportedOffset) ([]group.ImportedOffset, error) {
	var newer []group.ImportedOffset
	looked := t.look(func(s *group.State) {
		ours = slices.DeleteFunc(ours, func(o group.ImportedOffset) bool {
			at := topicPartition{o.Topic, o.Partition}
			there, ok := has[at]
			if !ok || there.Offset < 0 || !s.IsTaken(g.group, o.Topic, o.Partition) {
				return false
			}
			if delete(has, at); there.Offset != o.Offset || there.Metadata != o.Metadata {
				there.TopicID, _, _ = t.loop.Topics().Topic(o.Topic)
				newer = append(newer, there)
			}
			return true
		})
	})
	if !looked {
		return nil, errEnded
	}
	if len(newer) == 0 {
		return ours, nil
	}
	return ours, t.change(func(now time.Time, s *group.State) group.Effects { return s.Settle(now, g.group, newer) })
}

// own gives the replicated offsets that the group has committed here, as any client gets them.
func (t *activation) own(ctx context.Context, id string) ([]group.ImportedOffset, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group = 7, id
	response, err := t.ask(ctx, req)
	if err != nil {
		return nil, err
	}
	return t.shared(id, response)
}

// ask sends a request to our own coordinator.
func (t *activation) ask(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return t.loop.Ask(ctx, t.term, t.Instance(), req)
}

// commit writes some pending offsets, as the placeholder if the claim is held, and gives the error code if the upstream
// has refused them all. An offset deleted here is written as the one that stands for none.
func (t *activation) commit(ctx context.Context, g *remoteGroup) (code int16, err error) {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation = g.group, -1
	if g.held() {
		instance := t.Instance()
		req.MemberID, req.Generation, req.InstanceID = g.member, g.generation, &instance
	}
	topics := map[string]int{}
	n, size, room := 0, 0, cmp.Or(g.room, commitBytes)
	for at, o := range g.pending {
		more := offsetBytes + len(g.group) + len(at.topic) + len(o.Metadata)
		if n == commitAtOnce || n > 0 && size+more > room {
			break
		}
		n, size = n+1, size+more
		i, ok := topics[at.topic]
		if !ok {
			i = len(req.Topics)
			topics[at.topic] = i
			topic := kmsg.NewOffsetCommitRequestTopic()
			topic.Topic = at.topic
			req.Topics = append(req.Topics, topic)
		}
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset, p.LeaderEpoch, p.Metadata = at.partition, o.Offset, o.LeaderEpoch, &o.Metadata
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	sent := time.Now()
	response, err := t.upstream.Request(ctx, req)
	if err != nil {
		if LacksRight(err) {
			t.deny(g.group, err)
		}
		// The request may still arrive, after a newer one: Kafka refuses it once its member has left.
		t.lose(g)
		g.joinAt = time.Now()
		return 0, err
	}
	for _, topic := range response.(*kmsg.OffsetCommitResponse).Topics {
		for _, p := range topic.Partitions {
			at := topicPartition{topic.Topic, p.Partition}
			o := g.pending[at]
			switch code := p.ErrorCode; {
			case code == 0:
				t.metrics.Add(tracing.MirroredOffsets, 1)
				t.noteWitness(g, o, sent)
				g.written(at)
			case code == kerr.UnknownTopicOrPartition.Code && g.group == t.OwnGroup():
				g.written(at)
				if err := t.markElsewhere(g, o); err != nil {
					g.put(o)
					return 0, err
				}
			case code == kerr.UnknownTopicOrPartition.Code, code == kerr.TopicAuthorizationFailed.Code && g.group != t.OwnGroup():
				g.written(at)
				_, partitions, known := t.loop.Topics().Topic(at.topic)
				if code == kerr.TopicAuthorizationFailed.Code || known && at.partition < partitions { // else it was deleted there
					g.untaken = kerr.ErrorForCode(code)
				}
			case code == kerr.InvalidCommitOffsetSize.Code && n > 1: // its batches are smaller
				g.room = size / 2
				return 0, nil
			case (code == kerr.OffsetMetadataTooLarge.Code || code == kerr.InvalidCommitOffsetSize.Code) && o.Metadata != "":
				o.Metadata = "" // its limit is lower than ours
				g.put(o)
			default:
				t.refused(g, p.ErrorCode)
				return p.ErrorCode, nil
			}
		}
	}
	t.allow(g.group)
	return 0, nil
}

// deleteGone deletes a group at the upstream that was deleted here. If the group still exists, only offsets were deleted.
func (t *activation) deleteGone(ctx context.Context, g *remoteGroup) error {
	describe := kmsg.NewPtrDescribeGroupsRequest()
	describe.Version, describe.Groups = 5, []string{g.group}
	response, err := t.ask(ctx, describe)
	if err != nil {
		return err
	}
	if groups := response.(*kmsg.DescribeGroupsResponse).Groups; len(groups) != 1 || groups[0].State != "Dead" {
		return t.forget(g)
	}
	if err := t.vacate(ctx, g); err != nil {
		return err
	}
	remove := kmsg.NewPtrDeleteGroupsRequest()
	remove.Groups = []string{g.group}
	if response, err = t.upstream.Request(ctx, remove); err != nil {
		return err
	}
	deleted := response.(*kmsg.DeleteGroupsResponse).Groups
	if len(deleted) != 1 {
		return errors.New("the upstream DeleteGroups response does not match the request")
	}
	switch code := deleted[0].ErrorCode; code {
	case 0, kerr.GroupIDNotFound.Code:
	case kerr.GroupAuthorizationFailed.Code: // that needs a right of its own; without offsets the group ends there by itself
		if g.untaken != nil { // but it has some
			g.deleted = 0
			return nil
		}
	default:
		return kerr.ErrorForCode(code)
	}
	return t.forget(g)
}

// forget notes that the upstream knows of the group's deletions.
func (t *activation) forget(g *remoteGroup) error {
	until := g.deleted
	g.deleted = 0
	return t.change(func(now time.Time, s *group.State) group.Effects {
		effects := s.Forget(now, g.group, until)
		delete(t.takeovers.asked, g.group) // its mark may be gone: the next user needs a new one
		g.gone = !s.Used(g.group)          // else somebody uses it again
		return effects
	})
}
