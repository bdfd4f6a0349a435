package main

import (
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// Fragments of the messages for each diagnosis, for tests in which that diagnosis would be wrong.
var (
	blamesACLs     = []string{"lacks the Read ACL", "missing upstream ACLs", "without upstream ACLs"}
	blamesOutage   = []string{"broker is unreachable", "is not responding"}
	blamesProtocol = []string{"does not speak the Kafka protocol", "not a Kafka broker", "cannot reach a Kafka broker"}
)

func TestMissingLoginIsNamedWithItsConsequence(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"))
		i, s := run(t, t.TempDir(), kafka.ListenAddrs(), "--max-drain", "100ms")
		client := cmdtest.Client(t, s.Addr(), kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism()),
			kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DefaultProduceTopic("t"))
		if err := client.ProduceSync(t.Context(), kgo.StringRecord("a")).FirstErr(); err != nil {
			t.Fatal(err)
		}
		i.AwaitLog(t, "missing upstream login for the group")
		i.AwaitLog(t, "refuses every group that it would have to import")
		status := awaitOutput(t, "refuses every group that it would have to import", "status", "--admin", s.Status().Admin)
		explain := awaitOutput(t, "requires a login and the sidecar has none", "groups", "explain", "-v", "g", "--admin", s.Status().Admin)
		cmdtest.AssertLacks(t, i.Stderr.String()+status+explain, slices.Concat(blamesACLs, blamesOutage, blamesProtocol)...)
		cmdtest.AssertLacks(t, i.Stderr.String()+status+explain, "up to date")
		client.Close()
	})
}

func TestRejectedPasswordIsNamed(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.FakeKafka(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"))
		kafka.ControlKey(int16(kmsg.SASLAuthenticate), func(req kmsg.Request) (kmsg.Response, error, bool) {
			kafka.KeepControl()
			response := req.ResponseKind().(*kmsg.SASLAuthenticateResponse) // as Kafka responds; kfake only disconnects
			response.ErrorCode = kerr.SaslAuthenticationFailed.Code
			return response, nil, true
		})
		login, addr := plainLogin(t, "app", "guessed"), kafka.ListenAddrs()[0]
		i, s := run(t, t.TempDir(), []string{addr}, "--upstream-config", login, "--max-drain", "100ms")
		i.AwaitLog(t, "upstream rejected the sidecar's login")
		text := awaitOutput(t, "rejected the sidecar's login", "status", "--admin", s.Status().Admin)
		text += awaitOutput(t, "rejected the user name or password",
			"adopt", "--check", "g", "--upstream", addr, "--upstream-config", login, "--config", cmdtest.File(t, "c.yaml", "listen: 127.0.0.1:0"))
		cmdtest.AssertLacks(t, text+i.Stderr.String(), slices.Concat(blamesOutage, blamesProtocol)...)
		cmdtest.AssertLacks(t, text+i.Stderr.String(), "guessed")
	})
}

func TestUpstreamTimeoutIsReportedAsTimeout(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		silent, err := memnet.Net(t).Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { silent.Close() })
		i, s := run(t, t.TempDir(), []string{silent.Addr().String()}, "--max-drain", "100ms")
		i.AwaitLog(t, "upstream request timed out")
		status := awaitOutput(t, "timed out", "status", "--admin", s.Status().Admin)
		cmdtest.AssertLacks(t, status+i.Stderr.String(), blamesProtocol...)
	})
}

// truncator drops the last byte of the responses to the requests that its rule selects.
type truncator struct {
	net.Listener
	rule atomic.Pointer[func(key kmsg.Key, frame []byte) bool]
}

// option makes a broker listen through l.
func (l *truncator) option(t *testing.T) kfake.Opt {
	return kfake.ListenFn(func(network, addr string) (_ net.Listener, err error) {
		l.Listener, err = memnet.Net(t).Listen(network, addr)
		return l, err
	})
}

func (l *truncator) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return &truncatingConn{Conn: conn, listener: l}, err
}

type truncatingConn struct {
	net.Conn
	listener *truncator
	unread   []byte
	selected sync.Map // correlation ids
}

func (c *truncatingConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		size := make([]byte, 4)
		if _, err := io.ReadFull(c.Conn, size); err != nil {
			return 0, err
		}
		frame := make([]byte, binary.BigEndian.Uint32(size))
		if _, err := io.ReadFull(c.Conn, frame); err != nil {
			return 0, err
		}
		if rule := c.listener.rule.Load(); rule != nil && (*rule)(kmsg.Key(binary.BigEndian.Uint16(frame)), frame) {
			c.selected.Store(string(frame[4:8]), true)
		}
		c.unread = append(size, frame...)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// Write relies on kfake writing each response at once.
func (c *truncatingConn) Write(p []byte) (int, error) {
	if _, cut := c.selected.LoadAndDelete(string(p[4:8])); !cut {
		return c.Conn.Write(p)
	}
	_, err := c.Conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(p)-5)), p[4:len(p)-1]...))
	return len(p), err
}

// Tansu 0.6.0 truncates its response to an OffsetFetch for all topics.
func TestOffsetsAreImportedWhenFetchOfAllTopicsIsUndecodable(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		var upstream truncator
		addrs := cmdtest.FakeKafka(t, upstream.option(t)).ListenAddrs()
		cmdtest.Produce(t, addrs[0], "t", 0, 10)
		cmdtest.CommitAndFetch(t, addrs[0], "g", "t", 7)
		allTopics := func(key kmsg.Key, frame []byte) bool { // version 7 ends with null topics, require_stable and no tags
			return key == kmsg.OffsetFetch && strings.HasSuffix(string(frame), "g\x00\x00\x00")
		}
		upstream.rule.Store(&allTopics)
		i, s := run(t, t.TempDir(), addrs, "--mirror-every", "100ms")
		sameSet(t, cmdtest.Consume(t, s.Addr(), "t", "g", 3), 7, 3)
		i.AwaitLog(t, "cannot decode upstream response")
		awaitOutput(t, "cannot decode the upstream response for OffsetFetch", "status", "--admin", s.Status().Admin)
		upstream.rule.Store(nil)
		direct := kadm.NewClient(cmdtest.Client(t, addrs[0]))
		wait.For(t, "the commit is mirrored", func() bool {
			offsets, _ := direct.FetchOffsets(t.Context(), "g")
			return offsets["t"][0].At == 10
		})
	})
}

func TestUndecodableResponseBlocksNewGroupsOnlyIfTheyCannotBeRead(t *testing.T) {
	t.Parallel()
	for _, broken := range []kmsg.Key{kmsg.FindCoordinator, kmsg.DescribeGroups, kmsg.ConsumerGroupDescribe,
		kmsg.OffsetFetch, kmsg.JoinGroup, kmsg.OffsetCommit} {
		memnet.Run(t, broken.Name(), func(t *testing.T) {
			var upstream truncator
			addrs := cmdtest.FakeKafka(t, upstream.option(t)).ListenAddrs()
			cmdtest.Produce(t, addrs[0], "t", 0, 3)
			rule := func(key kmsg.Key, _ []byte) bool { return key == broken }
			upstream.rule.Store(&rule)
			i, s := run(t, t.TempDir(), addrs, "--mirror-every", "100ms", "--max-drain", "100ms")
			client := cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
			if broken != kmsg.JoinGroup && broken != kmsg.OffsetCommit {
				awaitOutput(t, "cannot serve this group yet", "groups", "explain", "g", "--admin", s.Status().Admin)
				upstream.rule.Store(nil)
			}
			awaitOutput(t, "Stable", "groups", "describe", "g", "--admin", s.Status().Admin)
			// The client may first report a retriable error from the time when its group was blocked.
			for fetches := (kgo.Fetches{}); fetches.NumRecords() == 0; {
				if fetches = client.PollRecords(t.Context(), 1); fetches.Err() != nil && !kerr.IsRetriable(fetches.Err()) {
					t.Fatal(fetches.Err())
				}
			}
			if err := client.CommitUncommittedOffsets(t.Context()); err != nil {
				t.Fatal(err)
			}
			i.AwaitLog(t, `"msg":"cannot decode upstream response","request":"`+broken.Name())
			status := awaitOutput(t, "cannot decode the upstream response", "status", "--admin", s.Status().Admin)
			if !strings.Contains(status, "report this to the vendor") {
				t.Error("status does not name the fix")
			}
		})
	}
}
