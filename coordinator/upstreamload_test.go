package coordinator

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// flatOut is the interval between the commits of a consumer that commits after every record.
const flatOut = 20 * time.Millisecond

// workload is what the consumer of group g does. An interval is a multiple of flatOut, or 0 for never.
type workload struct {
	isMember    bool
	commitEvery time.Duration
	fetchEvery  time.Duration
}

// requestCounts has the number of upstream requests by name.
type requestCounts map[string]int

// These are the counts in docs/reference/broker-load.md, apart from the Metadata requests that package upstream adds.
func TestUpstreamRequestsPerMinute(t *testing.T) {
	const seldom = 5 * time.Second

	for load, want := range map[workload]requestCounts{
		{}:                     {},
		{commitEvery: seldom}:  {"OffsetCommit": 12, "Metadata": 12},
		{commitEvery: flatOut}: {"OffsetCommit": 240, "Metadata": 240},
		{commitEvery: flatOut, fetchEvery: seldom}: {
			"OffsetCommit": 240, "Metadata": 240, "DescribeGroups": 12, "OffsetFetch": 24,
		},

		{isMember: true}:                       {"Heartbeat": 30},
		{isMember: true, fetchEvery: seldom}:   {"Heartbeat": 30, "Metadata": 12},
		{isMember: true, commitEvery: seldom}:  {"Heartbeat": 30, "OffsetCommit": 12, "Metadata": 12},
		{isMember: true, commitEvery: flatOut}: {"Heartbeat": 30, "OffsetCommit": 240, "Metadata": 240},
	} {
		// The lease and the lag poller cost the same for any number of groups.
		want["lease Heartbeat"] = 30
		want["ListOffsets"] = 6 + 12
		if load.commitEvery > 0 {
			want["lease OffsetCommit"] = 1
		}

		t.Run(fmt.Sprintf("%+v", load), func(t *testing.T) {
			withWorkload(t, load, func(c *countedConsumer) {
				c.run(70 * time.Second) // an unused group is released after a minute
				if got := c.run(time.Minute); !maps.Equal(got, want) {
					t.Errorf("got %v, want %v", got, want)
				}
			})
		})
	}
}

func TestCommitsOfANewGroupAreCollectedFromTheStart(t *testing.T) {
	withWorkload(t, workload{commitEvery: flatOut}, func(c *countedConsumer) {
		// Another commit arrives during each write.
		upstream := c.sidecar.Upstream
		upstream.WithLock(func() { upstream.RequestDelay = map[string]time.Duration{"OffsetCommit": 2 * flatOut} })

		if writes := c.run(5 * time.Second)["OffsetCommit"]; writes == 0 || writes > 20 {
			t.Errorf("got %d writes in the first 5 s, want up to four a second", writes)
		}
	})
}

// countedConsumer carries out a workload, and counts the upstream requests meanwhile.
type countedConsumer struct {
	workload
	sidecar  *mirrored
	orders   *cachedOrders
	session  *coordinatortest.Session
	memberID string
	offset   int64
}

// withWorkload runs a test with default settings and a lag poller, after the consumer's first commit.
func withWorkload(t *testing.T, load workload, test func(c *countedConsumer)) {
	defaults := func(config *mirror.Config) {
		config.Promptly = true
		config.IdleAfter = ownership.DefaultIdleAfter
	}

	withMirrorConfig(t, coordinatortest.Mirroring, defaults, func(w *mirrored) {
		c := &countedConsumer{workload: load, sidecar: w, orders: &cachedOrders{}, session: w.Session(200)}
		c.orders.create("one", 1, 100)
		w.useTopics(c.orders)
		w.readState(func(s *group.State) { s.UseSnapshots(c.orders) })

		ctx, stop := context.WithCancel(w.T.Context())
		defer stop()
		go NewLag(w.Coordinator, lag.Config{Every: 10 * time.Second}, w.Upstream).Run(ctx)

		// A partition's first commit would be written at once, and so at the time of a request.
		w.Upstream.MustRequest(w.T, commit("orders", 0))

		// The odd milliseconds keep requests from coinciding with timers, which would leave their order to chance.
		time.Sleep(5*time.Second + 3*time.Millisecond)
		if load.isMember {
			c.join()
			time.Sleep(7 * time.Millisecond)
		}
		c.commit()
		time.Sleep(flatOut + 3*time.Millisecond)

		test(c)
	})
}

func (c *countedConsumer) join() {
	joined := c.session.Submit(coordinatortest.JoinOrders())
	joined.Expect(c.sidecar.T, "NONE generation 1")
	c.memberID = joined.Response.(*kmsg.JoinGroupResponse).MemberID

	sync := &kmsg.SyncGroupRequest{Group: "g", MemberID: c.memberID, Generation: 1}
	c.session.Submit(sync).Expect(c.sidecar.T, "NONE")
}

func (c *countedConsumer) commit() {
	c.offset++
	req := commit("orders", c.offset).(*kmsg.OffsetCommitRequest)
	if c.isMember {
		req.MemberID = c.memberID
		req.Generation = 1
	}
	c.session.Submit(req).Expect(c.sidecar.T, "NONE")
}

// run continues the workload, and returns the requests that the sidecar has sent in that time.
func (c *countedConsumer) run(duration time.Duration) requestCounts {
	c.takeCounts()
	for elapsed := time.Duration(0); elapsed < duration; elapsed += flatOut {
		if c.commitEvery > 0 && elapsed%c.commitEvery == 0 {
			c.commit()
		}
		if c.fetchEvery > 0 && elapsed%c.fetchEvery == 0 {
			c.session.Submit(coordinatortest.Fetch()).Expect(c.sidecar.T, fmt.Sprint(c.offset))
		}
		time.Sleep(flatOut)
	}
	return c.takeCounts()
}

// takeCounts returns the requests since its last call.
func (c *countedConsumer) takeCounts() requestCounts {
	counts := requestCounts{}
	c.orders.set(func() {
		counts["Metadata"] = c.orders.lookups
		c.orders.lookups = 0
	})

	upstream := c.sidecar.Upstream
	upstream.WithLock(func() {
		for name, total := range upstream.Requests {
			if strings.Contains(name, " ") {
				continue // one group's part of a total
			}
			forLease := upstream.Requests[name+" "+c.sidecar.Mirror.OwnGroup()]
			counts["lease "+name] = forLease
			counts[name] += total - forLease
		}
		clear(upstream.Requests)
	})

	maps.DeleteFunc(counts, func(_ string, count int) bool { return count == 0 })
	return counts
}
