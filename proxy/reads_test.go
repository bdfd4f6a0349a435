package proxy

import (
	"context"
	"testing"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// trackerTest has a readTracker that watches t-0 from offset 40.
type trackerTest struct {
	t *testing.T
	readTracker
}

var testWatch = core.Watch{ID: 1, Topic: "t", TopicID: [16]byte{7}, Offset: 40}

func newTrackerTest(t *testing.T, isUpdate bool) *trackerTest {
	tt := &trackerTest{t: t}
	tt.setWatches([]core.Watch{testWatch}, isUpdate)
	return tt
}

func connToNode(node int32) *conn {
	c := &conn{listener: &listener{node: node}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

func (tt *trackerTest) fetch(c *conn, offset int64) {
	partitions := []kmsg.FetchRequestTopicPartition{{FetchOffset: offset}, {Partition: 1, FetchOffset: 40}}
	topics := []kmsg.FetchRequestTopic{{TopicID: testWatch.TopicID, Partitions: partitions}}
	tt.note(c, clientKey{"app", "/host"}, &kmsg.FetchRequest{Topics: topics})
}

func (tt *trackerTest) expect(start core.Start, position int64) {
	tt.t.Helper()
	want := core.Read{Watch: 1, Client: "app", Host: "/host", Start: start, Position: position}
	if got := tt.snapshot(); len(got) != 1 || got[0] != want {
		tt.t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestConsumersThatShareAClientIDHaveTheLowestPosition(t *testing.T) {
	tt := newTrackerTest(t, true)
	ours, ahead, behind := connToNode(1), connToNode(1), connToNode(1)
	tt.fetch(behind, 5)
	tt.expect(core.Elsewhere, -1)
	tt.fetch(ahead, 100)
	tt.expect(core.Elsewhere, 100)
	tt.fetch(ours, 40)
	tt.fetch(ahead, 110)
	tt.expect(core.AtTarget, 40)

	// A closed connection counts until another takes its place.
	ours.cancel()
	tt.fetch(ahead, 120)
	tt.expect(core.AtTarget, 40)
	tt.fetch(connToNode(1), 60)
	tt.expect(core.AtTarget, 60)
}

func TestPositionFollowsAPartitionToAnotherBroker(t *testing.T) {
	tt := newTrackerTest(t, true)
	tt.fetch(connToNode(1), 40)
	moved := connToNode(2)
	tt.fetch(moved, 70)
	tt.expect(core.AtTarget, 70)

	moved.cancel()
	tt.expect(core.AtTarget, 70)
	if reads := tt.snapshot(); len(reads) > 0 {
		t.Errorf("a client without connections is still reported: %+v", reads)
	}
}

func TestPositionOfThePreviousReaderIsForgotten(t *testing.T) {
	tt := newTrackerTest(t, true)
	tt.fetch(connToNode(1), 40)
	read := testWatch
	read.Reader = 1
	tt.setWatches([]core.Watch{read}, true)
	tt.expect(core.AtTarget, 40)

	read.Reader = 2
	tt.setWatches([]core.Watch{read}, true)
	tt.fetch(connToNode(1), 70)
	tt.expect(core.Elsewhere, 70)
}

// After a restart or a failover, the consumer may have begun unobserved.
func TestLateWatchDoesNotClaimAStartElsewhere(t *testing.T) {
	tt := newTrackerTest(t, false)
	tt.fetch(connToNode(1), 70)
	tt.expect(core.UnseenStart, 70)

	tt = newTrackerTest(t, true)
	tt.setWatches([]core.Watch{testWatch}, false)
	tt.fetch(connToNode(1), 70)
	tt.expect(core.UnseenStart, 70)
}

func TestOnlyANewWatchStartsAnotherRound(t *testing.T) {
	tt := newTrackerTest(t, true)
	first := tt.round.Load()
	if tt.setWatches([]core.Watch{testWatch}, true); tt.round.Load() != first {
		t.Error("the same list has started a round, which would break every fetch session again")
	}
	if tt.setWatches(nil, true); tt.isWatching() {
		t.Error("Fetch requests are still decoded without a watch")
	}
	if tt.setWatches([]core.Watch{testWatch}, true); !tt.isWatching() || tt.round.Load() == first {
		t.Error("a new watch has not started a round")
	}
}
