package proxy

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// gateTest has a proxy that enforces a gate at offset 41 of t-0, for the group g, whose member has the client id app.
type gateTest struct {
	*testing.T
	proxy *Proxy
}

var gatedMember = clientKey{"app", "/host"}

func runGateTest(t *testing.T, test func(gateTest)) {
	synctest.Test(t, func(t *testing.T) {
		g := gateTest{t, &Proxy{}}
		g.proxy.reads.setWatches([]core.Watch{{ID: 1, Group: "g", Topic: "t", Offset: 40, Gate: 41, NeedsRecord: true}}, true)
		g.join(gatedMember, "g")
		test(g)
	})
}

func (g gateTest) connect(client clientKey) *conn {
	c := &conn{ctx: g.Context(), proxy: g.proxy}
	g.proxy.clients.opened(&c.registration, client, time.Now())
	return c
}

func (g gateTest) join(client clientKey, group string) {
	heartbeat := &kmsg.HeartbeatRequest{Group: group, MemberID: client.id}
	g.proxy.clients.observe(&g.connect(client).registration, heartbeat)
	g.proxy.clients.noteMember(client, core.Session{}, heartbeat)
}

// request returns a Fetch of t, with an offset for each partition, and its gatedFetch, which may be nil.
func (g gateTest) request(c *conn, offsets ...int64) (*kmsg.FetchRequest, *gatedFetch) {
	topic := kmsg.FetchRequestTopic{Topic: "t"}
	for i, offset := range offsets {
		p := kmsg.FetchRequestTopicPartition{Partition: int32(i), FetchOffset: offset, PartitionMaxBytes: 1 << 20}
		topic.Partitions = append(topic.Partitions, p)
	}
	req := &kmsg.FetchRequest{MaxWaitMillis: 100, Topics: []kmsg.FetchRequestTopic{topic}}
	fetch, _ := c.observeFetch(c.registration.key, req, true)
	if fetch != nil {
		fetch.prepare(req)
	}
	return req, fetch
}

// respond passes a response for t-0 with one record through a gatedFetch.
func (g gateTest) respond(fetch *gatedFetch, offset int64, code int16) kmsg.FetchResponseTopicPartition {
	p := kmsg.FetchResponseTopicPartition{ErrorCode: code, HighWatermark: 100, LastStableOffset: 100, RecordBatches: batchOf(1)}
	binary.BigEndian.PutUint64(p.RecordBatches, uint64(offset))
	resp := &kmsg.FetchResponse{
		Version: 10, Topics: []kmsg.FetchResponseTopic{{Topic: "t", Partitions: []kmsg.FetchResponseTopicPartition{p}}},
	}
	fetch.cut(resp)()
	return resp.Topics[0].Partitions[0]
}

func (g gateTest) expectReport(want core.Gated) {
	g.Helper()
	reads := g.proxy.reads.snapshot(g.proxy.clients.membersFunc())
	if len(reads) != 1 || reads[0].Client != gatedMember.id || reads[0].Gated != want {
		g.Errorf("got the reads %+v, want one of %s with %+v", reads, gatedMember.id, want)
	}
}

// brod would skip an offset if it saw the end of the log, and kafka-go times out soon after its own wait.
func TestClientAtTheGateGetsNothingWithinItsOwnWait(t *testing.T) {
	runGateTest(t, func(g gateTest) {
		began := time.Now()
		_, fetch := g.request(g.connect(gatedMember), 41)
		p := g.respond(fetch, 41, 0)
		if len(p.RecordBatches) > 0 || p.HighWatermark != 41 || time.Since(began) != 100*time.Millisecond {
			g.Errorf("got %+v after %v, want the end of the log after 100ms", p, time.Since(began))
		}
		g.expectReport(core.Gated{Gate: 41, Stop: 41, IsWaiting: true})
		g.expectReport(core.Gated{Gate: 41, Stop: 41})
	})
}

func TestPartitionAtTheGateIsFetchedLastAndSmall(t *testing.T) {
	runGateTest(t, func(g gateTest) {
		req, fetch := g.request(g.connect(gatedMember), 41, 7)
		if asked := req.Topics[0].Partitions; asked[0].PartitionMaxBytes != 1<<20 || asked[1].PartitionMaxBytes != 1 {
			g.Errorf("the request has %+v", asked)
		}
		if p := g.respond(fetch, 41, 0); p.HighWatermark != 100 {
			g.Errorf("a client that fetches several partitions is told that the log ends at %d", p.HighWatermark)
		}
	})
}

func TestGateFollowsTheFirstRecordThatExists(t *testing.T) {
	runGateTest(t, func(g gateTest) {
		c := g.connect(gatedMember)
		_, fetch := g.request(c, 40)
		if p := g.respond(fetch, 45, 0); len(p.RecordBatches) == 0 {
			g.Error("the first record was withheld")
		}

		// The coordinator has yet to hear of that.
		_, fetch = g.request(c, 46)
		if p := g.respond(fetch, 46, 0); len(p.RecordBatches) > 0 {
			g.Error("the second record was delivered")
		}
		g.expectReport(core.Gated{Gate: 41, Stop: 46, IsWaiting: true})
	})
}

func TestGateGivesWayIfTheTargetHasExpired(t *testing.T) {
	runGateTest(t, func(g gateTest) {
		_, fetch := g.request(g.connect(gatedMember), 40)
		g.respond(fetch, 0, kerr.OffsetOutOfRange.Code)
		g.expectReport(core.Gated{Gate: 41, Stop: core.NoStop})
	})
}

func TestGateGivesWayOnlyIfNoCoordinatorAttendsToIt(t *testing.T) {
	runGateTest(t, func(g gateTest) {
		c := g.connect(gatedMember)
		waitAtGate := func(limit time.Duration) (hasPassed bool) {
			for began := time.Now(); time.Since(began) < limit; {
				if _, fetch := g.request(c, 41); len(g.respond(fetch, 41, 0).RecordBatches) > 0 {
					return true
				}
			}
			return false
		}

		// The application is still committing old work.
		for dropped := range int64(3) {
			g.proxy.reads.setWatches([]core.Watch{{ID: 1, Group: "g", Topic: "t", Offset: 40, Gate: 41, Dropped: 100 + dropped}}, true)
			if waitAtGate(20 * time.Second) {
				g.Fatal("the gate has given way, although the coordinator has just dropped a commit")
			}
		}
		if !waitAtGate(maxUnattendedWait) {
			g.Error("the client still waits")
		}
	})
}

// Its commits may be true, so the coordinator must not drop them.
func TestClientPastTheGateIsNotReportedAsGated(t *testing.T) {
	runGateTest(t, func(g gateTest) {
		c := g.connect(gatedMember)
		g.request(c, 40)
		if _, fetch := g.request(c, 60); fetch != nil {
			g.Error("the request is gated")
		}
		g.expectReport(core.Gated{})
	})
}

func TestGateAppliesToAnotherClientIDOnlyIfItMayBeAMembers(t *testing.T) {
	runGateTest(t, func(g gateTest) {
		isGated := func(client clientKey) bool {
			_, fetch := g.request(g.connect(client), 40)
			return fetch != nil
		}
		fetcher, otherGroup := clientKey{"fetcher", "/host"}, clientKey{"audit", "/host"}
		if !isGated(fetcher) {
			g.Error("the member's own client id has not fetched, but its pod's is not gated")
		}
		g.expectReport(core.Gated{Gate: 41, Stop: 41})

		g.join(otherGroup, "other")
		if isGated(otherGroup) || isGated(clientKey{"fetcher", "/elsewhere"}) {
			g.Error("a member of another group, or a client on another host, is gated")
		}
		if !isGated(gatedMember) || isGated(fetcher) {
			g.Error("the member fetches by itself, so only it must be gated")
		}
	})
}
