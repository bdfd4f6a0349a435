package liveness

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// incident is a group of three members with two partitions each. The first is behind the probe's sidecar, and has been
// stalled in partition 0 for two minutes.
type incident struct {
	report.Report
	probe     Probe
	own       group.ConnectedMember
	stableEnd int64
	leaderErr error
}

func newIncident() *incident {
	w := &incident{stableEnd: 100, own: group.ConnectedMember{ID: "m0", Consumer: 1}}
	w.Group, w.State, w.Home, w.Now = "g", "Stable", ownership.Local.String(), time.Now()
	for i := range int32(3) {
		w.Members = append(w.Members, group.MemberDescription{
			MemberName: group.MemberName{ID: fmt.Sprint("m", i)},
			Partitions: []group.TopicPartitions{{Topic: "orders", Partitions: []int32{2 * i, 2*i + 1}}},
		})
	}
	for i := range int32(6) {
		w.Offsets = append(w.Offsets, group.OffsetDescription{Topic: "orders", Partition: i, Offset: 7})
	}
	w.stall(0)
	w.probe = Probe{
		MinStall: time.Minute, Upstream: w, Logger: slog.New(slog.DiscardHandler),
		Members: func() map[string][]group.ConnectedMember {
			return map[string][]group.ConnectedMember{"g": {{ID: "former", Committed: true}, w.own}}
		},
		Report:     func(context.Context, string) (*report.Report, error) { return &w.Report, nil },
		LastOutage: func() time.Time { return time.Time{} },

		ThrottledUntil: func() time.Time { return time.Time{} },
	}
	return w
}

func (w *incident) stall(partition int32) {
	since := w.Now.Add(-2 * time.Minute)
	w.Stuck = append(w.Stuck, lag.Stuck{
		Topic: "orders", Partition: partition, Owner: w.Members[partition/2].ID, Offset: 7, Since: since, OwnedSince: since,
		AdvancedAt: since, StoppedAt: since,
	})
}

func (w *incident) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	end := []kmsg.ListOffsetsResponseTopicPartition{{Offset: 100}}
	if req.(*kmsg.ListOffsetsRequest).IsolationLevel == 1 {
		end[0].Offset = w.stableEnd
	}
	return &kmsg.ListOffsetsResponse{Topics: []kmsg.ListOffsetsResponseTopic{{Topic: "orders", Partitions: end}}}, w.leaderErr
}

func TestProbeFails(t *testing.T) {
	for name, change := range map[string]func(*incident){
		"local group":                func(*incident) {},
		"relayed group":              func(w *incident) { w.Home = ownership.Upstream.String() },
		"both of two members":        func(w *incident) { w.stall(2); w.Members = w.Members[:2] },
		"progress before a failover": func(w *incident) { w.Stuck[0].AdvancedAt, w.own.AdvancedAt = time.Time{}, w.Stuck[0].Since },
		"dropped out":                func(w *incident) { w.Members = w.Members[1:] },
		"another topic is paused":    func(w *incident) { w.Control = &group.Control{Pauses: group.Pauses{{Topic: "u"}}} },
		"finished seek":              func(w *incident) { w.Control = &group.Control{Seeks: []group.Seek{{Phase: group.Committed}}} },
	} {
		w := newIncident()
		change(w)
		for range 3 { // the kubelet acts only after several failures
			if err := w.probe.Check(t.Context()); !strings.Contains(fmt.Sprint(err), "offset 7 of orders-0 for 2m0s") {
				t.Errorf("%s: got %v", name, err)
			}
		}
	}
}

func TestProbePassesWhenUnsure(t *testing.T) {
	for name, change := range map[string]func(*incident){
		"short stall":               func(w *incident) { w.probe.MinStall = 3 * time.Minute },
		"another pod's member":      func(w *incident) { w.Stuck = nil; w.stall(2) },
		"never made progress":       func(w *incident) { w.Stuck[0].AdvancedAt, w.own.Committed = time.Time{}, true },
		"has just moved":            func(w *incident) { w.Offsets[0].Offset++ },
		"new owner":                 func(w *incident) { w.Stuck[0].Owner = "m1" },
		"older active sidecar":      func(w *incident) { w.Stuck[0].StoppedAt = time.Time{} },
		"recent outage":             func(w *incident) { w.probe.LastOutage = time.Now },
		"starved by a quota":        func(w *incident) { w.probe.ThrottledUntil = time.Now },
		"leader down":               func(w *incident) { w.leaderErr = errors.New("connection refused") },
		"open transaction":          func(w *incident) { w.stableEnd = 7 },
		"seek":                      func(w *incident) { w.Control = &group.Control{Seeks: []group.Seek{{Phase: group.Withheld}}} },
		"migration":                 func(w *incident) { w.Home = ownership.Returning.String() },
		"rebalance":                 func(w *incident) { w.State = "PreparingRebalance" },
		"recent rebalance":          func(w *incident) { w.Since = w.Now },
		"closed in order":           func(w *incident) { w.Members, w.own.Finished = w.Members[1:], true },
		"full disk":                 func(w *incident) { w.DiskFull = true },
		"most members":              func(w *incident) { w.stall(2) },
		"another member has it now": func(w *incident) { w.Members[0].ID = "next" },
		"bad record elsewhere":      func(w *incident) { w.stall(1); w.Stuck[1].Repeated = true },
		"no active sidecar": func(w *incident) {
			w.probe.Report = func(ctx context.Context, _ string) (*report.Report, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newIncident()
			change(w)
			if err := w.probe.Check(t.Context()); err != nil || time.Since(w.Now) >= time.Second {
				t.Errorf("%s: got %v after %v", name, err, time.Since(w.Now))
			}
		})
	}
}

// After a failover, only the probe's own sidecar remembers the first stall.
func TestProbeFailsOncePerOffset(t *testing.T) {
	w := newIncident()
	for i, step := range []struct {
		offset int64
		fails  bool
	}{{7, true}, {7, false}, {8, true}} {
		id := fmt.Sprint("restart-", i)
		w.own.ID = id
		w.Members[0].ID, w.Stuck[0].Owner, w.Offsets[0].Offset, w.Stuck[0].Offset = id, id, step.offset, step.offset
		if err := w.probe.Check(t.Context()); (err != nil) != step.fails {
			t.Errorf("member %d at offset %d: got %v", i, step.offset, err)
		}
	}
}

// runHang runs a subtest on a fake clock, with a consumer whose commits came through the probe's sidecar.
func runHang(t *testing.T, name string, test func(*testing.T, *incident)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := newIncident()
			w.own.Committed = true
			w.own.AdvancedAt = w.Stuck[0].StoppedAt
			test(t, w)
		})
	})
}

// expect lets time pass, and then checks the probe.
func (w *incident) expect(t *testing.T, after time.Duration, fails bool) {
	t.Helper()
	time.Sleep(after)
	w.Now = time.Now()
	if err := w.probe.Check(t.Context()); (err != nil) != fails {
		t.Fatalf("the probe should fail: %v; got %v", fails, err)
	}
}

func (w *incident) pause() {
	w.Control = &group.Control{Pauses: group.Pauses{{Topic: "orders"}}}
	w.Stuck = nil
}

// remove gives the stalled member's partitions to another.
func (w *incident) remove() {
	w.Members[0].ID = "next"
	w.Stuck = nil
	w.own.Finished = true // librdkafka's silence looks like an orderly close
}

var disturbances = map[string]func(*incident){
	"pause":     (*incident).pause,
	"removal":   (*incident).remove,
	"migration": func(w *incident) { w.Home = ownership.Returning.String() },
	"seek":      func(w *incident) { w.Control = &group.Control{Seeks: []group.Seek{{Phase: group.Withheld}}} },
	"rebalance that stops the others": func(w *incident) {
		w.State = "PreparingRebalance"
		w.stall(2)
		w.stall(4)
	},
	"rejoin in the background": func(w *incident) {
		w.own.ID = "rejoined"
		w.Members[0].ID = "rejoined"
		w.Stuck[0].Owner = "rejoined"
		w.Stuck[0].Repeated = true
	},
}

func TestProbeKeepsFailingUntilConsumerAdvances(t *testing.T) {
	for name, disturb := range disturbances {
		runHang(t, name, func(t *testing.T, w *incident) {
			w.expect(t, 0, true)
			disturb(w)
			for range 10 {
				w.expect(t, 10*time.Second, true)
			}
			w.own.AdvancedAt = time.Now()
			w.expect(t, 0, false)
		})
		runHang(t, name+" before the first failure", func(t *testing.T, w *incident) {
			w.probe.MinStall = 3 * time.Minute
			w.expect(t, 0, false)
			disturb(w)
			w.expect(t, 59*time.Second, false)
			w.expect(t, time.Second, true)
		})
	}
}

func TestProbeStopsFailing(t *testing.T) {
	for name, change := range map[string]func(*incident){
		"restart":         func(w *incident) { w.own = group.ConnectedMember{ID: "new", Consumer: 2, Committed: true} },
		"orderly close":   func(w *incident) { w.own.Closed = true },
		"unseen commits":  func(w *incident) { w.own.Committed = false },
		"upstream outage": func(w *incident) { w.probe.LastOutage = time.Now },
		"most members":    func(w *incident) { w.stall(2); w.stall(4) },
	} {
		runHang(t, name, func(t *testing.T, w *incident) {
			w.expect(t, 0, true)
			w.remove()
			change(w)
			w.expect(t, time.Second, false)
		})
	}
}

func TestMembersStoppedByMigrationAreNoOutage(t *testing.T) {
	runHang(t, "postponed handover", func(t *testing.T, w *incident) {
		w.expect(t, 0, true)
		w.Home = ownership.Returning.String()
		w.stall(2)
		w.expect(t, 30*time.Second, true)
		w.Home = ownership.Local.String()
		w.expect(t, 10*time.Second, true)
	})
}

func TestProbeJudgesStallsFromBeforeItsFirstCheck(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*incident)
		fails  bool
	}{
		"hang":         {func(*incident) {}, true},
		"recovered":    {func(w *incident) { w.own.AdvancedAt = w.Now }, false},
		"bad record":   {func(w *incident) { w.Stuck[0].Repeated = true }, false},
		"most members": {func(w *incident) { w.stall(2); w.stall(4) }, false},
		"migration":    {func(w *incident) { w.Home = ownership.Returning.String() }, false},
	} {
		runHang(t, name, func(t *testing.T, w *incident) {
			test.change(w)
			w.Stalls = w.Stuck
			w.pause()
			w.remove()
			w.expect(t, 0, test.fails)
		})
	}
}
