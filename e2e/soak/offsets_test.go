package soak

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"testing"
)

// offsetHistory checks that no acknowledged commit is lost. A fetch must return the offset of some commit, and not of
// one that an acknowledged commit had replaced before the fetch was sent. A commit whose outcome is unknown may take
// effect at any time.
type offsetHistory struct {
	mu         sync.Mutex
	clock      int // counts events
	partitions map[groupPartition]*partitionHistory
	rounds     [2]int // when the previous round and this one started
}

type groupPartition struct {
	group     string
	partition int32
}

func (p groupPartition) String() string { return fmt.Sprintf("%s/%d", p.group, p.partition) }

type partitionHistory struct {
	commits map[int64][]*commit // by offset
	latest  []*commit           // finished and not replaced
	// mirrored is when a commit was sent that Kafka is known to have had. No recovery may go back behind that one.
	mirrored int

	// A recovery takes Kafka's offset if that is lower, also in place of the commits that it has acknowledged while it
	// could not reach Kafka. It has done so by the time that Kafka has one of those.
	recovered int     // when the last recovery was
	inKafka   []int64 // the offsets that Kafka may have had then
	compared  int     // when Kafka was first seen with a later commit
}

// commit has the times of one commit. A time is 0 until it has happened.
type commit struct {
	of                       *partitionHistory
	offset                   int64
	sent, finished, replaced int
}

// now returns the time to pass to checkFetch for a fetch that is about to be sent.
func (h *offsetHistory) now() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	return h.clock
}

func (h *offsetHistory) partition(p groupPartition) *partitionHistory {
	if h.partitions == nil {
		h.partitions = map[groupPartition]*partitionHistory{}
	}
	if h.partitions[p] == nil {
		none := &commit{offset: -1}
		h.partitions[p] = &partitionHistory{commits: map[int64][]*commit{-1: {none}}, latest: []*commit{none}}
	}
	return h.partitions[p]
}

// send records a commit that is about to be sent.
func (h *offsetHistory) send(p groupPartition, offset int64) *commit {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	c := &commit{of: h.partition(p), offset: offset, sent: h.clock}
	c.of.commits[offset] = append(c.of.commits[offset], c)
	return c
}

// acknowledge records that c has succeeded.
func (h *offsetHistory) acknowledge(c *commit) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	c.finished = h.clock
	for _, older := range c.of.latest {
		if older.finished < c.sent {
			older.replaced = h.clock
		}
	}
	c.of.latest = append(slices.DeleteFunc(c.of.latest, func(o *commit) bool { return o.replaced > 0 }), c)
}

// reject records that c got an error, or that a seek may have held it back. It may still have been stored, in the first
// case just before a failover, so a fetch may return it until a later commit is acknowledged.
func (h *offsetHistory) reject(c *commit) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clock++
	c.finished = h.clock
	c.of.latest = slices.Insert(c.of.latest, 0, c) // checkFetch names the last element as the last acknowledged commit
}

func (h *offsetHistory) startRound() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.rounds = [2]int{h.rounds[1], h.clock}
}

// seenUpstream records that Kafka has returned an offset. If several commits had it, the first one counts.
func (h *offsetHistory) seenUpstream(p groupPartition, offset int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	history := h.partition(p)
	if commits := history.commits[offset]; len(commits) > 0 {
		history.mirrored = max(history.mirrored, commits[0].sent)
	}
	if history.compared == 0 && history.mirrored > history.recovered {
		h.clock++
		history.compared = h.clock
	}
}

// lowestCurrent returns the lowest offset of the finished commits that a fetch may return.
func (h *offsetHistory) lowestCurrent(p groupPartition) int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.MinFunc(h.partition(p).latest, func(a, b *commit) int { return cmp.Compare(a.offset, b.offset) }).offset
}

// recover allows the loss of the commits that were not seen in Kafka. Those from before the previous round must have
// reached it in any case.
func (h *offsetHistory) recover() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.partitions {
		for _, commits := range p.commits {
			for _, c := range commits {
				if c.replaced > h.rounds[0] && c.finished >= p.mirrored {
					c.replaced, p.latest = 0, slices.Insert(p.latest, 0, c)
				}
			}
		}

		p.recovered, p.inKafka, p.compared = h.clock, nil, 0
		for _, c := range p.latest {
			p.inKafka = append(p.inKafka, c.offset)
		}
	}
}

// checkFetch returns an error if a fetch that was sent at the given time must not return offset.
func (h *offsetHistory) checkFetch(p groupPartition, sent int, offset int64) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	history := h.partition(p)
	if slices.ContainsFunc(history.commits[offset], func(c *commit) bool { return c.replaced == 0 || c.replaced > sent }) {
		return nil
	}

	last := history.latest[len(history.latest)-1].offset
	isUncompared := history.compared == 0 || history.compared > sent
	if isUncompared && offset < last && slices.Contains(history.inKafka, offset) {
		return nil
	}
	return fmt.Errorf("a fetch of %s returned offset %d, but the last acknowledged commit is %d", p, offset, last)
}

func TestOffsetHistoryFindsLostCommits(t *testing.T) {
	var h offsetHistory
	p := groupPartition{"g", 0}
	want := func(sent int, allowed ...int64) {
		t.Helper()
		for offset := int64(-1); offset < 7; offset++ {
			if err := h.checkFetch(p, sent, offset); (err == nil) != slices.Contains(allowed, offset) {
				t.Errorf("offset %d: got %v, want only %v to be allowed", offset, err, allowed)
			}
		}
	}
	want(h.now(), -1)
	first, early := h.send(p, 1), h.now()
	want(early, -1, 1)
	h.acknowledge(first)
	want(early, -1, 1)
	want(h.now(), 1)

	second, third := h.send(p, 2), h.send(p, 3) // concurrent, so either may be the last
	h.acknowledge(third)
	h.acknowledge(second)
	want(h.now(), 2, 3)

	h.send(p, 4) // its response is lost
	h.acknowledge(h.send(p, 5))
	want(h.now(), 4, 5)

	h.reject(h.send(p, 0))
	want(h.now(), 0, 4, 5)
	h.acknowledge(h.send(p, 1))
	want(h.now(), 1, 4)

	h.startRound()
	h.acknowledge(h.send(p, 2))
	h.startRound()
	h.recover()
	want(h.now(), 1, 2, 4)
	h.acknowledge(h.send(p, 6))
	want(h.now(), 1, 2, 4, 6) // until Kafka has a commit from after the recovery
	early = h.now()
	h.seenUpstream(p, 6)
	want(early, 1, 2, 4, 6)
	want(h.now(), 4, 6)

	h.startRound()
	h.startRound()
	h.recover()
	h.acknowledge(h.send(p, 5))
	want(h.now(), 4, 5) // a recovery never takes a higher offset
}

func TestRecoveryMayLoseOnlyUnmirroredCommits(t *testing.T) {
	var h offsetHistory
	p := groupPartition{"g", 0}
	for offset := range int64(4) {
		h.acknowledge(h.send(p, offset))
	}
	h.seenUpstream(p, 2)
	h.recover()

	for offset := int64(-1); offset < 4; offset++ {
		err := h.checkFetch(p, h.now(), offset)
		if isAllowed := offset >= 2; isAllowed != (err == nil) {
			t.Errorf("offset %d: got %v", offset, err)
		}
	}
}
