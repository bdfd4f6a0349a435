package upstream_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

func memberlessCommit(group string) *kmsg.OffsetCommitRequest {
	topic := kmsg.OffsetCommitRequestTopic{Topic: "orders", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)}
	return &kmsg.OffsetCommitRequest{Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{topic}}
}

// forEachUnfenced runs test with each kind of request that Kafka cannot fence, and a cluster of one broker.
func forEachUnfenced(t *testing.T, test func(w *fixture, req kmsg.Request)) {
	for _, req := range []kmsg.Request{
		memberlessCommit("g"),
		&kmsg.OffsetDeleteRequest{Group: "g"},
		&kmsg.DeleteGroupsRequest{Groups: []string{"g"}},
	} {
		t.Run(kmsg.NameForKey(req.Key()), func(t *testing.T) {
			runFixture(t, nil, []string{seed}, func(w *fixture) {
				w.startCluster(1)
				test(w, req)
			})
		})
	}
}

// clientActiveUntil returns a client whose sidecar is replaced at the given time.
func (w *fixture) clientActiveUntil(end time.Time) *upstream.Client {
	w.t.Helper()
	client, err := upstream.New(upstream.Config{
		Seeds: []string{seed}, Dialer: w.network.DialContext,
		WriteDeadline: func(context.Context) (time.Time, error) {
			if !time.Now().Before(end) {
				return time.Time{}, errors.New("replaced")
			}
			return time.Now().Add(time.Second), nil
		},
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return client
}

// respondAfter makes the brokers take some time for each request of a kind. They call started before that.
func (w *fixture) respondAfter(key int16, delay time.Duration, started func()) {
	w.kafka.ControlKey(key, func(req kmsg.Request) (kmsg.Response, error, bool) {
		w.kafka.KeepControl()
		started()
		if delay > 0 {
			w.kafka.SleepControl(func() { time.Sleep(delay) })
		}
		return api.ErrorResponse(req, 0), nil, true
	})
}

// commitEach sends a commit without a member for each of n groups at once, and returns how many have failed.
func commitEach(ctx context.Context, client *upstream.Client, n int) int {
	var failed atomic.Int32
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			if _, err := client.Request(ctx, memberlessCommit(fmt.Sprint("g", i))); err != nil {
				failed.Add(1)
			}
		})
	}
	all.Wait()
	return int(failed.Load())
}

func TestUnfencedWritesAreNotSentAfterTheWriteDeadline(t *testing.T) {
	forEachUnfenced(t, func(w *fixture, req kmsg.Request) {
		client := w.clientActiveUntil(time.Now().Add(time.Second))
		defer client.Close()
		var arrived atomic.Int32
		w.respondAfter(req.Key(), 0, func() { arrived.Add(1) })

		for range 2 {
			if _, err := client.Request(w.t.Context(), req); err != nil {
				w.t.Fatalf("before the deadline: %v", err)
			}
		}
		time.Sleep(time.Second)
		if _, err := client.Request(w.t.Context(), req); err == nil || arrived.Load() != 2 {
			w.t.Errorf("after the deadline: error %v, and %d requests arrived in all", err, arrived.Load())
		}

		for _, allowed := range []kmsg.Request{
			&kmsg.OffsetFetchRequest{Group: "g"},
			&kmsg.OffsetCommitRequest{Group: "g", Generation: 1, MemberID: "placeholder"},
		} {
			if _, err := client.Request(w.t.Context(), allowed); err != nil {
				w.t.Errorf("%+v after the deadline: %v", allowed, err)
			}
		}
	})
}

func TestUnfencedWritesFailTogetherIfTheWriteDeadlineHangs(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		client, err := upstream.New(upstream.Config{
			Seeds: []string{seed}, Dialer: w.network.DialContext,
			WriteDeadline: func(ctx context.Context) (time.Time, error) {
				<-ctx.Done()
				return time.Time{}, ctx.Err()
			},
		})
		if err != nil {
			w.t.Fatal(err)
		}
		defer client.Close()

		ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		failed := commitEach(ctx, client, 100)
		if took := time.Since(start); failed != 100 || took > 5*time.Second {
			w.t.Errorf("%d commits failed within %v, want all within one timeout", failed, took)
		}
	})
}

// The next active sidecar has connections of its own, so its newer write would overtake one that waits at the broker.
func TestUnfencedWritesDoNotWaitBehindOtherRequests(t *testing.T) {
	forEachUnfenced(t, func(w *fixture, req kmsg.Request) {
		replacedAt := time.Now().Add(time.Second)
		client := w.clientActiveUntil(replacedAt)
		defer client.Close()
		w.respondAfter(kmsg.OffsetFetch.Int16(), 2*time.Second, func() {})
		w.respondAfter(req.Key(), 0, func() {
			if late := time.Since(replacedAt); late >= 0 {
				w.t.Errorf("the broker executed the write %v after its sender was replaced", late)
			}
		})

		// The first one looks up the coordinator.
		if _, err := client.Request(w.t.Context(), req); err != nil {
			w.t.Fatal(err)
		}

		var fetching sync.WaitGroup
		defer fetching.Wait()
		fetching.Go(func() { _, _ = client.Request(w.t.Context(), &kmsg.OffsetFetchRequest{Group: "other"}) })
		time.Sleep(100 * time.Millisecond)
		if _, err := client.Request(w.t.Context(), req); err != nil {
			w.t.Error(err)
		}
	})
}

func TestUnfencedWritesThatAwaitTheirTurnEndWithTheActivation(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SleepOutOfOrder())
		replacedAt := time.Now().Add(450 * time.Millisecond)
		client := w.clientActiveUntil(replacedAt)
		defer client.Close()
		var late atomic.Int32
		w.respondAfter(kmsg.OffsetCommit.Int16(), 100*time.Millisecond, func() {
			if time.Now().After(replacedAt) {
				late.Add(1)
			}
		})

		// Sixteen at a time, five times.
		if failed := commitEach(w.t.Context(), client, 100); failed != 20 || late.Load() > 0 {
			w.t.Errorf("%d commits failed, want 20; %d were executed after their sender was replaced", failed, late.Load())
		}
	})
}

func TestUnfencedWritesWaitAsLongAsTheBrokerResponds(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SleepOutOfOrder())
		w.respondAfter(kmsg.OffsetCommit.Int16(), 3*time.Second, func() {})
		if failed := commitEach(w.t.Context(), w.client, 100); failed > 0 {
			w.t.Errorf("%d commits failed", failed)
		}
	})
}

func TestUnfencedWritesFailTogetherAtAFrozenBroker(t *testing.T) {
	var w *fixture
	var frozen atomic.Bool
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := w.network.DialContext(ctx, network, addr)
		if err == nil && addr == "127.0.0.1:9093" {
			conn = mutingConn{conn, &frozen}
		}
		return conn, err
	}
	runFixture(t, dial, []string{seed}, func(started *fixture) {
		w = started
		w.startCluster(2)
		const groups = 100
		if failed := commitEach(w.t.Context(), w.client, groups); failed > 0 {
			w.t.Fatalf("%d commits failed", failed)
		}
		affected := 0
		for i := range groups {
			affected += int(w.kafka.CoordinatorFor(fmt.Sprint("g", i)))
		}

		frozen.Store(true)
		start := time.Now()
		failed := commitEach(w.t.Context(), w.client, groups)
		if took := time.Since(start); failed != affected || took > 5*time.Second {
			w.t.Errorf("%d commits failed within %v, want the %d of the frozen broker within one timeout", failed, took, affected)
		}

		frozen.Store(false)
		if failed := commitEach(w.t.Context(), w.client, groups); failed > 0 {
			w.t.Errorf("%d commits failed after the broker had recovered", failed)
		}
	})
}

func TestUnfencedWritesFollowTheCoordinator(t *testing.T) {
	forEachUnfenced(t, func(w *fixture, req kmsg.Request) {
		codes := []int16{kerr.NotCoordinator.Code, kerr.CoordinatorLoadInProgress.Code, 0}
		w.kafka.ControlKey(req.Key(), func(kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			code := codes[0]
			codes = codes[1:]
			return api.ErrorResponse(req, code), nil, true
		})

		response, err := w.client.Request(w.t.Context(), req)
		if err != nil || api.FirstError(response) != 0 {
			w.t.Errorf("response %+v, error %v", response, err)
		}
	})
}

func TestOccasionalUnfencedWritesLookUpTheirCoordinatorOnce(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		w.runUntilReady()
		w.respondAfter(kmsg.OffsetCommit.Int16(), 0, func() {})
		var lookups atomic.Int32
		w.kafka.ControlKey(kmsg.FindCoordinator.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			lookups.Add(1)
			return nil, nil, false
		})

		for range 5 {
			if _, err := w.client.Request(w.t.Context(), memberlessCommit("g")); err != nil {
				w.t.Fatal(err)
			}
			time.Sleep(time.Minute)
		}
		if n := lookups.Load(); n != 1 {
			w.t.Errorf("%d lookups, want 1", n)
		}
	})
}

// Connections that are in use when a login is renewed must not come back to the pool.
func TestConcurrentUnfencedWritesSurviveAnExpiredLogin(t *testing.T) {
	security, err := auth.Load(write(t, "client.properties",
		"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=app\nsasl.password=secret\n"))
	if err != nil {
		t.Fatal(err)
	}
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"), kfake.SleepOutOfOrder())
		client, err := upstream.New(upstream.Config{Seeds: []string{seed}, Security: security, Dialer: w.network.DialContext})
		if err != nil {
			w.t.Fatal(err)
		}
		defer client.Close()

		// Each of the first commits is denied, a second after the one before it.
		const groups = 3
		var commits, logins atomic.Int32
		w.kafka.ControlKey(kmsg.OffsetCommit.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			n := commits.Add(1)
			if n > groups {
				w.kafka.SleepControl(func() { time.Sleep(4 * time.Second) })
				return api.ErrorResponse(req, 0), nil, true
			}
			logins.Store(0)
			w.kafka.SleepControl(func() { time.Sleep(time.Duration(n) * time.Second) })
			return api.ErrorResponse(req, kerr.GroupAuthorizationFailed.Code), nil, true
		})
		w.kafka.ControlKey(kmsg.SASLHandshake.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			logins.Add(1)
			return nil, nil, false
		})

		if failed := commitEach(w.t.Context(), client, groups); failed > 0 || logins.Load() != groups {
			w.t.Errorf("%d commits failed; %d of %d were repeated with a new login", failed, logins.Load(), groups)
		}
	})
}

func TestOffsetDeleteIsNotSentToABrokerThatLacksIt(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.MaxVersions(kversion.V2_3_0()))
		if _, err := w.client.Request(w.t.Context(), &kmsg.OffsetDeleteRequest{Group: "g"}); !errors.Is(err, kerr.UnsupportedVersion) {
			w.t.Errorf("error %v, want UNSUPPORTED_VERSION", err)
		}
	})
}
