package proxy

import (
	"testing"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestBeginningNeedsAListedOffsetAndAFirstFetch(t *testing.T) {
	a, b := new(conn), new(conn)
	start := func(c *conn) listedOffset { return listedOffset{core.Beginning{Offset: 2, FromStart: true}, c} }
	end := func(c *conn) listedOffset { return listedOffset{core.Beginning{Offset: 9}, c} }
	type fetches = map[*conn]int64
	atStart, atEnd, unknown := start(a).Beginning, end(a).Beginning, core.UnknownBeginning

	for name, c := range map[string]struct {
		listed  []listedOffset
		fetched fetches
		want    core.Beginning
	}{
		"latest":                           {[]listedOffset{end(a)}, fetches{a: 9}, atEnd},
		"earliest, with its own fetcher":   {[]listedOffset{start(a)}, fetches{b: 2}, atStart},
		"asks for both ends":               {[]listedOffset{start(a), end(a)}, fetches{a: 2}, atStart},
		"starts again on a new connection": {[]listedOffset{start(a), end(a), start(b), end(b)}, fetches{a: 9, b: 9}, atEnd},
		"reconnects later":                 {[]listedOffset{start(a)}, fetches{a: 2, b: 5}, atStart},
		"has not fetched":                  {[]listedOffset{end(a)}, nil, unknown},
		"has not asked":                    {nil, fetches{a: 9}, unknown},
		"seeks by itself":                  {[]listedOffset{end(a)}, fetches{a: 5}, unknown},
		"seeks by itself, and reconnects":  {[]listedOffset{end(a)}, fetches{a: 5, b: 9}, unknown},
		"only its namesake has fetched":    {[]listedOffset{start(a), end(b)}, fetches{b: 9}, unknown},
		"its namesake begins elsewhere":    {[]listedOffset{start(a), end(a), start(b), end(b)}, fetches{a: 2, b: 9}, unknown},
	} {
		if got := (&evidence{listed: c.listed, firstFetches: c.fetched}).judge(); got != c.want {
			t.Errorf("%s: the beginning is %+v, want %+v", name, got, c.want)
		}
	}
}

func TestBeginningOutlastsManyReconnections(t *testing.T) {
	e := evidence{firstFetches: map[*conn]int64{}}
	for range 3 * maxEvidence {
		c := new(conn)
		e.noteListed(listedOffset{core.Beginning{Offset: 2, FromStart: true}, c})
		e.noteListed(listedOffset{core.Beginning{Offset: 9}, c})
		e.noteFetch(c, 9)
	}
	if got := e.judge(); got.Offset != 9 {
		t.Errorf("the beginning is %+v, want 9", got)
	}
	if e.noteFetch(new(conn), 2); e.judge().IsKnown() {
		t.Errorf("the beginning is %+v, although a Fetch elsewhere did not fit into the evidence", e.judge())
	}
}

// trackedClient is a member whose topic t has the id 1, and is told of no offset in t-0.
type trackedClient struct {
	beginningTracker
	conn   *conn
	opened map[beginningKey]*beginning
}

var trackedPartition = beginningKey{"g", core.Partition{Topic: "t"}}

func (c *trackedClient) join() {
	c.conn = new(conn)
	c.noteNewMember(clientKey{}, "g")
	c.opened = c.noteNoOffsets(clientKey{}, []beginningKey{trackedPartition}, time.Now())
}

func (c *trackedClient) lookUpTopic() {
	c.noteTopics(clientKey{}, c.opened, map[string][16]byte{"t": {1}})
}

func (c *trackedClient) begin(offset int64) { c.beginAt(offset, time.Now()) }

func (c *trackedClient) beginAt(offset int64, now time.Time) {
	c.with(clientKey{}, func(b *beginner) {
		b.noteListed(trackedPartition.Partition, listedOffset{core.Beginning{Offset: offset}, c.conn}, now)
		fetch := connPartition{c.conn, fetchedPartition{topicID: [16]byte{1}}}
		b.keepEarlyFetch(fetch, offset)
		b.noteFetch(fetch, offset, now)
	})
}

func (c *trackedClient) expect(t *testing.T, want int64) {
	t.Helper()
	if report := c.report(time.Now()); len(report) != 1 || report[0].Offsets[0] != want {
		t.Errorf("the report is %+v, want the offset %d", report, want)
	}
}

func TestFetchByTopicIDCountsBeforeTheTopicIsLookedUp(t *testing.T) {
	var c trackedClient
	c.join()
	c.begin(7)
	c.expect(t, -1)
	c.lookUpTopic()
	c.expect(t, 7)
}

// The earlier member may still be reading, and the new beginning may be its lag report.
func TestNewMemberWithTheSameClientIDOnlyLowersABeginning(t *testing.T) {
	var c trackedClient
	for _, step := range []struct{ offset, want int64 }{{7, 7}, {9, 7}, {3, 3}} {
		c.join()
		c.lookUpTopic()
		c.expect(t, -1)
		c.begin(step.offset)
		c.expect(t, step.want)
	}
}

// kafka-go asks for both ends of the log whenever it reconnects, and then fetches from where it was.
func TestLaterConnectionDoesNotUnsettleABeginning(t *testing.T) {
	for delay, want := range map[time.Duration]int64{0: -1, settleTime: 7} {
		var c trackedClient
		c.join()
		c.lookUpTopic()
		now := time.Now()
		c.beginAt(7, now)
		c.conn = new(conn)
		c.beginAt(8, now.Add(delay))
		c.expect(t, want)
	}
}

func TestRequestsAreDecodedOnlyUntilABeginningIsSettled(t *testing.T) {
	for _, test := range []struct {
		begins, commits bool
		closesAfter     time.Duration
		wantKept        int
	}{{false, false, beginningWindow, 1}, {true, false, settleTime, 1}, {true, true, 0, 0}} {
		var c trackedClient
		c.join()
		c.lookUpTopic()
		if test.begins {
			c.begin(7)
		}
		if test.commits {
			c.with(clientKey{}, func(b *beginner) { b.noteOffset(trackedPartition) })
		}

		if c.report(time.Now().Add(test.closesAfter)); c.hasOpenWindow.Load() {
			t.Errorf("%+v: the window is still open", test)
		}
		if report := c.report(time.Now().Add(time.Hour)); len(report) != test.wantKept || c.count.Load() != int64(test.wantKept) {
			t.Errorf("%+v: an hour later, the report is %+v", test, report)
		}
	}
}
