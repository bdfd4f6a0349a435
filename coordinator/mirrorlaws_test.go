package coordinator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Commits, deletions, looks, outages, lost answers, failovers, crashes and clean restarts happen at random. In a third of the
// runs others use the groups at the upstream while no sidecar is there, or while the groups rest, perhaps in a transaction that
// ends later. After quiet time both sides have the last acknowledged offsets. MIRROR_SEED=N repeats a failed run, MIRROR_SEEDS=N
// runs as many.
func TestLocalAndUpstreamOffsetsConverge(t *testing.T) {
	from, to := uint64(0), uint64(24)
	if seed, err := strconv.ParseUint(os.Getenv("MIRROR_SEED"), 10, 64); err == nil {
		from, to = seed, seed+1
	} else if n, err := strconv.ParseUint(os.Getenv("MIRROR_SEEDS"), 10, 64); err == nil {
		to = n
	}
	for seed := from; seed < to; seed++ {
		var log []string
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withMirror(t, always, func(w *mirrored) { w.lives(t, seed, &log) })
			if t.Failed() {
				t.Log(strings.Join(log, "\n"))
			}
		})
	}
}

// ends commits the transaction in which group g has an offset, unless that was committed since.
func (e *fakeUpstream) ends(offset int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group = 7, "g"
	response, _ := e.step(context.Background(), group.Input{Request: req})
	offsets, _ := mirror.OffsetsOf(response.(*kmsg.OffsetFetchResponse))
	for p := range e.pending {
		offsets = slices.DeleteFunc(offsets, func(o group.ImportedOffset) bool { return o.Partition == p })
		offsets = append(offsets, group.ImportedOffset{Topic: "orders", Partition: p, Offset: offset, LeaderEpoch: -1})
	}
	e.keep(e.state.TakeOver(time.Now(), "g", "", offsets))
}

func (w *mirrored) lives(t *testing.T, seed uint64, log *[]string) {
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
		w.client++
		a := newSession(w.Coordinator, w.client).submit(req)
		for end := time.Now().Add(8 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			a.mu.Lock()
			resp, done := a.response, a.response != nil || a.err != nil
			a.mu.Unlock()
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
		for _, topic := range w.there.mustAsk(w.t, req).(*kmsg.OffsetFetchResponse).Topics {
			for _, q := range topic.Partitions {
				if q.Partition == p {
					return q.Offset
				}
			}
		}
		return -1
	}
	key := func(id string, p int32) string { return fmt.Sprint(id, "/", p) }
	// Others begin a transaction while no sidecar is there. It commits its offset unless there is a later commit.
	outcomes, late := map[string]int64{}, time.Time{}
	begin := func(id string, p int32) bool {
		if id != "g" || len(outcomes) > 0 || r.IntN(3) == 0 || w.there.members(t) != "" {
			return false
		}
		next += 1000
		outcomes[key("g", p)] = next
		w.there.set(func() { w.there.pending = map[int32]bool{p: true} })
		say("a transaction is about to commit %s %d", key("g", p), next)
		return true
	}
	end := func() {
		for k, at := range outcomes {
			w.there.ends(at)
			want[k], late = at, time.Now().Add(mirror.UnheardFor)
			say("it commits %s %d", k, at)
		}
		clear(outcomes)
		w.there.set(func() { w.there.pending = nil })
	}
	up := func() {
		w.there.set(func() { w.there.down, w.there.lost, w.there.slow, w.there.rule = false, "", nil, nil })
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
			case x < 45 && !others: // if others continue while the upstream has yet to learn of a deletion, either may win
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
				silent := time.Now().Before(late) // then ours has to do, though others may be further on
				w.there.set(func() { silent = silent || others && (w.there.down || w.there.lost != "") })
				if exp, ok := want[k]; code == 0 && at != exp && (ok || at != -1) && !silent {
					t.Errorf("%v: %s is at %d, want %d", time.Since(began), k, at, exp)
				}
			case x < 70:
				say("upstream down")
				w.there.set(func() { w.there.down = true })
			case x < 80:
				say("upstream up")
				up()
			case x < 83:
				say("answers to commits are lost")
				w.there.set(func() { w.there.lost = "OffsetCommit" })
			case x < 85 && slow:
				say("slow")
				w.there.set(func() {
					w.there.slow = map[string]time.Duration{"OffsetFetch": 700 * time.Millisecond, "JoinGroup": 400 * time.Millisecond, "DescribeGroups": 300 * time.Millisecond}
				})
			case x < 90:
				term := w.Status().Term
				say("failover")
				w.log.event(replicate.Event{Kind: replicate.Inactive, Term: term})
				w.log.event(replicate.Event{Kind: replicate.Active, Term: term + 1})
			case x < 94:
				say("crash")
				up()
				w.crashes([]time.Duration{5 * time.Second, time.Minute}[r.IntN(2)], func() {
					if !others || w.there.slow != nil || begin(id, p) {
						return
					}
					next += 1000
					resp, err := w.there.Request(w.t.Context(), com(id, p, next))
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
				time.Sleep(mirror.ClaimIdle + 2*time.Minute)
				say("hours go by; %s rests: %v", id, w.isIdle(id))
				if up(); others && w.isIdle(id) && !begin(id, p) {
					at := next + 10
					if next = at; r.IntN(2) == 0 {
						at = int64(r.IntN(100))
					}
					resp, err := w.there.Request(w.t.Context(), com(id, p, at))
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
				w.there.set(func() { down = w.there.down || w.there.lost != "" })
				if !down {
					say("restart")
					w.restart(func() {
						if !others || begin(id, p) {
							return
						}
						at := next + 10
						if next = at; r.IntN(2) == 0 {
							at = int64(r.IntN(100))
						}
						resp, err := w.there.Request(w.t.Context(), com(id, p, at))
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
		asked := w.there.times("OffsetCommit")
		time.Sleep(10 * time.Minute)
		if more := w.there.times("OffsetCommit") - asked; more > 30 { // the marker's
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
