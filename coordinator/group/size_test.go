package group

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Bytes is within 25% of the real heap use, for many small groups, a few large ones, and long metadata.
func TestBytesEstimatesMemoryUse(t *testing.T) {
	for _, c := range []struct{ groups, partitions, metadata int }{{100_000, 1, 0}, {100, 1000, 0}, {10_000, 10, 0}, {1000, 10, 1000}} {
		before := int64(heapInUse())
		s := NewState(DefaultConfig())
		value := committedOffset{offset: 1, committedAt: 1, idConfirmedAt: 1, expiresAt: -1, topicID: [16]byte{1}, metadata: make([]byte, c.metadata)}
		for g := range c.groups {
			for p := range c.partitions {
				id := fmt.Sprintf("a-group-of-usual-length-%d", g)
				s.Apply(Record{PartitionOf(id), appendOffsetKey(nil, id, "orders", int32(p)), value.encode()})
			}
		}
		took := int64(heapInUse()) - before
		if says := s.Size().Bytes; says < took*3/4 || says > took*5/4 {
			t.Errorf("%d groups × %d offsets take %d bytes, want %d", c.groups, c.partitions, took, says)
		}
		for id, g := range s.groups {
			for _, p := range g.allOffsets() {
				s.Apply(Record{g.partition, appendOffsetKey(nil, id, "orders", p.partition), nil})
				break
			}
			if c.partitions > 1 {
				break
			}
		}
		if c.partitions == 1 && s.Size().Bytes != 0 {
			t.Errorf("an empty state takes %d bytes", s.Size().Bytes)
		}
		runtime.KeepAlive(s)
	}
}

func TestOverwritingAnOffsetDoesNotGrowState(t *testing.T) {
	w := newWorld(t, scriptConfig())
	grows := func(req kmsg.Request) bool { return w.state.MayGrow(&Input{Request: req, Topics: w.topics}) }
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = "g"
	commit := commitOf("g", "orders", 0)
	if !grows(commit) || !grows(join) {
		t.Error("a new group does not grow the state")
	}
	w.state.Apply(Record{PartitionOf("g"), appendOffsetKey(nil, "g", "orders", 0), (&committedOffset{expiresAt: -1}).encode()})
	if grows(commit) || grows(join) {
		t.Error("an existing group grows the state")
	}
	if !grows(commitOf("g", "orders", 1)) || !grows(commitOf("g", "payments", 0)) {
		t.Error("an additional offset does not grow the state")
	}
}
