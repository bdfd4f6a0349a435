package upstream_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// fixture is a fake cluster in a synctest bubble and a Client for it. It records the client's requests and log.
type fixture struct {
	t       *testing.T
	network *memnet.Host
	kafka   *kfake.Cluster
	client  *upstream.Client
	ended   chan struct{}
	stop    context.CancelFunc
	log     syncbuf.Buffer

	mu               sync.Mutex
	metadataRequests []*kmsg.MetadataRequest
}

// takeRequests returns the Metadata requests received since its last call.
func (w *fixture) takeRequests() []*kmsg.MetadataRequest {
	w.mu.Lock()
	defer w.mu.Unlock()
	metadataRequests := w.metadataRequests
	w.metadataRequests = nil
	return metadataRequests
}

// runFixture runs test in virtual time, with a client for the given seeds that has not been started.
func runFixture(t *testing.T, dial func(context.Context, string, string) (net.Conn, error), seeds []string, test func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &fixture{t: t, network: memnet.New().AddHost(), ended: make(chan struct{})}
		if dial == nil {
			dial = w.network.DialContext
		}
		client, err := upstream.New(upstream.Config{
			Seeds: seeds, ClientID: "test", Dialer: dial,
			Logger: slog.New(slog.NewTextHandler(&w.log, nil)),
		})
		if err != nil {
			t.Fatal(err)
		}
		w.client = client
		defer func() {
			client.Close()
			if w.stop != nil {
				<-w.ended
				w.stop()
			}
			if w.kafka != nil {
				w.kafka.Close()
			}
		}()
		test(w)
	})
}

// startCluster starts the fake cluster on ports 9092 and up.
func (w *fixture) startCluster(brokers int, opts ...kfake.Opt) {
	w.t.Helper()
	ports := []int{9092, 9093, 9094}[:brokers]
	kafka, err := kfake.NewCluster(append([]kfake.Opt{
		kfake.NumBrokers(brokers), kfake.Ports(ports...), kfake.ListenFn(w.network.Listen), kfake.ClusterID("cluster"),
	}, opts...)...)
	if err != nil {
		w.t.Fatal(err)
	}
	kafka.ControlKey(3, func(req kmsg.Request) (kmsg.Response, error, bool) {
		kafka.KeepControl()
		w.mu.Lock()
		w.metadataRequests = append(w.metadataRequests, req.(*kmsg.MetadataRequest))
		w.mu.Unlock()
		return nil, nil, false
	})
	w.kafka = kafka
}

func (w *fixture) run() {
	ctx, cancel := context.WithCancel(w.t.Context())
	w.stop = cancel
	go func() {
		w.client.Run(ctx)
		close(w.ended)
	}()
}

// refresh calls Refresh, waits for it, and returns how long it took.
func (w *fixture) refresh(names []string, ids ...[16]byte) (time.Duration, error) {
	began := time.Now()
	done := make(chan error, 2)
	w.client.Refresh(names, ids, func(err error) { done <- err })
	err := <-done
	return time.Since(began), err
}

func ids(b upstream.Brokers) (all []int32) {
	for _, b := range b.Brokers {
		all = append(all, b.ID)
	}
	return all
}

const seed = "127.0.0.1:9092"

func TestBrokerRefreshRequestsNoTopics(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(3, kfake.SeedTopics(2, "orders"))
		var notified []upstream.Brokers
		w.client.OnBrokers(func(b upstream.Brokers) {
			if len(w.client.Brokers().Brokers) > 0 {
				t.Error("Brokers returned the new list before the callback finished")
			}
			notified = append(notified, b)
		})
		w.run()
		time.Sleep(5 * time.Minute)
		got := w.client.Brokers()
		if got.ClusterID != "cluster" || !slices.Equal(ids(got), []int32{0, 1, 2}) || got.Brokers[1].Port != 9093 || len(notified) != 1 {
			t.Errorf("%+v, %d callbacks", got, len(notified))
		}
		if since := time.Since(got.At); since > 30*time.Second {
			t.Errorf("%v old", since)
		}
		metadataRequests := w.takeRequests()
		if len(metadataRequests) < 10 || len(metadataRequests) > 12 {
			t.Errorf("%d requests in 5 minutes", len(metadataRequests))
		}
		for _, ask := range metadataRequests {
			if ask.Topics == nil || len(ask.Topics) > 0 || ask.AllowAutoTopicCreation {
				t.Errorf("topics were requested: %+v", ask)
			}
		}
		if w.log.String() != "" {
			t.Error(w.log.String())
		}
	})
}

func TestNewBrokerIsSeenAtOnceWhenNudged(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		w.run()
		time.Sleep(time.Second)
		var notified []int32
		w.client.OnBrokers(func(b upstream.Brokers) { notified = ids(b) })
		if _, _, err := w.kafka.AddNode(7, 9099); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if got := ids(w.client.Brokers()); !slices.Equal(got, []int32{0}) {
			t.Fatalf("brokers are %v before RequestRefresh", got)
		}
		w.client.RequestRefresh()
		time.Sleep(250 * time.Millisecond)
		if got := ids(w.client.Brokers()); !slices.Equal(got, []int32{0, 7}) || !slices.Equal(notified, got) {
			t.Errorf("%v, told %v", got, notified)
		}
		w.takeRequests()
		for range 1000 {
			w.client.RequestRefresh()
			time.Sleep(time.Millisecond)
		}
		if n := len(w.takeRequests()); n > 5 {
			t.Errorf("%d requests in one second", n)
		}
	})
}

func TestRunWaitsForUpstreamThatIsDownAtStartup(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.run()
		time.Sleep(time.Minute)
		if n := strings.Count(w.log.String(), "\n"); n != 1 || !strings.Contains(w.log.String(), seed) {
			t.Errorf("%d lines:\n%s", n, w.log.String())
		}
		if got := w.client.Brokers(); len(got.Brokers) != 0 || got.ControllerID != -1 {
			t.Errorf("%+v", got)
		}
		if took, err := w.refresh([]string{"orders"}); err == nil || took > 2*time.Second {
			t.Errorf("refreshed after %v: %v", took, err)
		}
		if at := w.client.LastOutage(); !at.Equal(time.Now()) || !w.client.IsCutOff() || w.client.CheckReachable() {
			t.Errorf("the outage is not reported as ongoing: %v", at)
		}
		w.startCluster(1)
		time.Sleep(7 * time.Second)
		if got := ids(w.client.Brokers()); !slices.Equal(got, []int32{0}) {
			t.Errorf("%v", got)
		}
		if ago := time.Since(w.client.LastOutage()); ago <= 0 || ago > 7*time.Second || w.client.IsCutOff() {
			t.Errorf("the outage is reported to have ended %v ago", ago)
		}
		time.Sleep(15 * time.Second)
		beforeRefresh := w.client.CheckReachable()
		if time.Sleep(time.Second); beforeRefresh || !w.client.CheckReachable() {
			t.Errorf("CheckReachable returned %v and then %v, want false and then true", beforeRefresh, w.client.CheckReachable())
		}
		time.Sleep(time.Minute)
		if n := strings.Count(w.log.String(), "\n"); n != 2 || !strings.Contains(w.log.String(), "reachable again") {
			t.Errorf("%d lines:\n%s", n, w.log.String())
		}
	})
}

func TestBrokersStayCachedDuringOutage(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(2, kfake.SeedTopics(2, "orders"))
		w.run()
		if _, err := w.refresh([]string{"orders"}); err != nil {
			t.Fatal(err)
		}
		w.kafka.Close()
		w.kafka = nil
		time.Sleep(10 * time.Minute)
		if got := ids(w.client.Brokers()); !slices.Equal(got, []int32{0, 1}) {
			t.Errorf("%v", got)
		}
		if _, n, known := w.client.Topic("orders"); !known || n != 2 {
			t.Error("the topic was forgotten")
		}
		if n := strings.Count(w.log.String(), "\n"); n < 1 || n > 3 {
			t.Errorf("%d lines in 10 minutes:\n%s", n, w.log.String())
		}
	})
}

func TestOtherSeedsAreTriedIfFirstHangs(t *testing.T) {
	var w *fixture
	dial := func(ctx context.Context, network, host string) (net.Conn, error) {
		switch host {
		case "silent:9092":
			<-ctx.Done()
			return nil, ctx.Err()
		case "refused:9092":
			return nil, errors.New("connection refused")
		}
		return w.network.DialContext(ctx, network, host)
	}
	runFixture(t, dial, []string{"silent:9092", "refused:9092", seed}, func(world *fixture) {
		w = world
		w.startCluster(1)
		w.run()
		time.Sleep(4 * time.Second)
		if got := ids(w.client.Brokers()); !slices.Equal(got, []int32{0}) {
			t.Errorf("%v; log: %s", got, w.log.String())
		}
	})
}

func TestNonKafkaUpstreamIsLoggedOnce(t *testing.T) {
	for what, reply := range map[string]string{
		"HTTP": "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n", "TLS": "\x15\x03\x03\x00\x02\x02\x46", "closes": "", "short": "\x00\x00\x00\x01x",
	} {
		t.Run(what, func(t *testing.T) {
			dial := func(context.Context, string, string) (net.Conn, error) {
				ours, theirs := net.Pipe()
				go func() {
					defer theirs.Close()
					if n, err := theirs.Read(make([]byte, 1000)); n == 0 || err != nil {
						return
					}
					_, _ = io.WriteString(theirs, reply)
				}()
				return ours, nil
			}
			runFixture(t, dial, []string{seed}, func(w *fixture) {
				w.run()
				time.Sleep(time.Minute)
				if n := strings.Count(w.log.String(), "\n"); n != 1 || !strings.Contains(w.log.String(), seed) {
					t.Errorf("%d lines:\n%s", n, w.log.String())
				}
				outage := what != "short" // which is an undecodable response
				got := []bool{w.client.Unreachable(), w.client.IsCutOff(), w.client.LastOutage().Equal(time.Now())}
				if slices.Contains(got, !outage) {
					t.Errorf("unreachable, cut off, in an outage: %v, want %v (%v)", got, outage, w.client.Err())
				}
			})
		})
	}
}

func TestEmptyBrokerListIsIgnored(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(2)
		w.run()
		time.Sleep(time.Second)
		w.kafka.ControlKey(3, func(req kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			return req.ResponseKind(), nil, true
		})
		time.Sleep(2 * time.Minute)
		if got := ids(w.client.Brokers()); !slices.Equal(got, []int32{0, 1}) {
			t.Errorf("%v", got)
		}
	})
}

func TestTopicsAreKnownByNameAndId(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(3, "orders"), kfake.SeedTopics(2, "payments"), kfake.AllowAutoTopicCreation())
		w.run()
		if _, _, known := w.client.Topic("orders"); known {
			t.Error("the topic is known before it was requested")
		}
		if _, err := w.refresh([]string{"orders", "nope"}, w.kafka.TopicInfo("payments").TopicID, [16]byte{1}); err != nil {
			t.Fatal(err)
		}
		for name, partitions := range map[string]int32{"orders": 3, "payments": 2} {
			id, n, known := w.client.Topic(name)
			if want := w.kafka.TopicInfo(name).TopicID; !known || n != partitions || id != want {
				t.Errorf("%s: %x, %d, %v", name, id, n, known)
			}
			if got, known := w.client.TopicName(id); got != name || !known {
				t.Errorf("%x is %q", id, got)
			}
		}
		if _, _, known := w.client.Topic("nope"); known || w.kafka.TopicInfo("nope") != nil {
			t.Error("the lookup created the topic")
		}
		if name, known := w.client.TopicName([16]byte{1}); known {
			t.Errorf("unknown id is %q", name)
		}
		if _, err := w.refresh(nil); err != nil {
			t.Errorf("empty refresh: %v", err)
		}
	})
}

func TestDeletedAndRecreatedTopicsAreNoticed(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(3, "orders"))
		w.run()
		if _, err := w.refresh([]string{"orders"}); err != nil {
			t.Fatal(err)
		}
		before, _, _ := w.client.Topic("orders")
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		must(w.kafka.DeleteTopic("orders"))
		must(w.kafka.CreateTopic("orders", 5, nil))
		if _, err := w.refresh([]string{"orders"}); err != nil {
			t.Fatal(err)
		}
		id, n, known := w.client.Topic("orders")
		if !known || n != 5 || id == before {
			t.Errorf("recreated: %x, %d, %v", id, n, known)
		}
		if name, known := w.client.TopicName(before); known {
			t.Errorf("the id of the deleted topic is still %q", name)
		}
		must(w.kafka.DeleteTopic("orders"))
		if _, err := w.refresh(nil, id); err != nil {
			t.Fatal(err)
		}
		if _, _, known := w.client.Topic("orders"); known {
			t.Error("the topic is still known although its id is gone")
		}
		must(w.kafka.CreateTopic("orders", 1, nil))
		if _, err := w.refresh([]string{"orders"}); err != nil {
			t.Fatal(err)
		}
		must(w.kafka.DeleteTopic("orders"))
		time.Sleep(31 * time.Second)
		if _, _, known := w.client.Topic("orders"); known {
			t.Error("the topic is still known 30 s after it was deleted")
		}
	})
}

// Frequent callers always find the metadata fresh without waiting. A caller that returns after a long pause does not.
func TestFreshRefreshesInBackground(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(3, "orders"))
		w.run()
		if _, err := w.refresh([]string{"orders"}); err != nil {
			t.Fatal(err)
		}
		const within = 3 * time.Second
		fresh := func() bool { return w.client.Fresh("orders", within) }
		for begin := time.Now(); time.Since(begin) < time.Minute; time.Sleep(100 * time.Millisecond) {
			if !fresh() {
				t.Fatalf("stale after %s", time.Since(begin))
			}
		}
		time.Sleep(within + time.Second)
		if fresh() {
			t.Error("fresh without a refresh")
		}
		if _, err := w.refresh([]string{"orders"}); err != nil || !fresh() {
			t.Error("stale right after a refresh", err)
		}
	})
}

// A consumer commits every 5 s, and accepts metadata of twice that age.
func TestFreshSendsNoRequestAtHalfTheAge(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(3, "orders"))
		w.run()
		if _, err := w.refresh([]string{"orders"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		w.takeRequests()

		isFresh := w.client.Fresh("orders", 10*time.Second)
		time.Sleep(time.Second)
		if sent := len(w.takeRequests()); !isFresh || sent > 0 {
			t.Errorf("fresh: %v, after %d requests; want true after none", isFresh, sent)
		}
	})
}

func TestUnusedTopicsAreEvicted(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(3, "orders", "payments"))
		w.run()
		if _, err := w.refresh([]string{"orders", "payments"}); err != nil {
			t.Fatal(err)
		}
		for range 3 * 60 {
			time.Sleep(time.Minute)
			if _, _, known := w.client.Topic("orders"); !known {
				t.Fatal("a topic in use was evicted")
			}
		}
		w.takeRequests()
		time.Sleep(time.Minute)
		for _, ask := range w.takeRequests() {
			for _, topic := range ask.Topics {
				if *topic.Topic != "orders" {
					t.Errorf("%s is still requested", *topic.Topic)
				}
			}
		}
		if _, _, known := w.client.Topic("payments"); known {
			t.Error("payments is still known")
		}
	})
}

func TestManyRefreshesShareAFewRequests(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(1, "orders"))
		w.run()
		time.Sleep(time.Second)
		w.takeRequests()
		var answered atomic.Int32
		for i := range 1000 {
			w.client.Refresh([]string{"orders", fmt.Sprint("nope-", i)}, nil, func(err error) {
				if err == nil {
					answered.Add(1)
				}
			})
		}
		time.Sleep(time.Second)
		if n, metadataRequests := answered.Load(), len(w.takeRequests()); n != 1000 || metadataRequests > 100 {
			t.Errorf("%d refreshes completed with %d requests", n, metadataRequests)
		}
	})
}

// mutingConn drops all writes once it is muted.
type mutingConn struct {
	net.Conn
	muted *atomic.Bool
}

func (m mutingConn) Write(p []byte) (int, error) {
	if m.muted.Load() {
		return len(p), nil
	}
	return m.Conn.Write(p)
}

func TestRefreshGivesUpAfterTwoSeconds(t *testing.T) {
	var w *fixture
	var muted atomic.Bool
	dial := func(ctx context.Context, network, host string) (net.Conn, error) {
		conn, err := w.network.DialContext(ctx, network, host)
		return mutingConn{conn, &muted}, err
	}
	runFixture(t, dial, []string{seed}, func(world *fixture) {
		w = world
		w.startCluster(1, kfake.SeedTopics(1, "orders"))
		w.run()
		time.Sleep(time.Second)
		muted.Store(true)
		for range 3 {
			if took, err := w.refresh([]string{"orders"}); err == nil || took > 2*time.Second {
				t.Errorf("after %v: %v", took, err)
			}
		}
		muted.Store(false)
		time.Sleep(10 * time.Second)
		if took, err := w.refresh([]string{"orders"}); err != nil {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

// Reports on groups have a deadline, which must also hold while new connections get no response.
func TestRequestToHangingBrokerEndsWithItsContext(t *testing.T) {
	var w *fixture
	var muted atomic.Bool
	dial := func(ctx context.Context, network, host string) (net.Conn, error) {
		conn, err := w.network.DialContext(ctx, network, host)
		return mutingConn{conn, &muted}, err
	}
	runFixture(t, dial, []string{seed}, func(world *fixture) {
		w = world
		w.startCluster(1)
		w.run()
		time.Sleep(time.Second)
		for i := range 5 {
			muted.Store(i > 0)
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			start := time.Now()
			_, err := w.client.Request(ctx, &kmsg.DescribeGroupsRequest{Groups: []string{"g"}})
			cancel()
			if took := time.Since(start); (err != nil) != muted.Load() || took > 1500*time.Millisecond {
				t.Errorf("request %d ended after %v: %v", i, took, err)
			}
		}
	})
}

// Two of three brokers first hang and then refuse connections. Requests still succeed quickly.
func TestOneLiveBrokerIsEnough(t *testing.T) {
	var w *fixture
	var muted, refused atomic.Bool
	dial := func(ctx context.Context, network, host string) (net.Conn, error) {
		lives := strings.HasSuffix(host, ":9094")
		if refused.Load() && !lives {
			return nil, &net.OpError{Op: "dial", Err: errors.New("refused")}
		}
		conn, err := w.network.DialContext(ctx, network, host)
		if err != nil || lives {
			return conn, err
		}
		return mutingConn{conn, &muted}, nil
	}
	runFixture(t, dial, []string{seed, "127.0.0.1:9093"}, func(world *fixture) {
		w = world
		w.startCluster(3, kfake.SeedTopics(1, "orders"))
		w.run()
		for range 5 { // until each broker has a connection
			if _, err := w.refresh([]string{"orders"}); err != nil {
				t.Fatal(err)
			}
		}
		for what, flag := range map[string]*atomic.Bool{"silent": &muted, "refused": &refused} {
			flag.Store(true)
			for range 20 {
				if took, err := w.refresh([]string{"orders"}); err != nil || took > 1900*time.Millisecond {
					t.Errorf("%s, after %v: %v", what, took, err)
				}
				time.Sleep(time.Second)
			}
			flag.Store(false)
			time.Sleep(10 * time.Second)
		}
	})
}

func TestTopicErrorKeepsCachedMetadata(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(1, "orders"))
		w.run()
		if _, err := w.refresh([]string{"orders"}); err != nil {
			t.Fatal(err)
		}
		w.kafka.ControlKey(3, func(req kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			resp := req.ResponseKind().(*kmsg.MetadataResponse)
			b := kmsg.NewMetadataResponseBroker()
			b.Host, b.Port = "127.0.0.1", 9092
			resp.Brokers = append(resp.Brokers, b)
			topic := kmsg.NewMetadataResponseTopic()
			topic.Topic, topic.ErrorCode = new("orders"), kerr.UnknownServerError.Code
			resp.Topics = append(resp.Topics, topic)
			return resp, nil, true
		})
		if _, err := w.refresh([]string{"orders"}); err != nil {
			t.Fatal(err)
		}
		if _, _, known := w.client.Topic("orders"); !known {
			t.Error("the topic was evicted after an error that does not mean it is gone")
		}
	})
}

func TestDeniedTopicIsHiddenUntilItIsReturnedOrUnknown(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(3, "orders"))
		w.run()
		w.refresh([]string{"orders"})
		id, _, _ := w.client.Topic("orders")
		var denied atomic.Bool
		w.kafka.ControlKey(3, func(req kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			resp := req.ResponseKind().(*kmsg.MetadataResponse)
			resp.Brokers = []kmsg.MetadataResponseBroker{{Host: "127.0.0.1", Port: 9092}}
			for _, t := range req.(*kmsg.MetadataRequest).Topics {
				resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{
					Topic: t.Topic, TopicID: t.TopicID, ErrorCode: kerr.TopicAuthorizationFailed.Code})
			}
			return resp, nil, denied.Load() && len(resp.Topics) > 0
		})
		for _, want := range []bool{true, false} {
			denied.Store(want)
			if _, err := w.refresh([]string{"orders", "missing"}, id); err != nil {
				t.Fatal(err)
			}
			_, _, known := w.client.Topic("orders")
			got := []bool{!known, w.client.IsHidden("orders", [16]byte{}), w.client.IsHidden("", id), w.client.IsHidden("missing", [16]byte{})}
			if slices.Contains(got, !want) {
				t.Errorf("denied: %v; unknown, and hidden by name, by id and if missing: %v", want, got)
			}
		}
	})
}

// Before Metadata v4, requesting a topic creates it. Before v12, topics cannot be requested by id. Listing all topics
// avoids both problems.
func TestOldBrokersAreAskedForAllTopics(t *testing.T) {
	for _, c := range []struct {
		metadata       int16
		names, byID    bool
		listed, hasIDs bool
	}{
		{metadata: 1, names: true, listed: true},
		{metadata: 3, names: true, listed: true},
		{metadata: 4, names: true},
		{metadata: 9, names: true, byID: true},
		{metadata: 10, names: true, hasIDs: true},
		{metadata: 10, byID: true, listed: true, hasIDs: true},
		{metadata: 11, names: true, byID: true, listed: true, hasIDs: true},
		{metadata: 12, names: true, byID: true, hasIDs: true},
	} {
		t.Run(fmt.Sprintf("Metadata %d, names %v, ids %v", c.metadata, c.names, c.byID), func(t *testing.T) {
			runFixture(t, nil, []string{seed}, func(w *fixture) {
				old := kversion.V4_3_0()
				old.SetMaxKeyVersion(3, c.metadata)
				w.startCluster(1, kfake.SeedTopics(3, "orders", "payments"), kfake.MaxVersions(old), kfake.AllowAutoTopicCreation())
				w.run()
				var names []string
				var byID [][16]byte
				if c.names {
					names = []string{"orders", "nope"}
				}
				if c.byID {
					byID = [][16]byte{w.kafka.TopicInfo("payments").TopicID}
				}
				if _, err := w.refresh(names, byID...); err != nil {
					t.Fatal(err)
				}
				id, n, known := w.client.Topic("orders")
				if known != c.names || known && (n != 3 || (id != [16]byte{}) != c.hasIDs) {
					t.Errorf("orders: %x, %d, %v", id, n, known)
				}
				if _, known := w.client.TopicName(w.kafka.TopicInfo("payments").TopicID); known != (c.byID && c.hasIDs) {
					t.Errorf("payments by its id: %v", known)
				}
				if w.kafka.TopicInfo("nope") != nil {
					t.Error("the lookup created the topic")
				}
				listed := false
				for _, ask := range w.takeRequests() {
					listed = listed || ask.Topics == nil
				}
				if listed != c.listed {
					t.Errorf("listed all topics: %v", listed)
				}
			})
		})
	}
}

func TestCloseStopsRunAndFailsWaiters(t *testing.T) {
	runFixture(t, func(ctx context.Context, _, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}, []string{seed}, func(w *fixture) {
		w.run()
		var errs [3]error
		var answers atomic.Int32
		for i := range errs {
			w.client.Refresh([]string{"orders"}, nil, func(err error) { errs[i] = err; answers.Add(1) })
		}
		time.Sleep(100 * time.Millisecond)
		w.client.Close()
		<-w.ended
		time.Sleep(time.Minute)
		if answers.Load() != 3 || slices.Contains(errs[:], nil) {
			t.Errorf("%d answers: %v", answers.Load(), errs)
		}
		if _, err := w.refresh([]string{"orders"}); !errors.Is(err, upstream.ErrClosed) {
			t.Error(err)
		}
	})
}

func TestCanceledContextStopsRun(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		w.run()
		time.Sleep(time.Second)
		w.stop()
		<-w.ended
		if took, err := w.refresh([]string{"orders"}); err == nil || took > 0 {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

func TestInvalidConfigIsRejected(t *testing.T) {
	for _, seeds := range [][]string{nil, {""}, {"broker"}, {"broker:9092", "b:1:2"}} {
		if _, err := upstream.New(upstream.Config{Seeds: seeds}); err == nil {
			t.Errorf("%q was accepted", seeds)
		}
	}
}

// This test uses real sockets and real time, for the race detector.
func TestConcurrentUse(t *testing.T) {
	kafka, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.SeedTopics(2, "orders", "payments"))
	if err != nil {
		t.Fatal(err)
	}
	defer kafka.Close()
	client, err := upstream.New(upstream.Config{Seeds: kafka.ListenAddrs(), ClientID: "test"})
	if err != nil {
		t.Fatal(err)
	}
	client.OnBrokers(func(upstream.Brokers) {})
	var run, users sync.WaitGroup
	run.Go(func() { client.Run(t.Context()) })
	for i := range 8 {
		users.Go(func() {
			for range 50 {
				done := make(chan error, 1)
				client.Refresh([]string{"orders", fmt.Sprint("topic-", i)}, nil, func(err error) { done <- err })
				if err := <-done; err != nil {
					t.Error(err)
				}
				id, _, known := client.Topic("orders")
				if name, ok := client.TopicName(id); !known || !ok || name != "orders" {
					t.Errorf("orders: %x %v, %q", id, known, name)
				}
				client.RequestRefresh()
				_ = client.Brokers()
			}
		})
	}
	users.Wait()
	client.Close()
	run.Wait()
}

// A broker that disconnects while shutting down must not be mistaken for an old one, or members of KIP-848 groups would
// be overlooked.
func TestDisconnectIsNotMistakenForUnsupportedVersion(t *testing.T) {
	var w *fixture
	var stopping atomic.Bool
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := w.network.DialContext(ctx, network, addr)
		if err != nil || !stopping.Load() || addr != "127.0.0.1:9093" {
			return conn, err
		}
		_ = conn.Close()
		near, far := net.Pipe()
		go func() {
			_, _ = far.Read(make([]byte, 1000))
			_ = far.Close()
		}()
		return near, nil
	}
	runFixture(t, dial, []string{"127.0.0.1:9092", "127.0.0.1:9093"}, func(now *fixture) {
		w = now
		w.startCluster(2)
		w.run()
		time.Sleep(time.Second)
		stopping.Store(true)
		failed := 0
		for id := range 20 { // enough groups for each broker to coordinate some
			req := kmsg.NewPtrConsumerGroupDescribeRequest()
			req.Groups = []string{fmt.Sprint("g", id)}
			if _, err := w.client.Request(context.Background(), req); errors.Is(err, kerr.UnsupportedVersion) {
				t.Error(err)
			} else if err != nil {
				failed++
			}
		}
		if failed == 0 {
			t.Error("no request hit a disconnect")
		}
	})
}
