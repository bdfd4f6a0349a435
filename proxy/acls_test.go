package proxy_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/proxy/acl"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// authorizer is a broker's handler that accepts any login, and allows everything on the topic "t".
type authorizer struct {
	groupCode  atomic.Int32 // the response to a probe about a group
	lifetime   atomic.Int64 // of a login, in milliseconds
	silent     atomic.Bool
	unfinished atomic.Bool // the login needs another step
}

func (a *authorizer) handle(r request) []byte {
	if a.silent.Load() {
		return nil
	}
	return decodingHandler(func(req kmsg.Request) kmsg.Response {
		response := req.ResponseKind()
		switch resp := response.(type) {
		case *kmsg.SASLAuthenticateResponse:
			resp.SessionLifetimeMillis = a.lifetime.Load()
		case *kmsg.HeartbeatResponse:
			resp.ErrorCode = int16(a.groupCode.Load())
		case *kmsg.AddOffsetsToTxnResponse:
			resp.ErrorCode = cmp.Or(int16(a.groupCode.Load()), kerr.InvalidProducerIDMapping.Code)
		case *kmsg.MetadataResponse:
			if a.unfinished.Load() {
				break
			}
			resp.Brokers = []kmsg.MetadataResponseBroker{{NodeID: 1, Host: "127.0.0.1", Port: 9001}}
			for _, asked := range req.(*kmsg.MetadataRequest).Topics {
				t := kmsg.MetadataResponseTopic{Topic: asked.Topic, AuthorizedOperations: -1}
				if *asked.Topic != "t" {
					t.ErrorCode = kerr.TopicAuthorizationFailed.Code
				}
				resp.Topics = append(resp.Topics, t)
			}
		}
		return response
	})(r)
}

// aclSetup is a proxy with CheckACLs, its broker, and a client that has not logged in.
type aclSetup struct {
	*testProxy
	*authorizer
	broker *fakeBroker
	client *client
}

func withACLs(t *testing.T, f func(*testing.T, *aclSetup)) {
	inBubble(t, func(t *testing.T, network *memnet.Host, c proxy.Config) {
		ln, err := network.Listen("tcp", "127.0.0.1:9001")
		if err != nil {
			t.Fatal(err)
		}
		s := &aclSetup{authorizer: new(authorizer), broker: &fakeBroker{id: 1, conns: map[net.Conn]struct{}{}}}
		s.broker.handle.Store(new(s.authorizer.handle))
		s.broker.accept(ln)
		defer s.broker.kill()
		c.CheckACLs = true
		c.Authenticate = func(context.Context, net.Conn, string) (time.Time, error) {
			return time.Time{}, errors.New("the sidecar's login was used")
		}
		s.testProxy = start(t, c)
		defer s.stop()
		s.client = dialPatiently(t, c.Listen)
		defer s.client.Close()
		s.echo.answer = func(r *coordinator.Request) {
			resp := r.Body.ResponseKind()
			if commit, ok := resp.(*kmsg.OffsetCommitResponse); ok {
				commit.Topics = []kmsg.OffsetCommitResponseTopic{
					{Topic: "t", Partitions: []kmsg.OffsetCommitResponseTopicPartition{{}}}}
			}
			r.Done(resp, nil)
		}
		f(t, s)
	})
}

func (c *client) login() {
	c.t.Helper()
	c.call(handshake(1, "PLAIN"))
	c.call(authenticate(2, "secret"))
}

// commit returns the error code of a commit, after any probes that it causes have been answered.
func (s *aclSetup) commit() int16 {
	defer synctest.Wait()
	return s.client.call(commitOf(0, 1)).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

// expectClosed checks that req closes the connection without reaching the coordinator, and that one warning says why.
func (s *aclSetup) expectClosed(t *testing.T, req kmsg.Request, wants ...string) {
	t.Helper()
	before := len(s.echo.requests())
	s.client.send(1, req)
	s.client.closed()
	synctest.Wait()
	if len(s.echo.requests()) != before {
		t.Error("the request reached the coordinator")
	}
	log := s.logs.String()
	if strings.Count(log, "level=WARN") != 1 ||
		slices.ContainsFunc(wants, func(want string) bool { return !strings.Contains(log, want) }) {
		t.Errorf("want one warning with %q:\n%s", wants, log)
	}
}

func TestACLsRequireALogin(t *testing.T) {
	for _, req := range []kmsg.Request{commitOf(0, 1), metadata(), authenticate(2, "secret"), &kmsg.ProduceRequest{Version: 3}} {
		withACLs(t, func(t *testing.T, s *aclSetup) {
			s.client.call(kmsg.NewPtrApiVersionsRequest())
			s.expectClosed(t, req, "client login failed", "without logging in")
			if n := len(s.broker.requests()); n > 0 {
				t.Errorf("%d requests went upstream", n)
			}
		})
	}
}

func TestACLsReadNoRequestDuringALogin(t *testing.T) {
	withACLs(t, func(t *testing.T, s *aclSetup) {
		s.unfinished.Store(true)
		s.client.login()
		s.client.sendBytes(frame(int16(kmsg.DeleteGroups), 1, 1, make([]byte, 1<<20))[:100])
		s.client.closed()
		synctest.Wait()
		if log := s.logs.String(); !strings.Contains(log, "has not finished its SASL login") {
			t.Error(log)
		}
	})
}

func TestACLsLimitThePermissionsOfARequest(t *testing.T) {
	withACLs(t, func(t *testing.T, s *aclSetup) {
		s.client.login()
		req := new(kmsg.DeleteGroupsRequest)
		for i := range acl.MaxPermissions + 1 {
			req.Groups = append(req.Groups, strconv.Itoa(i))
		}
		s.expectClosed(t, req, "the limit of --client-acls")
	})
}

func TestACLsAreCachedAndARevocationTakesEffect(t *testing.T) {
	denied := kerr.GroupAuthorizationFailed.Code
	for name, pauses := range map[string][]time.Duration{
		"busy client": {29 * time.Second, time.Second, 0},
		"idle client": {time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			withACLs(t, func(t *testing.T, s *aclSetup) {
				s.client.login()
				s.commit()
				asked := len(s.broker.requests())
				s.groupCode.Store(int32(denied))
				if code := s.commit(); code != 0 || len(s.broker.requests()) != asked {
					t.Fatalf("a warm commit returned %d, or asked the broker", code)
				}
				for i, pause := range pauses {
					time.Sleep(pause)
					if code := s.commit(); (code == denied) != (i == len(pauses)-1) {
						t.Fatalf("commit %d returned %d", i, code)
					}
				}
				s.groupCode.Store(int32(kerr.NotCoordinator.Code))
				if code := s.commit(); code != 0 {
					t.Errorf("a commit returned %d after the ACL was granted again", code)
				}
			})
		})
	}
}

func TestACLsKeepDeniedTopicsFromTheCoordinator(t *testing.T) {
	withACLs(t, func(t *testing.T, s *aclSetup) {
		s.client.login()
		req := commitOf(0, 1)
		req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: "secret", Partitions: req.Topics[0].Partitions})
		codes := map[string]int16{}
		for _, topic := range s.client.call(req).(*kmsg.OffsetCommitResponse).Topics {
			codes[topic.Topic] = topic.Partitions[0].ErrorCode
		}
		if len(codes) != 2 || codes["t"] != 0 || codes["secret"] != kerr.TopicAuthorizationFailed.Code {
			t.Errorf("error codes %v", codes)
		}
		if got := s.echo.requests()[0].Body.(*kmsg.OffsetCommitRequest).Topics; len(got) != 1 || got[0].Topic != "t" {
			t.Errorf("the coordinator got %+v", got)
		}
	})
}

func TestACLsKeepAnUnauthorizedTransactionOutOfTheGroupsRejections(t *testing.T) {
	withACLs(t, func(t *testing.T, s *aclSetup) {
		s.client.login()
		expect := func(group string, want *kerr.Error, recorded int32) {
			t.Helper()
			resp := s.client.call(&kmsg.AddOffsetsToTxnRequest{TransactionalID: "txn", Group: group})
			code := resp.(*kmsg.AddOffsetsToTxnResponse).ErrorCode
			if n := s.echo.rejectedTxns.Load(); code != want.Code || n != recorded {
				t.Errorf("got code %d and %d recorded rejections, want %s and %d", code, n, want.Message, recorded)
			}
		}
		s.groupCode.Store(int32(kerr.GroupAuthorizationFailed.Code))
		expect("local-only", kerr.GroupAuthorizationFailed, 0)
		s.groupCode.Store(0)
		expect("local-only", kerr.UnsupportedForMessageFormat, 1)
		expect("g", kerr.InvalidProducerIDMapping, 1) // from the broker
	})
}

func TestACLsFailClosed(t *testing.T) {
	const unanswered = "upstream did not respond to a check of a client"
	for name, c := range map[string]struct {
		fault func(*aclSetup)
		want  string
	}{
		"broker down":     {func(s *aclSetup) { s.broker.kill(); time.Sleep(time.Minute) }, unanswered},
		"broker hung":     {func(s *aclSetup) { s.silent.Store(true); time.Sleep(time.Minute) }, unanswered},
		"unexpected code": {func(s *aclSetup) { s.groupCode.Store(-1); time.Sleep(time.Minute) }, "UNKNOWN_SERVER_ERROR"},
		"unfinished second login": {func(s *aclSetup) {
			s.client.call(handshake(1, "PLAIN"))
			s.groupCode.Store(int32(kerr.IllegalSaslState.Code))
		}, "has not finished its SASL login"},
		"expired login": {func(s *aclSetup) {
			s.lifetime.Store(5000)
			s.client.login()
			s.commit()
			time.Sleep(6 * time.Second)
			s.broker.closeConns()
		}, unanswered},
	} {
		t.Run(name, func(t *testing.T) {
			withACLs(t, func(t *testing.T, s *aclSetup) {
				s.client.login()
				s.commit()
				c.fault(s)
				s.expectClosed(t, commitOf(0, 2), c.want, "upstream=127.0.0.1:9001")
			})
		})
	}
}

// The cache of topics is what the sidecar may see, so it must not serve a client with its own ACLs.
func TestACLsServeNoCachedMetadata(t *testing.T) {
	withACLs(t, func(t *testing.T, s *aclSetup) {
		s.client.login()
		s.client.call(metadata())
		s.client.call(heartbeat("m")) // after a group request, the connection outlives its broker
		s.broker.kill()
		time.Sleep(time.Second)
		s.client.send(1, metadata())
		s.client.closed()
	})
}

// instant is a coordinator that responds at once and remembers nothing.
type instant struct{ *echo }

func (instant) Submit(r *coordinator.Request) { r.Done(r.Body.ResponseKind(), nil) }

// BenchmarkCommitWithACLs alternates between commits with --client-acls off and upstream, and reports the medians.
func BenchmarkCommitWithACLs(b *testing.B) {
	broker := newBroker(b, 1, new(authorizer).handle)
	var clients [2]*client
	for i := range clients {
		c := config(broker.addr())
		c.CheckACLs = i == 1
		clients[i] = dial(b, start(b, c, func(s *testProxy) { s.coordinator = instant{s.echo} }).Addr().String())
		clients[i].login()
		clients[i].call(commitOf(0, 1))
		_ = clients[i].SetDeadline(time.Time{})
	}
	request := kmsg.NewRequestFormatter().AppendRequest(nil, commitOf(0, 1), 1)
	reply := wire.AppendResponse(nil, 1, commitOf(0, 1).ResponseKind())
	var took [2][]time.Duration
	for b.Loop() {
		for i, c := range clients {
			begin := time.Now()
			c.sendBytes(request)
			if _, err := io.ReadFull(c, reply); err != nil {
				b.Fatal(err)
			}
			took[i] = append(took[i], time.Since(begin))
		}
	}
	median := func(all []time.Duration) float64 {
		slices.Sort(all)
		return float64(all[len(all)/2]) / float64(time.Microsecond)
	}
	off, checked := median(took[0]), median(took[1])
	b.ReportMetric(off, "off-µs")
	b.ReportMetric(checked, "upstream-µs")
	b.ReportMetric(checked-off, "added-µs")
	if b.N >= 1000 && checked-off > 5 {
		b.Errorf("--client-acls upstream adds %.1f µs to a commit, want at most 5", checked-off)
	}
}
