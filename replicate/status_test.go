package replicate

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer/peertest"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// statusPeer is a peer port with its statusService, on an in-memory network.
type statusPeer struct {
	*testPeer
	*statusService
	about nodeInfo
}

// statusNet creates statusPeers.
type statusNet struct {
	*memnet.Host
	peertest.Directory
	t     *testing.T
	peers int
}

func (n *statusNet) open(changes ...func(*peer.Config, *peer.Identity)) *statusPeer {
	n.t.Helper()
	n.peers++
	p := &statusPeer{}
	p.testPeer = openTestPeer(n.t, &n.Directory, func(c *peer.Config, id *peer.Identity) {
		c.Bind, c.Net = fmt.Sprintf("127.0.0.1:%d", 7000+n.peers), n.Net()
		for _, change := range changes {
			change(c, id)
		}
	})
	p.statusService = openStatus(p.Port, func(peer.Identity) nodeInfo { return p.about }, p.config.Logger)
	return p
}

// stop simulates a process exit.
func (p *statusPeer) stop() {
	p.statusService.close()
	_ = p.Port.Close()
}

// wantActive checks which sidecar a peer considers active, once all messages have arrived.
func (p *statusPeer) wantActive(term uint64, node string) {
	p.t.Helper()
	synctest.Wait()
	if gotTerm, got, _ := p.active(); gotTerm != term || got != node {
		p.t.Errorf("active is %q in term %d, not %q in %d", got, gotTerm, node, term)
	}
}

func inStatusNet(t *testing.T, test func(*testing.T, *statusNet)) {
	synctest.Test(t, func(t *testing.T) {
		n := &statusNet{Host: memnet.New().AddHost(), t: t}
		test(t, n)
	})
}

// All peers learn of an activation without any fake time passing.
func TestActivationIsPropagatedImmediately(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		a, b := n.open(), n.open()
		peers := []*statusPeer{a, b, n.open(), n.open(), n.open()}
		for _, p := range peers {
			defer p.stop()
			p.setVoters([]string{a.id.Node, b.id.Node})
			p.wantActive(0, "")
		}
		synctest.Sleep(time.Minute)
		startTime := time.Now()
		_, _, changed := peers[4].active()
		for term := uint64(1); term < 9; term += 2 {
			a.publishActive(true, term)
			for _, p := range peers {
				p.wantActive(term, a.id.Node)
			}
			a.publishActive(false, term)
			for _, p := range peers {
				p.wantActive(term, "")
			}
			b.publishActive(true, term+1)
			for _, p := range peers {
				p.wantActive(term+1, b.id.Node)
			}
		}
		select {
		case <-changed:
		default:
			t.Error("the change was not reported")
		}
		if passed := time.Since(startTime); passed != 0 {
			t.Errorf("it took %v", passed)
		}
	})
}

// A deposed sidecar may keep reporting itself as active for a while.
func TestHighestTermWins(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		a, b, f := n.open(), n.open(), n.open()
		for _, p := range []*statusPeer{a, b, f} {
			defer p.stop()
		}
		f.setVoters([]string{a.id.Node, b.id.Node, f.id.Node})
		b.publishActive(true, 8)
		f.wantActive(8, b.id.Node)
		a.publishActive(true, 7)
		f.wantActive(8, b.id.Node)
		a.publishActive(false, 9) // it knows of a term that has no active sidecar yet
		f.wantActive(8, b.id.Node)
		b.publishActive(false, 8)
		f.wantActive(8, "")
		a.publishActive(true, 7)
		f.wantActive(8, "")
		a.publishActive(true, 10)
		f.wantActive(10, a.id.Node)
		f.publishActive(true, 11)
		f.wantActive(11, f.id.Node)
		if n := f.metrics.Value(tracing.PeerDials); n != 2 {
			t.Errorf("%d dials, for two other voters", n)
		}
		a.wantActive(10, a.id.Node) // it has no stream to f
		f.publishActive(false, 11)
		f.wantActive(11, "")
	})
}

// A new stream starts with the current state.
func TestNewStreamReceivesCurrentState(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		a := n.open()
		defer a.stop()
		a.publishActive(true, 3)
		a.pushConfiguration(3, 40, []string{a.id.Node})
		f := n.open()
		defer f.stop()
		f.setVoters([]string{a.id.Node})
		f.wantActive(3, a.id.Node)
		if term, index, members, _ := f.configuration(); term != 3 || index != 40 || !slices.Equal(members, []string{a.id.Node}) {
			t.Errorf("configuration %d/%d: %v", term, index, members)
		}
	})
}

// A sidecar that was active, died and came back is no longer considered active.
func TestRestartedSidecarIsNotActive(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		a, f := n.open(), n.open()
		defer f.stop()
		f.setVoters([]string{a.id.Node})
		a.publishActive(true, 3)
		f.wantActive(3, a.id.Node)
		a.stop()
		time.Sleep(time.Minute)
		f.wantActive(3, a.id.Node) // no other active sidecar is known
		if !strings.Contains(f.testPeer.log.String(), "status stream to voter is down") || strings.Count(f.testPeer.log.String(), "\n") != 1 {
			t.Errorf("log:\n%s", f.testPeer.log)
		}
		if dials := f.metrics.Value(tracing.PeerDials); dials < 230 || dials > 500 {
			t.Errorf("%d dials in a minute", dials)
		}
		again := n.open(func(c *peer.Config, id *peer.Identity) { c.Bind, *id = a.config.Bind, a.id })
		defer again.stop()
		time.Sleep(backoffMax)
		f.wantActive(3, "")
		again.publishActive(true, 4)
		f.wantActive(4, a.id.Node)
	})
}

func TestVoterWithNewAddressIsRedialedImmediately(t *testing.T) {
	for _, gone := range []bool{true, false} { // the old address either refuses connections or is silent
		inStatusNet(t, func(t *testing.T, n *statusNet) {
			f := n.open()
			defer f.stop()
			node := uuid.NewV4().String()
			if gone {
				n.Set(node, "127.0.0.1:1")
			} else {
				silent, _ := n.Listen("tcp", "127.0.0.1:1")
				n.Set(node, "127.0.0.1:1")
				defer silent.Close()
				go func() {
					if conn, err := silent.Accept(); err == nil {
						_, _ = io.Copy(io.Discard, conn)
						_ = conn.Close()
					}
				}()
			}
			f.setVoters([]string{node})
			synctest.Sleep(2*time.Second + 345*time.Millisecond)
			startTime := time.Now()
			a := n.open(func(_ *peer.Config, id *peer.Identity) { id.Node = node })
			defer a.stop()
			a.publishActive(true, 1)
			f.setVoters([]string{node})
			f.wantActive(1, node)
			if time.Since(startTime) != 0 {
				t.Errorf("after %v", time.Since(startTime))
			}
		})
	}
}

// A former voter is ignored.
func TestStreamsFollowVoterSet(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		a, b, f := n.open(), n.open(), n.open()
		for _, p := range []*statusPeer{a, b, f} {
			defer p.stop()
		}
		f.setVoters([]string{a.id.Node})
		a.publishActive(true, 1)
		f.wantActive(1, a.id.Node)
		f.setVoters([]string{b.id.Node})
		synctest.Wait()
		if n := a.metrics.Value(tracing.PeerConnections); n != 0 {
			t.Errorf("%d streams to the one that was dropped", n)
		}
		a.publishActive(true, 2)
		b.publishActive(true, 3)
		f.wantActive(3, b.id.Node)
		f.setVoters(nil)
		synctest.Wait()
		if n := b.metrics.Value(tracing.PeerConnections); n != 0 {
			t.Errorf("%d streams left", n)
		}
	})
}

// A stopped (SIGSTOP) voter sends nothing, but its sockets stay open.
func TestSilentVoterIsRedialed(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		f, v := n.open(), n.open()
		defer f.stop()
		defer v.stop()
		silent := make(chan net.Conn, 8)
		v.Handle(peer.KindStatus, func(conn net.Conn, _ peer.Identity) { silent <- conn })
		f.setVoters([]string{v.id.Node})
		synctest.Wait()
		synctest.Sleep(statusTimeout - time.Millisecond)
		if len(silent) != 1 {
			t.Errorf("dialled %d times", len(silent))
		}
		synctest.Sleep(time.Millisecond + backoffMin)
		if len(silent) != 2 {
			t.Errorf("dialled %d times", len(silent))
		}
	})
}

// countedConn counts writes.
type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) { c.writes.Add(1); return c.Conn.Write(b) }

// In an idle hour, a forwarder receives nothing but each voter's heartbeats.
func TestIdleStreamsCarryOnlyHeartbeats(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		var voters []string
		var peers []*statusPeer
		for range 3 {
			v := n.open()
			defer v.stop()
			voters, peers = append(voters, v.id.Node), append(peers, v)
		}
		var sent, dialled atomic.Int64
		f := n.open(func(c *peer.Config, _ *peer.Identity) {
			c.Net = memnet.Hooks{Host: n.Host, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				dialled.Add(1)
				conn, err := n.DialContext(ctx, network, addr)
				return countedConn{conn, &sent}, err
			}}.Net()
		})
		defer f.stop()
		f.setVoters(voters)
		peers[1].publishActive(true, 1)
		time.Sleep(time.Hour)
		f.setVoters(voters) // a gossip event that changes nothing
		f.wantActive(1, peers[1].id.Node)
		if dialled.Load() != 3 || sent.Load() != 3 {
			t.Errorf("%d dials, %d writes", dialled.Load(), sent.Load())
		}
		if n := f.metrics.Value(tracing.PeerConnections); n != 0 {
			t.Errorf("%d connections to the forwarder", n)
		}
	})
}

func TestQueryReturnsNodeInfo(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		a, b := n.open(), n.open()
		defer a.stop()
		defer b.stop()
		b.about = nodeInfo{
			ClusterID: clusterA,
			HasState:  true,
			Term:      7,
			LastTerm:  6,
			LastIndex: 1 << 60,
			Role:      "voter",
			Leader:    a.id.Node,
			Expect:    3,
			Version:   "1.2.3",
		}
		for range 3 {
			got, err := a.query(t.Context(), b.id.Node)
			if err != nil || !reflect.DeepEqual(got, b.about) {
				t.Errorf("%+v, %v", got, err)
			}
		}
		synctest.Wait()
		if n := b.metrics.Value(tracing.PeerConnections); n != 0 {
			t.Errorf("%d connections left", n)
		}
		if _, err := a.query(t.Context(), uuid.NewV4().String()); err == nil {
			t.Error("an unknown node answered")
		}
		b.Handle(peer.KindStatus, func(conn net.Conn, _ peer.Identity) { _, _ = io.Copy(io.Discard, conn); _ = conn.Close() })
		startTime := time.Now()
		if _, err := a.query(t.Context(), b.id.Node); err == nil || time.Since(startTime) != statusTimeout {
			t.Errorf("after %v: %v", time.Since(startTime), err)
		}
	})
}

// A removed node no longer hears from raft, so it relies on the status stream.
func TestRemovedNodeReceivesConfiguration(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		a, b, removed := n.open(), n.open(), n.open()
		for _, p := range []*statusPeer{a, b, removed} {
			defer p.stop()
		}
		removed.setVoters([]string{a.id.Node, b.id.Node})
		hears := func(term, index uint64, members ...string) {
			t.Helper()
			synctest.Wait()
			if gotTerm, gotIndex, got, _ := removed.configuration(); gotTerm != term || gotIndex != index || !slices.Equal(got, members) {
				t.Errorf("configuration %d/%d: %v", gotTerm, gotIndex, got)
			}
		}
		hears(0, 0)
		_, _, _, changed := removed.configuration()
		a.pushConfiguration(3, 40, []string{a.id.Node, b.id.Node, removed.id.Node})
		hears(3, 40, a.id.Node, b.id.Node, removed.id.Node)
		<-changed
		a.pushConfiguration(3, 44, []string{a.id.Node, b.id.Node})
		hears(3, 44, a.id.Node, b.id.Node)
		_, _, _, changed = removed.configuration()
		a.pushConfiguration(3, 44, []string{a.id.Node, b.id.Node})
		b.pushConfiguration(2, 99, []string{removed.id.Node}) // from a deposed leader
		b.pushConfiguration(4, 42, slices.Repeat([]string{b.id.Node}, maxConfigMembers+1))
		b.pushConfiguration(4, 42, []string{"b"})
		hears(3, 44, a.id.Node, b.id.Node)
		select {
		case <-changed:
			t.Error("notified without a change")
		default:
		}
		b.pushConfiguration(4, 42, []string{b.id.Node})
		hears(4, 42, b.id.Node)
	})
}

// Two nodes that connected without cluster IDs may later adopt different ones.
func TestVoterOfAnotherClusterIsIgnored(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		var adopted atomic.Bool
		v := n.open(func(c *peer.Config, id *peer.Identity) {
			c.Identity = func() peer.Identity {
				now := *id
				if now.ClusterID = uuid.Nil(); adopted.Load() {
					now.ClusterID = clusterB
				}
				return now
			}
		})
		f := n.open()
		defer v.stop()
		defer f.stop()
		f.setVoters([]string{v.id.Node})
		synctest.Wait()
		adopted.Store(true)
		v.publishActive(true, 5)
		time.Sleep(time.Minute)
		f.wantActive(0, "")
		if v.metrics.PeerRejections(tracing.PeerRejectedClusterID) == 0 {
			t.Error("the voter was not rejected")
		}
	})
}

// inCluster sets the cluster ID of a statusPeer. A sidecar that never had a replica has uuid.Nil().
func inCluster(cluster uuid.UUID) func(*peer.Config, *peer.Identity) {
	return func(_ *peer.Config, id *peer.Identity) { id.ClusterID = cluster }
}

// lead makes p the active sidecar and only member of its cluster, in the order in which a leader announces that.
func (p *statusPeer) lead(term, index uint64) {
	p.pushConfiguration(term, index, []string{p.id.Node})
	synctest.Wait()
	p.publishActive(true, term)
}

// wantLeader checks that p knows what leader has announced with lead, once rejected streams have been redialed.
func (p *statusPeer) wantLeader(leader *statusPeer, term uint64) {
	p.t.Helper()
	time.Sleep(2 * backoffMax)
	p.wantActive(term, leader.id.Node)
	if _, _, members, _ := p.configuration(); !slices.Equal(members, []string{leader.id.Node}) {
		p.t.Errorf("configuration is %v, want only %s", members, leader.id.Node)
	}
}

func TestForwarderFollowsAnotherClusterOnceItsOwnIsLost(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		old, next, f := n.open(), n.open(inCluster(clusterB)), n.open(inCluster(uuid.Nil()))
		defer next.stop()
		defer f.stop()
		f.setVoters([]string{old.id.Node, next.id.Node})
		old.lead(7, 90)
		f.wantLeader(old, 7)
		next.lead(2, 1)
		f.wantLeader(old, 7)
		old.stop()
		f.wantLeader(next, 2)
	})
}

// Voters that were left behind by a recovery may still be active, or return.
func TestForwarderPrefersRecoveredCluster(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		old, next, f := n.open(), n.open(inCluster(nextClusterID(clusterA))), n.open(inCluster(uuid.Nil()))
		for _, p := range []*statusPeer{old, next, f} {
			defer p.stop()
		}
		f.setVoters([]string{old.id.Node, next.id.Node})
		old.lead(7, 90)
		f.wantLeader(old, 7)
		next.lead(2, 1)
		f.wantLeader(next, 2)
		next.publishActive(false, 2)
		old.lead(8, 91)
		time.Sleep(time.Minute)
		f.wantActive(2, "")
	})
}

// A forwarder may be added to a new cluster before it has heard from that cluster's active sidecar.
func TestConfigurationOfLostClusterIsNotRelayed(t *testing.T) {
	inStatusNet(t, func(t *testing.T, n *statusNet) {
		var adopted atomic.Bool
		old, next := n.open(), n.open(inCluster(clusterB))
		f := n.open(func(c *peer.Config, id *peer.Identity) {
			c.Identity = func() peer.Identity {
				now := *id
				if now.ClusterID = uuid.Nil(); adopted.Load() {
					now.ClusterID = clusterB
				}
				return now
			}
		})
		defer next.stop()
		defer f.stop()
		f.setVoters([]string{old.id.Node})
		old.lead(7, 90)
		f.wantLeader(old, 7)
		old.stop()
		next.lead(2, 1)
		for _, hasID := range []bool{false, true} {
			adopted.Store(hasID)
			next.setVoters([]string{f.id.Node})
			next.wantLeader(next, 2)
			next.setVoters(nil)
		}
		f.setVoters([]string{next.id.Node})
		f.wantLeader(next, 2)
	})
}

// An invalid message closes the stream and has no effect.
func TestInvalidMessageClosesStream(t *testing.T) {
	other := peer.Identity{Cluster: "orders", ClusterID: clusterA, Node: uuid.NewV4().String()}
	for name, say := range map[string][]byte{
		"for another node": message{kind: msgActive, term: 9}.append(nil, other),
		"too long":         {0, 1, 0, 1, 1},
		"empty":            {0, 0, 0, 0},
		"cut off":          {0, 0, 0, 3, msgActive, 1, 2},
		"members cut off":  append([]byte{0, 0, 0, 34, msgConfiguration}, append(make([]byte, 32), 1)...),
		"too many members": append(
			[]byte{0, 0, 4, 0x32, msgConfiguration},
			append(append(make([]byte, 32), maxConfigMembers+1), make([]byte, 1040)...)...,
		),
		"info is not an object": {0, 0, 0, 3, msgInfoResponse, '[', ']'},
	} {
		inStatusNet(t, func(t *testing.T, n *statusNet) {
			v, f := n.open(), n.open()
			defer f.stop()
			defer v.stop()
			ended := make(chan error, 8)
			v.Handle(peer.KindStatus, func(conn net.Conn, _ peer.Identity) {
				_, _ = conn.Write(append(message{kind: 99}.append(nil, other), say...)) // unknown kinds are skipped
				_ = conn.SetReadDeadline(time.Now().Add(time.Second))
				_, err := io.ReadAll(conn)
				ended <- err
				_ = conn.Close()
			})
			f.setVoters([]string{v.id.Node})
			if err := <-ended; err != nil {
				t.Errorf("%s: %v", name, err)
			}
			f.wantActive(0, "")
		})
	}
}

// Unknown fields and trailing bytes come from later versions and are ignored.
func TestStatusMessagesAreForwardCompatible(t *testing.T) {
	own := peer.Identity{ClusterID: clusterA, Node: uuid.NewV4().String()}
	for _, m := range []message{
		{kind: msgActive, clusterID: clusterA, term: 1 << 50, node: own.Node},
		{kind: msgNotActive, clusterID: clusterA, term: 4},
		{kind: msgHeartbeat, term: 5},
		{kind: msgConfiguration, clusterID: clusterA, term: 6, index: 7, members: []string{own.Node, uuid.NewV4().String()}},
	} {
		b := m.append(nil, own)
		got, err := decodeMessage(append(b[4:], "more"...))
		if err != nil || fmt.Sprint(got) != fmt.Sprint(m) {
			t.Errorf("%+v was decoded as %+v, %v", m, got, err)
		}
	}
	got, err := decodeMessage(append([]byte{msgInfoResponse}, `{"role":"voter","later":[1,{"x":2}],"term":3}`...))
	if err != nil || !reflect.DeepEqual(*got.info, nodeInfo{Role: "voter", Term: 3}) {
		t.Errorf("%+v, %v", got.info, err)
	}
}

// Arbitrary bytes from a peer must either decode or return an error.
func FuzzPeerBytes(f *testing.F) {
	own := peer.Identity{Cluster: "orders", ClusterID: clusterA, Node: uuid.NewV4().String()}
	f.Add(message{kind: msgActive, term: 3}.append(nil, own)[4:])
	f.Add(message{kind: msgConfiguration, members: []string{own.Node}}.append(nil, own)[4:])
	f.Add(message{kind: msgInfoResponse, info: &nodeInfo{Role: "voter"}}.append(nil, own)[4:])
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := decodeMessage(b); err == nil && m.kind == msgConfiguration {
			if again := m.append(nil, peer.Identity{ClusterID: m.clusterID}); !bytes.HasPrefix(b, again[4:]) {
				t.Errorf("%x came from %x", again, b)
			}
		}
	})
}
