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

func noMembers(clientKey, string) []clientKey { return nil }

func openConn() *conn {
	c := &conn{}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

func (tt *trackerTest) fetch(c *conn, offset int64) {
	partitions := []kmsg.FetchRequestTopicPartition{{FetchOffset: offset}, {Partition: 1, FetchOffset: 40}}
	topics := []kmsg.FetchRequestTopic{{TopicID: testWatch.TopicID, Partitions: partitions}}
	tt.note(c, clientKey{"app", "/host"}, &kmsg.FetchRequest{Topics: topics}, func(string) bool { return true })
}

func (tt *trackerTest) expect(start core.Start, position int64) {
	tt.t.Helper()
	want := core.Read{Watch: 1, Client: "app", Host: "/host", Start: start, Position: position}
	if got := tt.snapshot(noMembers); len(got) != 1 || got[0] != want {
		tt.t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestOnlyTheFirstRequestOfAConnectionShowsWhereItBegan(t *testing.T) {
	tt := newTrackerTest(t, true)
	ours, ahead, behind := openConn(), openConn(), openConn()
	tt.fetch(behind, 5)
	tt.fetch(behind, 40)
	tt.fetch(ahead, 100)
	tt.expect(core.Elsewhere, -1)

	tt.fetch(ours, 40)
	tt.expect(core.AtTarget, 40)
	tt.fetch(ours, 60)
	tt.expect(core.AtTarget, 60)
}

func TestConsumerMayBeginPastTheTargetIfNothingMovesBack(t *testing.T) {
	tt := newTrackerTest(t, true)
	skip := testWatch
	skip.AllowsLater = true
	tt.setWatches([]core.Watch{skip}, true)

	tt.fetch(openConn(), 39)
	tt.expect(core.Elsewhere, -1)
	tt.fetch(openConn(), 41)
	tt.expect(core.AtTarget, 41)
}

func TestClosedConnectionIsReportedOnceMore(t *testing.T) {
	tt := newTrackerTest(t, true)
	c := openConn()
	tt.fetch(c, 40)
	c.cancel()
	tt.expect(core.AtTarget, 40)
	if reads := tt.snapshot(noMembers); len(reads) > 0 {
		t.Errorf("a client without connections is still reported: %+v", reads)
	}
}

// An evicted member reads on at its old position until it notices.
func TestRequestsBeforeTheAssignmentDoNotCount(t *testing.T) {
	tt := newTrackerTest(t, true)
	c := openConn()
	tt.fetch(c, 100)

	assigned := testWatch
	assigned.Reader = 1
	tt.setWatches([]core.Watch{assigned}, true)
	tt.fetch(c, 40)
	tt.expect(core.AtTarget, 40)
}

// After a restart or a failover, the consumer may have begun unobserved.
func TestLateWatchDoesNotClaimAStartElsewhere(t *testing.T) {
	tt := newTrackerTest(t, false)
	tt.fetch(openConn(), 70)
	tt.expect(core.UnseenStart, -1)

	tt = newTrackerTest(t, true)
	tt.setWatches([]core.Watch{testWatch}, false)
	tt.fetch(openConn(), 70)
	tt.expect(core.UnseenStart, -1)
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
