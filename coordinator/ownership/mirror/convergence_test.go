package mirror_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Commits, deletions, reads, outages, lost responses, failovers, crashes and clean restarts happen at random. In a
// third of the runs, direct consumers use the groups while no sidecar runs or while the groups are idle, possibly in a
// transaction that ends later. Once things are quiet, both sides must have the last acknowledged offsets.
// MIRROR_SEEDS=N sets the number of runs.
func TestLocalAndUpstreamOffsetsConverge(t *testing.T) {
	seeds := tier.Size(3, 6, 24)
	if n, err := strconv.Atoi(os.Getenv("MIRROR_SEEDS")); err == nil {
		seeds = n
	}
	for seed := range testseed.Each(t, 0, seeds) {
		var log []string
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) { w.runRandomSchedule(t, seed, &log) })
			if t.Failed() {
				t.Log(strings.Join(log, "\n"))
			}
		})
	}
}

func (w *sidecar) runRandomSchedule(t *testing.T, seed uint64, log *[]string) {
	r := rand.New(rand.NewPCG(seed, 1))
	others, slow := seed%3 == 1, seed%3 == 2
	began := time.Now()
	say := func(f string, a ...any) {
		*log = append(*log, fmt.Sprintf("%9.3f ", time.Since(began).Seconds())+fmt.Sprintf(f, a...))
	}
	want := map[string]int64{} // the acknowledged offset of each group/partition; -2: not known
	next := int64(100)
	groups := []string{"g", "h", "i"}
	com := func(id string, p int32, at int64) *kmsg.OffsetCommitRequest {
		c := commit("orders", at).(*kmsg.OffsetCommitRequest)
		c.Group = id
		c.Topics[0].Partitions[0].Partition = p
		return c
	}
	do := func(req kmsg.Request) kmsg.Response {
		w.LastSession++
		session := w.Session(w.LastSession)
		if api.TraitsOf(req).WritesOffsets {
			session.Client.ID = api.CommandClientID // whose rewinds are acknowledged during an outage too
		}
		a := session.Submit(req)
		for end := time.Now().Add(8 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			a.Mutex.Lock()
			resp, done := a.Response, a.Response != nil || a.Err != nil
			a.Mutex.Unlock()
			if done {
				return resp
			}
		}
		t.Errorf("%T was never answered", req)
		return nil
	}
	here := func(id string, p int32) (int64, int16) {
		f := fetch().(*kmsg.OffsetFetchRequest)
		f.Groups[0].Group = id
		f.Groups[0].Topics[0].Partitions = []int32{p}
		resp, _ := do(f).(*kmsg.OffsetFetchResponse)
		if resp == nil || len(resp.Groups) != 1 {
			return -3, -1
		}
		if resp.Groups[0].ErrorCode != 0 {
			return -3, resp.Groups[0].ErrorCode
		}
		return resp.Groups[0].Topics[0].Partitions[0].Offset, 0
	}
	there := func(id string, p int32) int64 {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Group = id
		for _, topic := range w.Upstream.MustRequest(w.T, req).(*kmsg.OffsetFetchResponse).Topics {
			for _, q := range topic.Partitions {
				if q.Partition == p {
					return q.Offset
				}
			}
		}
		return -1
	}
	key := func(id string, p int32) string { return fmt.Sprint(id, "/", p) }
	// A direct client starts a transaction while no sidecar is running. It commits its offset unless there is a later commit.
	outcomes, late := map[string]int64{}, time.Time{}
	begin := func(id string, p int32) bool {
		if id != "g" || len(outcomes) > 0 || r.IntN(3) == 0 || w.Upstream.Members(t) != "" {
			return false
		}
		next += 1000
		outcomes[key("g", p)] = next
		w.Upstream.WithLock(func() { w.Upstream.Pending = map[int32]bool{p: true} })
		say("a transaction is about to commit %s %d", key("g", p), next)
		return true
	}
	end := func() {
		for k, at := range outcomes {
			w.Upstream.EndTransaction(at)
			want[k], late = at, time.Now().Add(ownership.PendingRetry)
			say("it commits %s %d", k, at)
		}
		clear(outcomes)
		w.Upstream.WithLock(func() { w.Upstream.Pending = nil })
	}
	up := func() {
		w.Upstream.WithLock(func() {
			w.Upstream.Down, w.Upstream.LoseResponse, w.Upstream.RequestDelay, w.Upstream.ErrorFor = false, "", nil, nil
		})
	}
	for round := range 4 {
		for range 12 {
			id, p := groups[r.IntN(len(groups))], int32(r.IntN(2))
			k := key(id, p)
			switch x := r.IntN(100); {
			case x < 35:
				next += 10
				at := next
				if r.IntN(4) == 0 {
					at = int64(r.IntN(100))
				}
				resp, _ := do(com(id, p, at)).(*kmsg.OffsetCommitResponse)
				code := int16(-1)
				if resp != nil {
					code = resp.Topics[0].Partitions[0].ErrorCode
				}
				say("commit %s %d: %d", k, at, code)
				if code == 0 {
					want[k] = at
					delete(outcomes, k)
				}
			case x < 45 && !others: // if direct clients commit before a deletion is mirrored, either may win
				d := kmsg.NewPtrDeleteGroupsRequest()
				d.Groups = []string{id}
				resp, _ := do(d).(*kmsg.DeleteGroupsResponse)
				if resp == nil {
					break
				}
				code := resp.Groups[0].ErrorCode
				say("delete %s: %d", id, code)
				if code == 0 || code == kerr.GroupIDNotFound.Code {
					want[key(id, 0)], want[key(id, 1)] = -1, -1
				}
			case x < 53 && !others:
				d := kmsg.NewPtrOffsetDeleteRequest()
				d.Group = id
				d.Topics = []kmsg.OffsetDeleteRequestTopic{{Topic: "orders", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: p}}}}
				resp, _ := do(d).(*kmsg.OffsetDeleteResponse)
				if resp == nil {
					break
				}
				say("offset delete %s: %d", k, resp.ErrorCode)
				if resp.ErrorCode == 0 || resp.ErrorCode == kerr.GroupIDNotFound.Code {
					want[k] = -1
				}
			case x < 65:
				at, code := here(id, p)
				say("look %s: %d %d", k, at, code)
				silent := time.Now().Before(late) // then the local offset is served, although direct clients may be ahead
				w.Upstream.WithLock(func() { silent = silent || others && (w.Upstream.Down || w.Upstream.LoseResponse != "") })
				if exp, ok := want[k]; code == 0 && at != exp && (ok || at != -1) && !silent {
					t.Errorf("%v: %s is at %d, want %d", time.Since(began), k, at, exp)
				}
			case x < 70:
				say("upstream down")
				w.Upstream.WithLock(func() { w.Upstream.Down = true })
			case x < 80:
				say("upstream up")
				up()
			case x < 83:
				say("answers to commits are lost")
				w.Upstream.WithLock(func() { w.Upstream.LoseResponse = "OffsetCommit" })
			case x < 85 && slow:
				say("slow")
				w.Upstream.WithLock(func() {
					w.Upstream.RequestDelay = map[string]time.Duration{
						"OffsetFetch":    700 * time.Millisecond,
						"JoinGroup":      400 * time.Millisecond,
						"DescribeGroups": 300 * time.Millisecond,
					}
				})
			case x < 90:
				term := w.Status().Term
				say("failover")
				w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term})
				w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term + 1})
			case x < 94:
				say("crash")
				up()
				w.Crash([]time.Duration{5 * time.Second, time.Minute}[r.IntN(2)], func() {
					if !others || w.Upstream.RequestDelay != nil || begin(id, p) {
						return
					}
					next += 1000
					resp, err := w.Upstream.Request(w.T.Context(), com(id, p, next))
					code := int16(-1)
					if err == nil {
						code = resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
					}
					say("others commit %s %d: %d", k, next, code)
					if code == 0 {
						want[k] = next
						delete(outcomes, k)
					}
				})
			case x < 98 && r.IntN(2) == 0:
				time.Sleep(coordinatortest.IdleAfter + 2*time.Minute)
				say("hours go by; %s rests: %v", id, w.isIdle(id))
				if up(); others && w.isIdle(id) && !begin(id, p) {
					at := next + 10
					if next = at; r.IntN(2) == 0 {
						at = int64(r.IntN(100))
					}
					resp, err := w.Upstream.Request(w.T.Context(), com(id, p, at))
					code := int16(-1)
					if err == nil {
						code = resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
					}
					say("others commit %s %d: %d", k, at, code)
					if code == 0 {
						want[k] = at
						delete(outcomes, k)
					}
				}
			case x < 98:
				var down bool
				w.Upstream.WithLock(func() { down = w.Upstream.Down || w.Upstream.LoseResponse != "" })
				if !down {
					say("restart")
					w.Restart(func() {
						if !others || begin(id, p) {
							return
						}
						at := next + 10
						if next = at; r.IntN(2) == 0 {
							at = int64(r.IntN(100))
						}
						resp, err := w.Upstream.Request(w.T.Context(), com(id, p, at))
						code := int16(-1)
						if err == nil {
							code = resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
						}
						say("others commit %s %d: %d", k, at, code)
						if code == 0 {
							want[k] = at
							delete(outcomes, k)
						}
					})
				}
			}
			if r.IntN(3) == 0 {
				end()
			}
			time.Sleep([]time.Duration{0, 300 * time.Millisecond, 2 * time.Second, 6 * time.Second, 30 * time.Second, 3 * time.Minute}[r.IntN(6)])
		}
		up()
		end()
		say("quiet")
		time.Sleep(10 * time.Minute)
		asked := w.Upstream.Count("OffsetCommit")
		time.Sleep(10 * time.Minute)
		if more := w.Upstream.Count("OffsetCommit") - asked; more > 30 { // requests for the marker group
			t.Errorf("round %d: %d commits in quiet time", round, more)
		}
		for _, id := range groups {
			for p := range int32(2) {
				exp, ok := want[key(id, p)]
				if !ok {
					exp = -1
				}
				if got := there(id, p); got != exp {
					t.Errorf("%v: the upstream has %s at %d, want %d", time.Since(began), key(id, p), got, exp)
				}
			}
		}
		for _, id := range groups {
			for p := range int32(2) {
				exp, ok := want[key(id, p)]
				if !ok {
					exp = -1
				}
				if got, code := here(id, p); got != exp {
					t.Errorf("%v: %s is at %d (%d), want %d", time.Since(began), key(id, p), got, code, exp)
				}
			}
		}
		if t.Failed() {
			return
		}
	}
}
