package queue

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// harness records what happens to requests. A request's name starts with the letter of its session.
type harness struct {
	*Sessions
	t      *testing.T
	tasks  chan func()
	next   map[string]func(*Request) // what the handler does the next time it gets a request
	events []string
}

func run(t *testing.T, test func(h *harness)) {
	synctest.Test(t, func(t *testing.T) {
		h := &harness{t: t, tasks: make(chan func(), 8), next: map[string]func(*Request){}}
		h.Sessions = New(func(f func()) { h.tasks <- f }, func(r *Request) {
			h.log(r.Client.ID)
			if f := h.next[r.Client.ID]; f != nil {
				delete(h.next, r.Client.ID)
				f(r)
			}
		})
		test(h)
	})
}

func (h *harness) log(event string) { h.events = append(h.events, event) }

func (h *harness) request(name string) *Request {
	r := &Request{Client: group.Client{ID: name, Session: group.Session{name[0]}}}
	r.Done = func(_ kmsg.Response, err error) {
		if errors.Is(err, ErrInactive) {
			h.log("inactive:" + name)
		}
	}
	return r
}

func (h *harness) submit(names ...string) {
	for _, name := range names {
		h.Submit(h.request(name))
	}
}

func (h *harness) runTask() { (<-h.tasks)() }

func (h *harness) expire() {
	h.Expire(time.Now(), func(r *Request, warning string) { h.log(warning + ":" + r.Client.ID) })
}

// expect checks the events since its last call.
func (h *harness) expect(want string) {
	h.t.Helper()
	if got := strings.Join(h.events, " "); got != want {
		h.t.Fatalf("events are %q, want %q", got, want)
	}
	h.events = nil
}

func (h *harness) expectDeadline(want time.Time) {
	h.t.Helper()
	if got := h.Deadline(); !got.Equal(want) {
		h.t.Fatalf("deadline is %v, want %v", got, want)
	}
}

func TestLaterRequestsFollowTheContinuation(t *testing.T) {
	run(t, func(h *harness) {
		resume := h.Await(h.request("a1"))
		h.next["a2"] = func(r *Request) { h.RunAsync(r, func(context.Context) {}, func() { h.log("async") }) }
		h.submit("a2", "b1", "a3")
		h.expect("b1")

		resume(func() { h.log("then") })
		resume(func() { h.log("twice") })
		h.runTask()
		h.runTask()
		h.submit("a4")
		h.expect("then a2")
		h.runTask()
		h.expect("async a3 a4")
	})
}

func TestRequestsSubmittedByAContinuationComeFirst(t *testing.T) {
	run(t, func(h *harness) {
		h.Await(h.request("a1"))(func() { h.submit("a1.1", "a1.2") })
		h.next["a1.1"] = func(r *Request) { h.Await(r)(func() { h.Submit(r) }) }
		h.submit("a2", "a3")
		h.runTask()
		h.expect("a1.1")
		h.runTask()
		h.expect("a1.1 a1.2 a2 a3")
	})
}

func TestQueueCountsTheTimeSpentBehindTheSession(t *testing.T) {
	run(t, func(h *harness) {
		q, start := h.NewQueue(3*time.Second, "late"), time.Now()
		q.Wait(h.request("a1"))
		h.next["a2"] = q.Wait
		h.submit("a2", "a3")
		time.Sleep(time.Second)
		q.Wait(h.request("b1"))
		q.Pop()
		h.expect("a1 a2")
		h.expectDeadline(start.Add(3 * time.Second))

		time.Sleep(2 * time.Second)
		h.expire()
		h.expect("late:a2 a3")
		h.expectDeadline(start.Add(4 * time.Second))
	})
}

func TestParkEndsAtWakeOrDeadline(t *testing.T) {
	run(t, func(h *harness) {
		start := time.Now()
		h.Wake("x") // not remembered
		h.Park(h.request("a1"), "x", start.Add(2*time.Second))
		h.Park(h.request("b1"), "y", start.Add(time.Second))
		h.Park(h.request("c1"), "x", start.Add(2*time.Second))
		h.submit("a2", "b2")
		h.expire()
		h.expect("")

		h.Wake("x")
		h.expectDeadline(start)
		h.expire()
		h.expect("a1 a2 c1")
		h.expectDeadline(start.Add(time.Second))

		time.Sleep(time.Second)
		h.expire()
		h.Wake("y")
		h.expect("b1 b2")
		h.expectDeadline(time.Time{})
	})
}

func TestRequestThatParksAgainWaitsForTheNextExpire(t *testing.T) {
	run(t, func(h *harness) {
		h.next["a1"] = func(r *Request) {
			h.Park(r, "x", time.Now().Add(time.Hour))
			h.Wake("x")
		}
		h.next["b1"] = func(r *Request) { h.Park(r, "y", time.Time{}) }
		h.Park(h.request("a1"), "x", time.Now())
		h.Park(h.request("b1"), "y", time.Now())
		h.submit("a2")
		h.expire()
		h.expect("a1 b1")
		h.expire()
		h.expect("a1 a2 b1")
	})
}

func TestRequeueAllEndsEveryKindOfWait(t *testing.T) {
	for name, wait := range map[string]func(*harness, *Request){
		"queued": func(h *harness, r *Request) { h.NewQueue(0, "late").Wait(r) },
		"parked": func(h *harness, r *Request) { h.Park(r, "x", time.Now()) },
		"woken":  func(h *harness, r *Request) { h.Park(r, "x", time.Now()); h.Wake("x") },
		"async": func(h *harness, r *Request) {
			h.RunAsync(r, func(ctx context.Context) { <-ctx.Done() }, func() { h.log("then") })
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(h *harness) {
				wait(h, h.request("a1"))
				h.submit("a2")
				h.RequeueAll()
				h.expectDeadline(time.Time{})
				h.expire()
				if synctest.Wait(); len(h.tasks) > 0 {
					h.runTask()
				}
				h.submit("a3")
				h.expect("inactive:a1 inactive:a2 a3")
			})
		})
	}
}

func TestSubmitDoesNotAllocate(t *testing.T) {
	s, r := New(nil, func(*Request) {}), &Request{}
	if n := testing.AllocsPerRun(100, func() { s.Submit(r) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// A client may have repeated its request on another connection. The abandoned one must not undo the effect of that.
func TestParkedRequestsKeepTheOrderInWhichTheyFirstParked(t *testing.T) {
	run(t, func(h *harness) {
		h.Park(h.request("a1"), "g", time.Now().Add(time.Second))
		h.Park(h.request("b1"), "g", time.Now().Add(time.Minute))
		h.next["a1"] = func(r *Request) { h.Park(r, "g", time.Now().Add(time.Minute)) }
		time.Sleep(time.Second)
		h.expire()
		h.expect("a1")

		h.Wake("g")
		h.expire()
		h.expect("a1 b1")
	})
}
