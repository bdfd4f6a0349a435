package proxy_test

import (
	"net"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// departedAtNextJoin joins on a new connection, as a restarted consumer does, and returns the sessions that have been
// reported to the coordinator as departed.
func departedAtNextJoin(t *testing.T, s *testProxy) []group.Session {
	join := versioned(kmsg.NewPtrJoinGroupRequest(), 5)
	join.Group = heartbeat("m").Group
	dial(t, s.Addr().String()).call(join)
	return s.echo.gone()
}

// The kernel closes a killed process's sockets, with a reset if they have unread data and a FIN otherwise. The sidecar
// may notice that in any state.
func TestKilledClientIsDetectedInEveryConnectionState(t *testing.T) {
	const inflight = 4
	fetch := func(c *client, wait int32) {
		req := versioned(kmsg.NewPtrFetchRequest(), 11)
		req.MaxWaitMillis = wait
		c.send(1, req)
	}
	for _, c := range []struct {
		what    string
		does    func(s *testProxy, c *client)
		orderly bool // also without a reset
	}{
		{"nothing", func(*testProxy, *client) {}, true},
		{"sending a header", func(_ *testProxy, c *client) { c.sendBytes(frame(1, 11, 1, nil)[:7]) }, true},
		{"sending a body", func(_ *testProxy, c *client) { c.sendBytes(frame(0, 7, 1, make([]byte, 1000))[:500]) }, true},
		{"sending a large body", func(_ *testProxy, c *client) { c.sendBytes(frame(0, 7, 1, make([]byte, 2<<20))[:1<<20]) }, true},
		{"waiting for records", func(s *testProxy, c *client) {
			fetch(c, 60_000)
			wait.For(c.t, "the fetch is in flight", func() bool { return s.metrics.Value(tracing.RequestsInFlight) == 1 })
		}, true},
		{"only the writer can notice", func(s *testProxy, c *client) { // the reader is blocked on a full queue
			for range inflight + 1 {
				fetch(c, 0)
			}
			if _, err := c.Read(make([]byte, 1)); err != nil {
				c.t.Fatal(err)
			}
			wait.For(c.t, "all requests are in flight", func() bool { return s.metrics.Value(tracing.RequestsInFlight) == inflight })
		}, false},
	} {
		for _, reset := range []bool{true, false} {
			if !reset && !c.orderly {
				continue
			}
			t.Run(c.what+map[bool]string{true: ", reset"}[reset], func(t *testing.T) {
				t.Parallel()
				b := newBroker(t, 1, func(r request) []byte {
					if c.orderly {
						return nil
					}
					return r.reply(make([]byte, 32<<20)) // more than the sockets hold
				})
				conf := config(b.addr())
				conf.MaxInflight = inflight
				s := start(t, conf)
				member, other := dial(t, s.Addr().String()), dial(t, s.Addr().String())
				member.call(heartbeat("m"))
				other.call(versioned(kmsg.NewPtrApiVersionsRequest(), 0))
				_ = member.Close()
				wait.For(
					t,
					"only the second connection is left",
					func() bool { return s.Clients() == 1 && s.metrics.Value(tracing.RequestsInFlight) == 0 },
				)
				if c.does(s, other); len(departedAtNextJoin(t, s)) > 0 {
					t.Fatal("a client with an open connection was reported as departed")
				}
				if reset {
					_ = other.Conn.(*net.TCPConn).SetLinger(0)
				}
				_ = other.Close()
				wait.For(t, "only the joiner is left", func() bool { return s.Clients() == 1 })
				want := []group.Session{s.echo.requests()[0].Client.Session}
				wait.For(t, "the departure is reported to the coordinator", func() bool { return slices.Equal(departedAtNextJoin(t, s), want) })
			})
		}
	}
}

func TestCloseBySidecarIsNotADeparture(t *testing.T) {
	for what, ends := range map[string][]byte{
		"a mistake":          frame(12, 99, 1, nil),
		"a broker closes it": frame(2, 1, 1, nil),
	} {
		s := start(t, config(newBroker(t, 1, func(request) []byte { return []byte{} }).addr()))
		member := dial(t, s.Addr().String())
		member.call(heartbeat("m"))
		member.sendBytes(ends)
		member.closed()
		_ = member.Close()
		wait.For(t, "the client is disconnected", func() bool { return s.Clients() == 0 })
		if gone := departedAtNextJoin(t, s); len(gone) > 0 {
			t.Errorf("%s: sessions %x were reported as departed", what, gone)
		}
	}
}

// The active sidecar learns of a killed member from its own connections and from its peers. Only a successor behind the
// same sidecar takes over the membership: behind another, the same client id and address mean a different machine.
func TestRestartedConsumerResumesMembershipThroughAnySidecar(t *testing.T) {
	for at := range 2 {
		c := startCluster(t, 2)
		c.lead(c.all[0])
		own, other := c.all[at], c.all[1-at]
		members := func(cl *client) int {
			describe := versioned(kmsg.NewPtrDescribeGroupsRequest(), 4)
			describe.Groups = []string{"j"}
			return len(cl.call(describe).(*kmsg.DescribeGroupsResponse).Groups[0].Members)
		}
		killed := own.client()
		old := killed.call(joinOf("")).(*kmsg.JoinGroupResponse)
		_ = killed.Close()
		wait.For(t, "the client is disconnected", func() bool { return own.Clients() == 0 })
		back := own.client()
		if members(back) != 1 { // ordered after the departure report
			t.Fatal("a closed connection has removed a member")
		}
		other.client().send(1, joinOf(""))
		wait.For(t, "a client of another sidecar joins as a second member", func() bool { return members(back) == 2 })
		if joined := back.call(joinOf("")).(*kmsg.JoinGroupResponse); joined.ErrorCode != 0 || members(back) != 2 {
			t.Fatalf("JoinGroup returned %+v, and the group has %d members", joined, members(back))
		}
		beat := heartbeat(old.MemberID)
		beat.Group = "j"
		if code := back.call(beat).(*kmsg.HeartbeatResponse).ErrorCode; code != kerr.UnknownMemberID.Code {
			t.Errorf("the replaced member gets error %d", code)
		}
	}
}
