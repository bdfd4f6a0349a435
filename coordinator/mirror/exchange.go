package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	readAgain   = 250 * time.Millisecond // between attempts to read a group's offsets
	readTimeout = 30 * time.Second       // of one such attempt
)

var errUnheard = errors.New("the upstream cluster has not responded yet")

// Committed is a group's kind and its committed offsets at the upstream.
type Committed struct {
	Occupants
	kafka   string // the upstream's cluster id
	unsure  bool   // the upstream does not report its kind
	Offsets []group.ImportedOffset
	// whole names the topics of which every partition was asked for, if there are any. pending are partitions whose newest offset
	// is in an open transaction, with the offset that counts until then; it is -1 where there is none.
	whole   []string
	pending map[topicPartition]group.ImportedOffset
}

type readDone = func(Committed, error)

// reading is a group whose offsets at the upstream are being read.
type reading struct {
	waiting map[*time.Timer]readDone // until their patience ends
	err     error                    // of the last attempt
}

// Read gets a group's offsets at the upstream for a request and calls done, once. While the group has other members there, or the upstream
// does not answer, it tries again until patience has ended. It gives errNoRight if that will not change.
//
// An attempt may outlast its callers: later callers get its outcome, so that even a slow upstream is heard in the end.
func (m *Mirror) Read(s *group.State, id string, req kmsg.Request, patience time.Duration, done readDone) {
	topics, unnamed := group.TopicsOf(req, m.loop.Topics()), [][16]byte(nil)
	if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok {
		if unnamed = group.UnnamedTopics(fetch, m.loop.Topics()); len(topics)+len(unnamed) == 0 {
			topics = s.CommittedTopics(id)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.reads[id]
	if r == nil {
		r = &reading{waiting: map[*time.Timer]readDone{}, err: errUnheard}
		m.reads[id] = r
		go m.attempt(id, topics, unnamed, r)
	}
	var timeout *time.Timer
	timeout = time.AfterFunc(patience, func() {
		m.mu.Lock()
		_, waits := r.waiting[timeout]
		delete(r.waiting, timeout)
		err := r.err
		m.mu.Unlock()
		if waits {
			done(Committed{}, err)
		}
	})
	r.waiting[timeout] = done
}

// attempt reads a group's offsets while somebody waits for them.
func (m *Mirror) attempt(id string, topics []string, unnamed [][16]byte, r *reading) {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), readTimeout)
		kafka := m.Config.KafkaID()
		found, err := m.readFree(ctx, id, topics, unnamed)
		found.kafka = kafka
		if !found.unsure || err != nil { // else the kind is still unknown, if it is asked again
			insisted := m.insistOnRead(id, err)
			if err != nil && !errors.Is(err, errNoRight) && (insisted >= patienceWith(err) || insisted >= unfounded && m.isWithoutGroups(ctx)) {
				m.deny(id, err)
				err = errNoRight
			}
		}
		cancel()
		if LacksRight(err) {
			m.deny(id, err)
		}
		final := err == nil || errors.Is(err, errNoRight) || errors.As(err, new(OtherTypeError))
		m.mu.Lock()
		if i := m.insisting[id]; i != nil && err == nil {
			i.err = nil
		}
		waiting := r.waiting
		if r.err = err; final || len(waiting) == 0 {
			r.waiting = nil
			delete(m.reads, id)
			m.mu.Unlock()
			for timeout, done := range waiting {
				timeout.Stop()
				done(found, err)
			}
			return
		}
		m.mu.Unlock()
		time.Sleep(readAgain)
	}
}

// took notes a group that has been taken over. One that had offsets here before keeps them, and the upstream may have others.
func (m *Mirror) took(id string, before bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recall(id, before)
	delete(m.occupied, id)
	m.count()
	m.hurry()
}

// recall makes the mirror's goroutine handle a group. The caller holds mu.
func (m *Mirror) recall(id string, differs bool) {
	if m.imported == nil {
		m.imported = map[string]bool{}
	}
	m.imported[id] = m.imported[id] || differs
}

func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// readFree gives the offsets of a group without other members. It also asks the upstream for the topics. For a group that is
// already at home here only a transaction's outcome matters, even if others use its id there.
func (m *Mirror) readFree(ctx context.Context, id string, topics []string, unnamed [][16]byte) (Committed, error) {
	ours := false
	m.look(func(s *group.State) { ours = s.IsImported(id, m.Config.KafkaID()) })
	if ours {
		found, err := m.fetchWhole(ctx, id, topics, unnamed)
		if err == nil && found.whole == nil && len(topics)+len(unnamed) > 0 { // else it would be asked again and again
			err = errUnheard
		}
		return found, err
	}
	who, err := m.occupantsOf(ctx, id, m.Instance())
	unsure := isAnswer(err) && m.insist(id, err) >= insists/2
	if unsure { // its offsets can be read all the same
		err = nil
	}
	if err == nil && who.Bars() {
		err = OtherTypeError{who}
	} else if err == nil {
		err = m.occupy(id, who.Members, len(who.Members) > 0 && len(m.holders(ctx, id)) == len(who.Members))
	}
	if err != nil {
		return Committed{}, err
	}
	found, err := m.fetchWhole(ctx, id, topics, unnamed)
	found.Occupants, found.unsure = who, unsure
	unguarded, outcomes := false, []group.ImportedOffset(nil)
	m.look(func(s *group.State) {
		if unguarded = s.Unguarded(id) && s.Surpassed(id, found.Offsets); unguarded {
			for _, o := range found.Offsets {
				if !s.Holds(id, o.Topic, o.Partition) || s.IsTaken(id, o.Topic, o.Partition) { // we never wrote an offset there
					outcomes = append(outcomes, o)
				}
			}
		}
	})
	if err == nil && unguarded && len(found.Offsets) > 0 {
		found.Offsets, err = m.others(ctx, id, found.Offsets)
		found.Offsets = append(found.Offsets, outcomes...)
	}
	return found, err
}

// others gives those of a group's offsets at the upstream that we did not write. A placeholder that is still in the group has
// kept everybody out.
func (m *Mirror) others(ctx context.Context, id string, offsets []group.ImportedOffset) ([]group.ImportedOffset, error) {
	members, err := m.membersOf(ctx, id)
	if err != nil || len(members) > 0 {
		return nil, err
	}
	commits, err := m.loop.Commits(id)
	if err != nil {
		return nil, err
	}
	highest := map[topicPartition]int64{} // the log does not keep every commit, so one that it lacks may still be ours
	for _, c := range commits {
		highest[topicPartition{c.Topic, c.Partition}] = max(highest[topicPartition{c.Topic, c.Partition}], c.Offset)
	}
	offsets = slices.DeleteFunc(offsets, func(o group.ImportedOffset) bool {
		at, ok := highest[topicPartition{o.Topic, o.Partition}]
		return ok && o.Offset <= at
	})
	return offsets, nil
}

// isWithoutGroups says that the upstream seems to have no topic of committed offsets: some hide theirs. It is used where there is
// no coordinator: Kafka cannot create the topic with fewer brokers than it is to have replicas.
func (m *Mirror) isWithoutGroups(ctx context.Context) bool {
	req := kmsg.NewPtrMetadataRequest()
	topic, name := kmsg.NewMetadataRequestTopic(), group.OffsetsTopic
	topic.Topic = &name
	req.Topics = append(req.Topics, topic)
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return false
	}
	topics := response.(*kmsg.MetadataResponse).Topics
	return len(topics) == 1 && topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code
}

// fetch gives all offsets that a group has committed at the upstream, without those pending in a transaction.
func (m *Mirror) fetch(ctx context.Context, id string) ([]group.ImportedOffset, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = id
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return nil, markNoRight(err)
	}
	return m.shared(id, response)
}

// shared gives those offsets in the answer to an offset fetch that mean the same here and at the upstream.
func (m *Mirror) shared(id string, response kmsg.Response) ([]group.ImportedOffset, error) {
	offsets, err := OffsetsOf(response.(*kmsg.OffsetFetchResponse))
	if id == m.OwnGroup() { // its mark is no position
		return offsets, err
	}
	return slices.DeleteFunc(offsets, func(o group.ImportedOffset) bool { return m.isOwn(o.Topic) }), err
}

// isOwn says that a topic is another log here than at the upstream.
func (m *Mirror) isOwn(topic string) bool { return m.Config.OwnTopic && topic == group.OffsetsTopic }

// fetchWhole is fetch with the ids of the topics, as far as the upstream gives them: a group must not begin in the middle of
// a recreated topic. It also gives the pending offsets in these topics and in those where the group has offsets: an answer
// for all topics omits partitions with nothing else (OffsetMetadataManager.fetchAllOffsets).
func (m *Mirror) fetchWhole(ctx context.Context, id string, names []string, unnamed [][16]byte) (found Committed, err error) {
	found.Offsets, err = m.fetch(ctx, id)
	names, topics := slices.Clone(names), m.loop.Topics()
	for _, o := range found.Offsets {
		names = append(names, o.Topic)
	}
	if names = once(names); err != nil || len(names)+len(unnamed) == 0 || m.loop.Refresh(ctx, names, unnamed) != nil {
		return found, err
	}
	for _, id := range unnamed {
		if name, known := topics.TopicName(id); known {
			names = append(names, name)
		} else {
			found.whole = append(found.whole, string(id[:])) // there is no such topic
		}
	}
	names = once(names)
	found.whole = append(found.whole, names...)
	if err = m.fetchStable(ctx, id, names, &found); isAnswer(err) && m.insist(id, err) >= insists/2 { // its offsets can be read all the same
		err = nil
	}
	for i := range found.Offsets {
		found.Offsets[i].TopicID, _, _ = topics.Topic(found.Offsets[i].Topic)
	}
	return found, err
}

// fetchStable asks for each partition of the topics by name.
func (m *Mirror) fetchStable(ctx context.Context, id string, names []string, found *Committed) error {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.RequireStable = id, true
	for _, name := range names {
		_, partitions, known := m.loop.Topics().Topic(name)
		if !known || m.isOwn(name) {
			continue
		}
		t := kmsg.OffsetFetchRequestTopic{Topic: name, Partitions: make([]int32, partitions)}
		for p := range t.Partitions {
			t.Partitions[p] = int32(p)
		}
		req.Topics = append(req.Topics, t)
	}
	if len(req.Topics) == 0 {
		return nil
	}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return markNoRight(err)
	}
	fetched := response.(*kmsg.OffsetFetchResponse)
	if err := codeError(fetched.ErrorCode); err != nil && fetched.ErrorCode != kerr.GroupIDNotFound.Code {
		return err
	}
	at := map[topicPartition]int{}
	for i, o := range found.Offsets {
		at[topicPartition{o.Topic, o.Partition}] = i
	}
	for _, t := range fetched.Topics {
		for _, p := range t.Partitions {
			o := importedOf(t.Topic, &p)
			i, known := at[topicPartition{o.Topic, o.Partition}]
			switch {
			case p.ErrorCode == kerr.UnstableOffsetCommit.Code:
				if found.pending == nil {
					found.pending = map[topicPartition]group.ImportedOffset{}
				}
				if o.Offset = -1; known {
					found.Offsets[i].Pending = true
					o = found.Offsets[i]
				}
				found.pending[topicPartition{o.Topic, o.Partition}] = o
			case p.ErrorCode != 0 || p.Offset < 0: // the answer for all topics counts
			case known:
				found.Offsets[i] = o
			default: // committed a moment ago
				found.Offsets = append(found.Offsets, o)
			}
		}
	}
	return nil
}

// OffsetsOf reads a response of at most version 7.
func OffsetsOf(resp *kmsg.OffsetFetchResponse) ([]group.ImportedOffset, error) {
	if err := codeError(resp.ErrorCode); err != nil && resp.ErrorCode != kerr.GroupIDNotFound.Code { // a missing group has no offsets either
		return nil, err
	}
	var offsets []group.ImportedOffset
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := codeError(p.ErrorCode); err != nil {
				return nil, fmt.Errorf("%s-%d: %w", t.Topic, p.Partition, err)
			}
			offsets = append(offsets, importedOf(t.Topic, &p))
		}
	}
	return offsets, nil
}

func importedOf(topic string, p *kmsg.OffsetFetchResponseTopicPartition) group.ImportedOffset {
	o := group.ImportedOffset{Topic: topic, Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch}
	if p.Metadata != nil {
		o.Metadata = *p.Metadata
	}
	return o
}

func once(ids []string) []string {
	if len(ids) < 2 {
		return ids
	}
	return slices.Compact(slices.Sorted(slices.Values(ids)))
}
