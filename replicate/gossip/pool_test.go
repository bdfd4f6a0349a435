package gossip

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func testConfig(join ...string) Config {
	return Config{Cluster: "test", Bind: "127.0.0.1:0", Join: join, StaticTags: map[string]string{}, Timing: DefaultTiming}
}

// withoutProbes returns a configuration with which failures are never detected.
func withoutProbes(join ...string) Config {
	c := testConfig(join...)
	c.Timing.Probe = time.Hour
	return c
}

// open opens a pool for node. Its peer address defaults to 127.0.0.1:1<node>.
func open(t *testing.T, c Config, node string) (*Pool, error) {
	c.Net = cmp.Or(c.Net, memnet.Net(t))
	c.Node, c.Logger = node, cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	tags := map[string]string{TagPeer: "127.0.0.1:1" + node}
	maps.Copy(tags, c.StaticTags)
	c.StaticTags = tags
	return Open(c)
}

func start(t *testing.T, c Config, node string) *Pool {
	t.Helper()
	g, err := open(t, c, node)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := g.Close(); err != nil {
			t.Error(err)
		}
	})
	return g
}

// await waits until the view satisfies done. It does not poll, so it fails if Changed misses a change.
func await(t *testing.T, g *Pool, what string, done func(map[string]Member) bool) {
	t.Helper()
	deadline := time.After(wait.Timeout)
	for {
		changed := g.Changed()
		view := map[string]Member{}
		for _, m := range g.Members() {
			view[m.ID] = m
		}
		if done(view) {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			t.Fatalf("%s timed out waiting for %s; members: %v", g.nodeID, what, g.Members())
		}
	}
}

func aliveNodes(view map[string]Member) string {
	var ids []string
	for id, m := range view {
		if m.State == Alive {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return strings.Join(ids, " ")
}

func awaitAlive(t *testing.T, want string, all ...*Pool) {
	t.Helper()
	for _, g := range all {
		await(t, g, want, func(view map[string]Member) bool { return aliveNodes(view) == want })
	}
}

// This test uses real sockets.
func TestSidecarsFindEachOtherThroughOneAddress(t *testing.T) {
	c := testConfig()
	c.StaticTags = map[string]string{TagZone: "z1", TagMachine: "m1", TagVersion: "v1", TagExpect: "3"}
	a := start(t, c, "a")
	b := start(t, testConfig(a.Addr()), "b")
	d := start(t, testConfig(a.Addr(), "127.0.0.1:1"), "d")
	awaitAlive(t, "a b d", a, b, d)
	for _, g := range []*Pool{a, b, d} {
		for _, node := range []string{"a", "b", "d"} {
			if addr, known := g.Resolve(node); !known || addr != "127.0.0.1:1"+node {
				t.Errorf("%s resolves %s to %q, %v", g.nodeID, node, addr, known)
			}
		}
	}
	if addr, known := a.Resolve("nobody"); known {
		t.Errorf("an unknown node resolves to %q", addr)
	}
	await(t, d, "the tags of a", func(view map[string]Member) bool {
		tags := view["a"].Tags
		return tags[TagZone] == "z1" && tags[TagMachine] == "m1" && tags[TagVersion] == "v1" && tags[TagExpect] == "3"
	})
	if err := b.SetTags(map[string]string{TagRole: "voter", TagClusterID: "one"}); err != nil {
		t.Fatal(err)
	}
	await(t, a, "new tags of b", func(view map[string]Member) bool {
		return view["b"].Tags[TagRole] == "voter" && view["b"].PeerAddr == "127.0.0.1:1b"
	})
}

// hangingSocket is a host with one gossip port, on which a write can be made to hang.
type hangingSocket struct {
	*memnet.Host
	memberlist.NodeAwareTransport
	hangsOnce atomic.Bool
	until     <-chan struct{}
}

func (s *hangingSocket) ListenGossip(addr string) (_ memberlist.NodeAwareTransport, number int, err error) {
	s.NodeAwareTransport, number, err = s.Host.ListenGossip(addr)
	return s, number, err
}

func (s *hangingSocket) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	if s.hangsOnce.Swap(false) {
		<-s.until
	}
	return s.NodeAwareTransport.WriteToAddress(b, to)
}

func TestTagsArriveIfTheirBroadcastIsNeverSent(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		socket := &hangingSocket{Host: memnet.Local(t), until: t.Context().Done()}
		hanging := withoutProbes()
		hanging.Net = hostnet.On(socket)
		a, b := start(t, hanging, "a"), start(t, withoutProbes(), "b")
		serfSyncsAt := time.Now().Add(25 * time.Second) // not before 30 s after the start
		if err := b.Join(a.Addr()); err != nil {
			t.Fatal(err)
		}
		awaitAlive(t, "a b", a, b)

		// Blocking the next packet blocks the goroutine that sends all broadcasts.
		socket.hangsOnce.Store(true)
		if err := a.SetTags(map[string]string{TagRole: "voter"}); err == nil {
			t.Fatal("the broadcast was sent")
		}

		await(t, b, "the new tags of a", func(view map[string]Member) bool { return view["a"].Tags[TagRole] == "voter" })
		if time.Now().After(serfSyncsAt) {
			t.Error("the tags arrived only with serf's periodic sync")
		}
	})
}

// The name has no records at first, then several including our own, and later they change.
func TestJoinNamesAreResolvedRepeatedly(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		a := start(t, testConfig(), "a")
		_, port, _ := net.SplitHostPort(a.Addr())
		var asked atomic.Int32
		lookup := func(_ context.Context, host string) ([]string, error) {
			if host != "sidecars.test" {
				return nil, fmt.Errorf("unexpected lookup of %s", host)
			}
			switch asked.Add(1) {
			case 1:
				return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
			case 2:
				return []string{"127.0.0.9"}, nil
			}
			return []string{"127.0.0.9", "127.0.0.2", "127.0.0.1"}, nil
		}
		c := testConfig("sidecars.test:" + port)
		c.Bind, c.Net = "127.0.0.2:"+port, memnet.Hooks{Host: memnet.Local(t), Lookup: lookup}.Net()
		b := start(t, c, "b")
		awaitAlive(t, "a b", a, b)
		if n := asked.Load(); n < 3 {
			t.Errorf("%d lookups", n)
		}
	})
}

func TestWrongClusterNameOrKeyIsRejectedAndCounted(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		key, other := []byte("0123456789abcdef"), []byte("fedcba9876543210")
		secured := func(name string, keys ...[]byte) Config {
			c := testConfig()
			c.Cluster, c.Keyring = name, keys
			return c
		}
		var rejected atomic.Int32
		counting := secured("orders", key, other)
		counting.OnReject = func() { rejected.Add(1) }
		a := start(t, counting, "a")
		for i, c := range []Config{secured("payments", key), secured("orders"), secured("orders", []byte("another key of 1"))} {
			c.Join = []string{a.Addr()}
			before := rejected.Load()
			b := start(t, c, fmt.Sprint("b", i))
			wait.For(t, "a counts the rejection of "+b.nodeID, func() bool { return rejected.Load() > before })
			wait.For(t, b.nodeID+" reports its rejection", func() bool { return b.JoinError() != "" })
			if len(a.Members()) != 1 || len(b.Members()) != 1 {
				t.Errorf("%d: %v and %v", i, a.Members(), b.Members())
			}
		}
		c := secured("orders", other, key) // the keys are being rotated
		c.Join = []string{a.Addr()}
		awaitAlive(t, "a d", a, start(t, c, "d"))
	})
}

func TestWithoutSecurityGossipStaysOnLoopback(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := testConfig()
		c.Advertise = "192.0.2.1"
		_, err := open(t, c, "a")
		if err == nil || !strings.Contains(err.Error(), "would be unauthenticated") {
			t.Fatal(err)
		}
		c.AllowPlaintext = true
		g, err := open(t, c, "a")
		if err != nil {
			t.Fatal(err)
		}
		if host, _, _ := net.SplitHostPort(g.Addr()); host != "192.0.2.1" {
			t.Error(g.Addr())
		}
		if err := g.Close(); err != nil {
			t.Error(err)
		}
	})
}

func TestMembersOfAnotherClusterIDAreNotMerged(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		var rejected atomic.Int32
		counting := testConfig()
		counting.OnReject = func() { rejected.Add(1) }
		a := start(t, counting, "a")
		if err := a.SetTags(map[string]string{TagClusterID: "one"}); err != nil {
			t.Fatal(err)
		}
		other := testConfig(a.Addr())
		other.Tags = map[string]string{TagClusterID: "two"}
		b, err := open(t, other, "b")
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		fresh := start(t, testConfig(a.Addr()), "c")
		awaitAlive(t, "a c", a)
		wait.For(t, "a rejection", func() bool { return rejected.Load() > 0 })
		// A member that joined without a cluster ID and later reports a different one is dropped too.
		if err := fresh.SetTags(map[string]string{TagClusterID: "two"}); err != nil {
			t.Fatal(err)
		}
		awaitAlive(t, "b c", b)
		for _, m := range a.Members() {
			if m.ID == "b" {
				t.Error("b was merged")
			}
		}
	})
}

// No failure is detected here, so the old address always looks alive.
func TestNewAddressIsResolvedImmediatelyAfterRestart(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		a := start(t, withoutProbes(), "a")
		b := start(t, withoutProbes(a.Addr()), "b")
		awaitAlive(t, "a b", a, b)
		was := b.Addr()
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		moved := withoutProbes(a.Addr())
		moved.StaticTags[TagPeer] = "127.0.0.1:2"
		again, err := open(t, moved, "b")
		if err != nil {
			t.Fatal(err)
		}
		defer again.Close()
		await(t, a, "b's new address", func(view map[string]Member) bool {
			addr, known := a.Resolve("b")
			return known && addr == "127.0.0.1:2" && view["b"].GossipAddr == again.Addr() && len(view) == 2
		})
		if was == again.Addr() {
			t.Error("the port was the same")
		}
		awaitAlive(t, "a b", again)
	})
}

func TestGossipDistinguishesLeaveFromFailure(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		a := start(t, testConfig(), "a")
		b := start(t, testConfig(a.Addr()), "b")
		c := start(t, testConfig(a.Addr()), "c")
		awaitAlive(t, "a b c", a, b, c)
		state := func(node string, want State) func(map[string]Member) bool {
			return func(view map[string]Member) bool { return view[node].State == want }
		}
		if err := b.SetTags(map[string]string{TagLeaving: "1"}); err != nil {
			t.Fatal(err)
		}
		await(t, a, "b leaving", state("b", Leaving))
		if err := b.Leave(); err != nil {
			t.Fatal(err)
		}
		await(t, a, "b left", state("b", Left))
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		await(t, a, "c failed", state("c", Failed))
		if addr, known := a.Resolve("c"); !known || addr != "127.0.0.1:1c" {
			t.Errorf("a failed member is resolved to %q, %v", addr, known)
		}
	})
}

func TestGossipHealsAfterPartition(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		network := memnet.Local(t).Network()
		on := func(host *memnet.Host, join ...string) Config {
			c := testConfig(join...)
			c.Net, c.Bind, c.AllowPlaintext = host.Net(), host.IP()+":7946", true
			return c
		}
		hostOfC := network.AddHost()
		a := start(t, on(network.AddHost()), "a")
		b := start(t, on(network.AddHost(), a.Addr()), "b")
		c := start(t, on(hostOfC, a.Addr()), "c")
		awaitAlive(t, "a b c", a, b, c)
		network.Isolate(hostOfC)
		awaitAlive(t, "a b", a, b)
		awaitAlive(t, "c", c)
		network.Heal()
		awaitAlive(t, "a b c", a, b, c)
	})
}

// The halves have never met. Only one name in --join connects them, once it resolves.
func TestSeparatelyStartedHalvesMerge(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		var bridge atomic.Bool
		lookup := func(_ context.Context, host string) ([]string, error) {
			if !bridge.Load() {
				return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
			}
			return []string{"127.0.0.1"}, nil
		}
		a := start(t, testConfig(), "a")
		b := start(t, testConfig(a.Addr()), "b")
		c := start(t, testConfig(), "c")
		_, port, _ := net.SplitHostPort(a.Addr())
		bridging := testConfig(c.Addr(), "a.test:"+port)
		bridging.Net = memnet.Hooks{Host: memnet.Local(t), Lookup: lookup}.Net()
		d := start(t, bridging, "d")
		awaitAlive(t, "a b", a, b)
		awaitAlive(t, "c d", c, d)
		bridge.Store(true)
		awaitAlive(t, "a b c d", a, b, c, d)
	})
}

func TestSavedAddressesAreTriedWhileAlone(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		var noted atomic.Pointer[[]string]
		saving := withoutProbes() // the first node has no --join
		saving.LoadAddresses = func() []string {
			if n := noted.Load(); n != nil {
				return *n
			}
			return nil
		}
		saving.SaveAddresses = func(addresses []string) { noted.Store(&addresses) }
		a := start(t, saving, "a")
		b := start(t, withoutProbes(a.Addr()), "b")
		awaitAlive(t, "a b", a, b)
		if err := a.Close(); err != nil {
			t.Fatal(err)
		}
		if n := noted.Load(); n == nil || !slices.Equal(*n, []string{b.Addr()}) {
			t.Fatalf("noted %v, b is at %s", n, b.Addr())
		}
		again := start(t, saving, "a")
		awaitAlive(t, "a b", again, b)
	})
}

func TestOversizedTagsAreRejected(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		g := start(t, testConfig(), "a")
		if err := g.SetTags(map[string]string{TagRole: strings.Repeat("x", 512)}); err == nil {
			t.Error("accepted")
		}
		c := testConfig()
		c.StaticTags[TagZone] = strings.Repeat("x", 512)
		if g, err := open(t, c, "b"); err == nil {
			t.Error("opened", g.Close())
		}
		for _, bad := range []Config{{Bind: "127.0.0.1"}, {Bind: "127.0.0.1:x"}, {Bind: "127.0.0.1:0", Cluster: strings.Repeat("x", 256)},
			{Bind: "127.0.0.1:0", Keyring: [][]byte{[]byte("short")}}} {
			if g, err := open(t, bad, "b"); err == nil {
				t.Errorf("%+v was opened: %v", bad, g.Close())
			}
		}
	})
}

type lineWriter func(line string)

func (w lineWriter) Write(line []byte) (int, error) {
	w(string(line))
	return len(line), nil
}

func TestTwoProcessesWithOneIdentityAreReported(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		reported := make(chan struct{}, 1)
		logger := slog.New(slog.NewTextHandler(lineWriter(func(line string) {
			if strings.Contains(line, "another process has this sidecar's node ID") {
				reported <- struct{}{}
			}
		}), nil))
		c := testConfig()
		c.Logger = logger
		first, err := open(t, c, "a")
		if err != nil {
			t.Fatal(err)
		}
		defer first.Close()
		time.Sleep(time.Second) // a process is named after the time of its start
		second := start(t, testConfig(first.Addr()), "a")
		b := start(t, testConfig(first.Addr()), "b")
		await(t, b, "the newer of both", func(view map[string]Member) bool { return view["a"].Name == second.serfName })
		awaitAlive(t, "a b", first, second)
		select {
		case <-reported:
		case <-time.After(wait.Timeout):
			t.Error("no error was logged")
		}
	})
}

func TestGossipNetworkErrorsAreNotRejections(t *testing.T) {
	timeout := &net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded}
	for line, want := range map[string]string{
		"failed to receive: " + timeout.Error():                                    "gossip connection timed out",
		"failed to receive and remove the stream label header: " + timeout.Error(): "gossip connection timed out",
		"failed to receive: " + io.ErrUnexpectedEOF.Error():                        "gossip connection closed",
		"failed to receive: no installed keys could decrypt the message":           "rejected",
	} {
		var log bytes.Buffer
		g := &Pool{log: slog.New(slog.NewTextHandler(&log, nil))}
		_, _ = (&logWriter{g}).Write([]byte("[ERR] memberlist: " + line + " from=127.0.0.1:1\n"))
		if !strings.Contains(log.String(), want) || (g.rejections.Load() == 1) != (want == "rejected") {
			t.Errorf("%s: %d rejections, log: %s", line, g.rejections.Load(), &log)
		}
	}
}

func TestADialThatAMemberCancelsIsNotARejection(t *testing.T) {
	g := &Pool{nodeID: "a", log: slog.New(slog.DiscardHandler)}
	g.view.Store(&memberView{members: []Member{{ID: "b", GossipAddr: "10.0.0.2:7946"}}})
	for want, host := range []string{"10.0.0.2", "10.0.0.3"} {
		fmt.Fprintf(&logWriter{g}, "[ERR] memberlist: discarding stream with unacceptable label \"\": from=%s:1\n", host)
		if got := g.rejections.Load(); got != uint64(want) {
			t.Errorf("%d rejections after a connection from %s, want %d", got, host, want)
		}
	}
}

func TestAPodNameThatDoesNotFitIsOmitted(t *testing.T) {
	for length, want := range map[int]bool{63: true, 253: false} {
		tags := map[string]string{TagPod: strings.Repeat("p", length), TagZone: strings.Repeat("z", 300)}
		g := &Pool{config: Config{StaticTags: tags}}
		if all := g.allTags(nil); (all[TagPod] != "") != want || all[TagZone] == "" {
			t.Errorf("pod name of %d bytes: tags are %v", length, all)
		}
	}
}

func TestAFailedJoinIsClassified(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		silent, err := memnet.Local(t).Listen("tcp", "127.0.0.1:0") // never accepts
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		otherName := testConfig()
		otherName.Cluster = "other"
		for seed, want := range map[string]JoinOutcome{
			start(t, testConfig(), "a").Addr(): Joined, start(t, otherName, "b").Addr(): Rejected,
			"no-such-name": Unresolved, "127.0.0.1:1": Refused, silent.Addr().String(): NoResponse,
		} {
			c := testConfig(seed)
			g := start(t, c, "c")
			wait.For(t, "the outcome of the join", func() bool { return g.LastJoin().Outcome != Pending })
			if got := g.LastJoin(); got.Outcome != want {
				t.Errorf("%s: got %v, want outcome %d", seed, got, want)
			}
		}
	})
}

// suspicion returns the packet with which a peer reports that g has missed a probe: memberlist's label header, the type
// suspectMsg, and a MessagePack map.
func suspicion(g *Pool, incarnation uint32) []byte {
	b := append([]byte{244, byte(len(g.config.Cluster))}, g.config.Cluster...)
	b = binary.BigEndian.AppendUint32(append(b, "\x03\x82\xabIncarnation\xce"...), incarnation)
	return append(append(b, 0xa4, 'N', 'o', 'd', 'e', 0xa0|byte(len(g.serfName))), g.serfName...)
}

// A slow node is suspected often, and refutes each suspicion. This is a stress test: memberlist has no hook that could
// force a refutation into the middle of an update.
func TestTagsAreSetWhileRefutingSuspicions(t *testing.T) {
	g := start(t, withoutProbes(), "a")
	conn, err := net.Dial("udp", g.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for i := range uint32(1000) {
		if _, err := conn.Write(suspicion(g, 100*(i+1))); err != nil {
			t.Fatal(err)
		}
		for j := range 10 {
			want := fmt.Sprint(j)
			if err := g.SetTags(map[string]string{TagRole: want}); err != nil {
				t.Fatal(err)
			}
			if got := g.serf.LocalMember().Tags[TagRole]; got != want {
				t.Fatalf("after %d suspicions, the tag is %q instead of %q", i+1, got, want)
			}
		}
	}
	if g.serf.Memberlist().GetHealthScore() == 0 {
		t.Error("no suspicion was refuted")
	}
}
