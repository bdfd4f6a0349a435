package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// faulty is a sidecar whose upstream client and store can be made to panic.
type faulty struct {
	*mirrored
	store    *faultyStore
	upstream *faultyUpstream
}

// faultyStore loads everything that has been replicated.
type faultyStore struct {
	*manualLog
	panics atomic.Bool
}

func (s *faultyStore) Latest(yield func(replicate.Record) error) error {
	return s.Read(0, 0, func(r replicate.StoredRecord) bool { return yield(r.Record) == nil })
}

func (s *faultyStore) Read(partition int32, offset int64, yield func(replicate.StoredRecord) bool) error {
	if s.panics.Load() {
		panic("bug")
	}
	return s.manualLog.Read(partition, offset, yield)
}

type faultyUpstream struct {
	api.Upstream
	panicsOn atomic.Value // the name of a request
}

func (u *faultyUpstream) check(name string) {
	if u.panicsOn.Load() == name {
		panic("bug")
	}
}

func (u *faultyUpstream) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	u.check(kmsg.NameForKey(req.Key()))
	return u.Upstream.Request(ctx, req)
}

func (u *faultyUpstream) Relay(ctx context.Context, client, id string, req kmsg.Request,
	sendBy time.Time) (kmsg.Response, error) {
	u.check("relayed " + kmsg.NameForKey(req.Key()))
	return u.Upstream.Relay(ctx, client, id, req, sendBy)
}

func withFaults(t *testing.T, test func(f *faulty)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := coordinatortest.NewSidecar(t)
		store, upstream := &faultyStore{manualLog: s.Log}, &faultyUpstream{Upstream: s.Upstream}
		c := New(Config{Group: coordinatortest.GroupConfig(), CommitTimeout: coordinatortest.CommitTimeout},
			store, s.Topics, s.Logger, s.Metrics)
		f := &faulty{&mirrored{c, s}, store, upstream}
		s.RunTest(f, NewMirror(c, s.MirrorConfig(always), upstream), func() { test(f) })
	})
}

func (f *faulty) expect(req kmsg.Request, want string) {
	f.T.Helper()
	f.ExpectEqual(f.SubmitAndWait(req, 10*time.Second), want)
}

// expectRestart checks that term 1 has ended after a panic, and that the next activation has the offset 5.
func (f *faulty) expectRestart() {
	f.T.Helper()
	synctest.Wait()
	if f.Status().Active || !slices.Equal(f.Log.Resignations(), []uint64{1}) {
		f.T.Fatalf("active: %v, resigned from terms %v", f.Status().Active, f.Log.Resignations())
	}
	if !strings.Contains(f.LogOutput.String(), "broken invariant") {
		f.T.Errorf("the panic was not logged:\n%s", &f.LogOutput)
	}
	f.upstream.panicsOn.Store("")
	f.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
	f.expect(fetch(), "5")
}

func TestFollowerThatPanicsOnRecordReloadsBeforeItServes(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.expect(commit("orders", 5), "NONE")
		f.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		f.onLoop(func() { f.state = nil }) // Apply panics
		f.Log.Applied(replicate.Entry{Term: 2, Sequence: 1, Records: f.Log.History})
		f.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 3})
		f.expect(fetch(), "5")
	})
}

func TestSidecarThatCannotLoadItsStateResignsWithBackoff(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.expect(commit("orders", 5), "NONE")
		f.store.panics.Store(true)
		f.Log.Deliver(replicate.Event{Kind: replicate.Reset})
		term := uint64(2)
		for start := time.Now(); time.Since(start) < 20*time.Second; term++ {
			if f.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term}); f.Status().Active || term > 20 {
				f.T.Fatalf("active: %v, in term %d", f.Status().Active, term)
			}
			for !slices.Contains(f.Log.Resignations(), term) {
				time.Sleep(10 * time.Millisecond)
			}
		}
		f.store.panics.Store(false)
		f.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term})
		f.expect(fetch(), "5")
	})
}

// The claims lapse while activations fail, so the first one that succeeds must check the groups upstream.
func TestFailedActivationDoesNotHideLapse(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.store.panics.Store(true)
		f.Log.Deliver(replicate.Event{Kind: replicate.Reset})
		time.Sleep(ownership.ClaimSession)
		f.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		if !f.Mirror.MayHaveLapsed(time.Now()) {
			f.T.Error("the claims count as kept")
		}
	})
}

func TestPanicInRouterFailsOnlyItsRequest(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.expect(commit("orders", 5), "NONE")
		f.Log.AppendDelay.Store(int64(time.Second))
		f.Log.FailAppends.Store(true)
		other := f.Session(100).Submit(commit("orders", 6))
		synctest.Wait()
		f.onLoop(func() { f.ownership = new(ownership.Machine) }) // it has no state to route with
		f.expect(fetch(), "UNKNOWN_SERVER_ERROR")
		other.Expect(f.T, ErrInactive.Error())
		time.Sleep(2 * time.Second)
		f.Log.FailAppends.Store(false)
		f.expectRestart()
	})
}

// At the time of the panic, the session's later requests are in no queue.
func TestPanicAfterWaitAnswersEveryRequestOnce(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.expect(commit("orders", 5), "NONE")
		var refreshed func(error)
		f.Topics.OnRefresh = func(done func(error)) { refreshed = done }
		s := f.Session(100)
		first, later := s.Submit(commit("unknown", 6)), s.Submit(fetch())
		first.Expect(f.T, "parked")
		f.onLoop(func() { f.ownership, f.Topics.OnRefresh = new(ownership.Machine), nil })
		refreshed(nil)
		first.Expect(f.T, "UNKNOWN_SERVER_ERROR")
		later.Expect(f.T, ErrInactive.Error())
		f.expectRestart()
	})
}

func TestPanicInTaskIsReportedToItsCaller(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.expect(commit("orders", 5), "NONE")
		err := f.changeState(1, func(time.Time, *group.State) group.Effects { panic("bug") })
		if !errors.Is(err, errNotReplicated) {
			f.T.Errorf("got %v", err)
		}
		f.expectRestart()
	})
}

func TestPanicInMirrorRestartsCoordinator(t *testing.T) {
	for _, request := range []string{
		"OffsetCommit",          // an action
		"Heartbeat",             // the lease
		"ConsumerGroupDescribe", // a goroutine that an action starts
	} {
		t.Run(request, func(t *testing.T) {
			withFaults(t, func(f *faulty) {
				f.expect(commit("orders", 5), "NONE")
				f.upstream.panicsOn.Store(request)
				other := commit("orders", 1).(*kmsg.OffsetCommitRequest)
				other.Group = "other"
				f.SubmitAndWait(other, 10*time.Second)
				time.Sleep(10 * time.Second)
				f.expectRestart()
			})
		})
	}
}

func TestPanicInRelayFailsItsRequest(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.expect(commit("orders", 5), "NONE")
		beat := shareBeat()
		beat.GroupID = "shared"
		f.upstream.panicsOn.Store("relayed ShareGroupHeartbeat")
		f.expect(beat, "UNKNOWN_SERVER_ERROR")
		f.expectRestart()
	})
}

func TestPanicInReportFailsOnlyTheReport(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.expect(commit("orders", 5), "NONE")
		f.store.panics.Store(true)
		res := f.Session(100).Submit(&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g",
				ConfigNames: []string{api.HistoryConfig}},
		}})
		res.Expect(f.T, fmt.Sprintf("%T", &kmsg.DescribeConfigsResponse{}))
		if code := res.Response.(*kmsg.DescribeConfigsResponse).Resources[0].ErrorCode; code != kerr.UnknownServerError.Code {
			f.T.Errorf("got %s", errorName(code))
		}
		f.expect(fetch(), "5")
	})
}

func TestPanicInStartLookupFailsOnlyTheFetch(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.config.Starts = []StartRule{
			{Group: "*", Topic: "*", Offset: -1, Timestamp: func(time.Time) int64 { panic("bug") }},
		}
		f.expect(fetch(), "UNKNOWN_SERVER_ERROR")
		f.expect(commit("orders", 5), "NONE")
	})
}

func TestLagPollerResumesAfterPanic(t *testing.T) {
	withFaults(t, func(f *faulty) {
		f.expect(commit("orders", 5), "NONE")
		upstream := &faultyUpstream{Upstream: f.upstream} // the mirror lists offsets too
		upstream.panicsOn.Store("ListOffsets")
		ctx, stop := context.WithCancel(f.T.Context())
		defer stop()
		go NewLag(f.Coordinator, lag.Config{Every: time.Second}, upstream).Run(ctx)
		time.Sleep(30 * time.Second)
		if n := strings.Count(f.LogOutput.String(), "level=ERROR"); n != 1 {
			f.T.Errorf("logged %d errors:\n%s", n, &f.LogOutput)
		}
		upstream.panicsOn.Store("")
		time.Sleep(time.Minute)
		if f.Coordinator.lagResults.Latest().Groups == nil || !f.Status().Active {
			f.T.Errorf("group metrics: %v, active: %v", f.Coordinator.lagResults.Latest().Groups, f.Status().Active)
		}
	})
}
