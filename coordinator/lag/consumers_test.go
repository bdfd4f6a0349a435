package lag_test

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/liveness"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// app is one consumer of the three partitions of "t", with the default settings of the sidecar.
type app struct {
	now         int // seconds
	logs        [3]partition
	member      group.ConnectedMember
	firstCommit int64
	droppedOut  bool
	rebalancing bool
	changedAt   int // the end of the last rebalance
	pauses      group.Pauses
	departures  []group.Departure
}

type partition struct {
	written     []time.Time // by offset; zero for a marker or an aborted record
	start, open int64       // open counts the last offsets that are in an open transaction
	offset      int64
	committedAt int64
}

func (a *app) end(p int) int64 { return int64(len(a.logs[p].written)) }

func (a *app) write(p, n int) {
	a.logs[p].written = append(a.logs[p].written, slices.Repeat([]time.Time{lag.After(a.now)}, n)...)
}

// abort appends n aborted records and a marker.
func (a *app) abort(p, n int) {
	a.logs[p].written = append(a.logs[p].written, make([]time.Time, n+1)...)
}

func (a *app) commit(p int, offset int64) {
	if a.member.Committed && a.logs[p].offset >= 0 && offset > a.logs[p].offset {
		a.member.AdvancedAt = lag.After(a.now)
	}
	a.logs[p].offset, a.logs[p].committedAt = offset, lag.After(a.now).UnixMilli()
	if a.member.Committed, a.member.PolledAt = true, lag.After(a.now); a.firstCommit == 0 {
		a.firstCommit = a.logs[p].committedAt
	}
}

// read commits up to n more records.
func (a *app) read(p, n int) { a.commit(p, min(max(0, a.logs[p].offset)+int64(n), a.end(p))) }

// flow writes 8 records, and reads everything until the given second.
func (a *app) flow(p, until int) {
	if a.write(p, 8); a.now <= until {
		a.commit(p, a.end(p))
	}
}

// backlog writes n records to each partition at first, and 3 a second after that.
func (a *app) backlog(n int) {
	for p := range a.logs {
		if a.write(p, 3); a.now == 1 {
			a.write(p, n)
		}
	}
}

// pauseAt pauses partition 0 in the given second.
func (a *app) pauseAt(second int) {
	if a.now == second {
		a.pauses = group.Pauses{{Topic: "t", Since: lag.After(second)}}
	}
}

func (a *app) restart() {
	a.member, a.firstCommit = group.ConnectedMember{ID: fmt.Sprint("m", a.now), Consumer: uint64(a.now)}, 0
}

// visit starts a consumer that is assigned a partition, and closes before any scan sees it.
func (a *app) visit(p int32) {
	a.restart()
	a.droppedOut = true
	a.member.Finished = true

	assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "t", Partitions: []int32{p}}}}
	departure := group.Departure{At: lag.After(a.now).UnixMilli(), Member: a.member.ID, Assignment: assignment.AppendTo(nil)}
	a.departures = append(a.departures, departure)
}

// tails returns 16 offsets at a time.
func (a *app) tails(_ context.Context, _ string, from map[int32]int64, yield func(int32, iter.Seq2[int64, time.Time], int64)) error {
	for p, first := range from {
		next := max(first, min(first+16, a.end(int(p))-a.logs[p].open))
		yield(p, func(record func(int64, time.Time) bool) {
			for i, at := range a.logs[p].written[first:next] {
				if !at.IsZero() && !record(first+int64(i), at) {
					return
				}
			}
		}, next)
	}
	return nil
}

func (a *app) Request(context.Context, kmsg.Request) (kmsg.Response, error) {
	t := kmsg.ListOffsetsResponseTopic{Topic: "t"}
	for p := range a.logs {
		t.Partitions = append(t.Partitions, kmsg.ListOffsetsResponseTopicPartition{Partition: int32(p), Offset: a.end(p) - a.logs[p].open})
	}
	return &kmsg.ListOffsetsResponse{Topics: []kmsg.ListOffsetsResponseTopic{t}}, nil
}

// scan runs a scan, and returns the report that an operator would get then.
func (a *app) scan(w *lag.ScanHarness) *report.Report {
	o, r := lag.Consumers(0), &report.Report{Now: lag.After(a.now), Known: true, Home: "here"}
	if a.droppedOut {
		o.State = "Empty"
	} else {
		all := []int32{0, 1, 2}
		assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "t", Partitions: all}}}
		o.Members = []group.OverviewMember{{ID: a.member.ID, Assignment: assignment.AppendTo(nil), FirstCommit: a.firstCommit}}
		r.Members = []group.MemberDescription{{MemberName: group.MemberName{ID: a.member.ID}, Activity: group.Consuming,
			Partitions: []group.TopicPartitions{{Topic: "t", Partitions: all}}}}
	}
	if a.rebalancing {
		o.State = "PreparingRebalance"
	}
	o.ChangedAt = lag.After(a.changedAt).UnixMilli()
	o.Pauses = a.pauses
	o.Departures = a.departures
	r.Control = &group.Control{Pauses: a.pauses}
	r.Group, r.State, r.ProtocolType, r.Since = o.ID, o.State, o.ProtocolType, lag.After(a.changedAt)
	for p, log := range a.logs {
		if w.SetLog(p, log.start, a.end(p)); log.offset >= 0 {
			o.Offsets = append(o.Offsets, group.OverviewOffset{Topic: "t", Partition: int32(p), Offset: log.offset, Committed: log.committedAt})
			r.Offsets = append(r.Offsets, group.OffsetDescription{Topic: "t", Partition: int32(p), Offset: log.offset})
		}
	}
	w.Scan(o)
	w.Results().AddStatus(&r.Description)
	r.AddStalls(w.Results())
	r.Activity = w.First().Activity
	r.AddUncommittedPartitions()
	for i := range r.Offsets {
		o := &r.Offsets[i]
		if o.Start, o.End = &a.logs[o.Partition].start, new(a.end(int(o.Partition))); o.Offset >= 0 {
			o.Lag = new(lag.Unread(o.Offset, max(*o.Start, o.NothingUntil), *o.End))
		}
	}
	r.Explain()
	return r
}

// consumerCases describe five minutes of an application.
var consumerCases = map[string]struct {
	second   func(a *app) // what happens in each
	statuses string       // each change of the status, with its second; "!" while the probe fails
	lag      int64        // in the end
	verdict  string       // in the end, with the evidence; "…" stands for any text
}{
	"keeps up with 8 records a second": {func(a *app) { a.flow(0, 300) }, "10 moving", 0, "is healthy"},
	"commits the last record's offset": {func(a *app) {
		if a.now < 20 || a.now == 149 {
			a.write(0, 1)
		}
		if a.now < 20 || a.now == 152 {
			a.commit(0, a.end(0)-1)
		}
	}, "10 moving, 80 idle, 150 moving, 220 idle", 1, "is healthy…probably commits the last record's offset"},
	"does so before a marker": {func(a *app) {
		if a.now < 20 {
			a.write(0, 1)
			a.commit(0, a.end(0)-1)
			a.abort(0, 0)
		}
	}, "10 ?, 20 moving, 80 idle", 2, "is healthy"},
	"its log ends in an aborted transaction": {func(a *app) {
		if a.now < 20 {
			a.flow(0, 20)
		} else if a.now == 20 {
			a.abort(0, 2000)
		}
	}, "10 moving, 80 idle", 0, "is healthy"},
	"its producer aborts every 2 s": {func(a *app) {
		if a.now < 20 {
			a.flow(0, 20)
		} else if a.now%2 == 0 {
			a.abort(0, 20)
			a.logs[0].open = 21
		}
	}, "10 moving, 80 idle", 0, "is healthy"},
	"waits for an open transaction": {func(a *app) {
		if a.flow(0, 20); a.now > 20 {
			a.logs[0].open += 8
		}
	}, "10 moving, 60 behind", 2240, "waiting for a producer's open transaction"},
	"now keeps its position elsewhere": {func(a *app) {
		if a.flow(0, 14); a.now == 15 {
			a.restart()
		}
	}, "10 moving, 30 ?, 120 uncommitted", 2288, "not known yet…may keep its position elsewhere"},
	"fills a batch in 140 s": {func(a *app) {
		if a.flow(0, 1); a.now == 2 {
			a.restart()
		} else if a.now%140 == 0 {
			a.commit(0, a.end(0))
		}
	}, "10 ?, 110 uncommitted, 140 moving", 160, "is healthy"},

	"hangs":                       {func(a *app) { a.flow(0, 19) }, "10 moving, 50 ?, 80 stalled!", 2248, "is stalled…offset 152 of t-0"},
	"hangs before the first scan": {func(a *app) { a.flow(0, 3) }, "10 ?, 70 stalled!", 2376, "is stalled"},
	"is throttled, and gets to its partitions in turn": {func(a *app) {
		a.backlog(5000)
		if a.now == 5 {
			a.read(0, 500)
		} else if a.now >= 55 && a.now%20 == 15 {
			a.read((a.now/20-1)%3, 500)
		}
	}, "10 ?, 60 behind, 100 ?, 120 moving", 10700, "is catching up"},
	"crashes on its first record": {func(a *app) {
		if a.now == 1 {
			a.write(0, 5)
		} else if a.now%14 == 0 {
			a.restart()
		}
	}, "10 ?, 50 crashing", 0, "lost 21 members, and has never committed"},
	"is restarted often, beside a quiet partition without an offset": {func(a *app) {
		if a.now == 1 {
			a.write(1, 5)
		} else if a.now%14 == 0 {
			a.restart()
		}
		a.flow(0, 300)
	}, "10 moving", 0, "Whether the group keeps up"},
	"hangs on a single record": {func(a *app) {
		if a.now < 20 {
			a.flow(0, 20)
		} else if a.now == 100 {
			a.write(0, 1)
		}
	}, "10 moving, 80 idle, 100 moving, 130 ?, 160 stalled!", 1, "is stalled"},
	"hangs, and is then paused": {func(a *app) {
		a.flow(0, 19)
		a.pauseAt(51)
	}, "10 moving, 50 ?, 60 paused, 80 paused!", 2248, "An operator paused"},
	"stops because it is paused": {func(a *app) {
		a.flow(0, 19)
		a.pauseAt(19)
	}, "10 moving, 20 paused", 2248, "An operator paused"},
	"hangs until its session expires": {func(a *app) {
		a.flow(0, 19)
		a.droppedOut = a.now >= 49
	}, "10 moving, 50 ?, 80 ?!, 150 unread!", 2248, "is not consuming"},
	"exceeds max.poll.interval.ms": {func(a *app) {
		a.flow(0, 19)
		a.droppedOut, a.member.DoubtfulAfter = a.now >= 49, lag.After(44)
	}, "10 moving, 50 ?, 80 ?!, 150 unread!", 2248, "is not consuming"},
	"closes in order": {func(a *app) {
		a.flow(0, 49)
		a.droppedOut, a.member.Finished = a.now >= 49, true
	}, "10 moving, 50 ?, 150 unread", 2008, "is not consuming"},
	"unsubscribes while there is nothing to read": {func(a *app) {
		if a.now < 20 || a.now >= 49 {
			a.flow(0, 19)
		}
		a.droppedOut, a.member.DoubtfulAfter = a.now >= 49, lag.After(44)
	}, "10 moving, 50 ?, 150 unread", 2016, "is not consuming"},
	"is stuck in one partition, then hangs in another": {func(a *app) {
		a.flow(0, 19)
		a.flow(1, 199)
	}, "10 moving, 50 ?, 80 stalled!", 3056, "stalled on 2 of 3"},
	"does so after a restart": {func(a *app) {
		a.flow(0, 19)
		if a.flow(1, 19); a.now == 95 {
			a.restart()
		} else if a.now > 95 && a.now < 200 {
			a.read(1, 10)
		}
	}, "10 moving, 50 ?, 80 stalled!, 100 stalled, 260 stalled!", 3456, "stalled on 2 of 3"},
	"hangs on the same record after a restart": {func(a *app) {
		a.flow(0, 19)
		if a.flow(1, 19); a.now == 95 {
			a.restart()
			a.read(1, 10)
		}
	}, "10 moving, 50 ?, 80 stalled!, 100 stalled", 4486, "stalled on 2 of 3"},
	"stops in one partition, and keeps up in another": {func(a *app) {
		a.flow(0, 19)
		a.flow(1, 300)
	}, "10 moving, 50 ?, 80 stalled!", 2248, "stalled on 1 of 3"},
	"does so at the same offset after a restart": {func(a *app) {
		a.flow(0, 19)
		a.flow(1, 300)
		if a.now == 95 {
			a.restart()
		}
	}, "10 moving, 50 ?, 80 stalled!, 100 stalled", 2248, "stalled on 1 of 3"},
	"stops in one partition, for a backlog in another": {func(a *app) {
		a.flow(0, 19)
		if a.now == 1 {
			a.write(1, 10_000)
		}
		a.read(1, 30)
	}, "10 ?, 40 moving", 3248, "is catching up"},
	"crashes every 14 s, and closes as it exits": {func(a *app) {
		a.flow(0, 19)
		if a.now > 19 && a.now%14 == 7 {
			a.visit(0)
		}
	}, "10 moving, 30 ?, 40 crashing", 2248, "crashed or left 20 times…offset 152 of t-0"},
	"runs every 14 s, and no longer reads one partition": {func(a *app) {
		a.flow(0, 19)
		if a.now > 19 && a.now%14 == 7 {
			a.visit(1)
			a.flow(1, 300)
		}
	}, "10 moving, 30 ?, 130 unread", 2248, "is not consuming 1 of"},

	"has lost records to retention": {func(a *app) {
		a.flow(0, 9)
		a.logs[0].start, a.droppedOut, a.member.Finished = max(0, a.end(0)-1000), true, true
	}, "10 ?, 110 unread", 1000, "is not consuming…1,000 unread records"},
	"reads 3 of 9 a second, in one partition": {func(a *app) {
		a.backlog(1200)
		a.read(0, 3)
	}, "10 ?, 30 behind", 1200,
		"too slow…consumes 3 records a second, while 9 arrive…More consumers could help…leaves out 2 partitions…4,200 more"},
	"reads 3 of 9 a second, in turns": {func(a *app) {
		a.backlog(1200)
		a.read(a.now/70%3, 3)
	}, "10 ?, 30 behind", 5400, "too slow…consumes 3 records a second, while 9 arrive…More consumers could help"},
	"reads 3 of 9 a second, evenly": {func(a *app) {
		a.backlog(1200)
		a.read(a.now%3, 3)
	}, "10 ?, 40 behind", 5400, "too slow…consumes 3 records a second, while 9 arrive"},
	"reads 3 of 9 a second, and commits every 80 s": {func(a *app) {
		if a.backlog(1200); a.now%80 == 0 {
			a.read(0, 240)
		}
	}, "10 ?, 160 behind", 1380, "too slow…consumes 3 records a second, while 9 arrive"},
	"is too slow for its only busy partition": {func(a *app) {
		a.write(0, 9)
		a.read(0, 3)
	}, "10 ?, 30 moving, 60 behind", 1800, "too slow…More consumers would not help"},
	"catches up": {func(a *app) {
		a.backlog(10_000)
		a.read(a.now/200, 30)
	}, "10 ?, 40 moving", 12800, "is catching up…consumes 30 records a second, while 9 arrive…in about 18 minutes"},
	"has not started on one of its partitions": {func(a *app) {
		if a.flow(0, 300); a.now == 1 {
			a.write(1, 1000)
		}
	}, "10 moving", 0, "not known yet…leaves out 1 partition"},
	"has not started on a backlog": {func(a *app) {
		if a.now == 1 {
			a.write(0, 1000)
		}
	}, "10 ?", 0, "Whether the group keeps up is not known yet"},
}

func TestStatusVerdictAndProbeOfConsumers(t *testing.T) {
	for name, test := range consumerCases {
		t.Run(name, func(t *testing.T) {
			a, r := &app{logs: [3]partition{{offset: -1}, {offset: -1}, {offset: -1}}}, &report.Report{}
			a.restart()
			w := lag.NewScanHarness(3, lag.Config{Tails: a.tails, MaxStall: time.Minute})
			probe := liveness.Probe{
				MinStall: time.Minute, Upstream: a, Logger: slog.New(slog.DiscardHandler),
				Members:    func() map[string][]group.ConnectedMember { return map[string][]group.ConnectedMember{"g": {a.member}} },
				Report:     func(context.Context, string) (*report.Report, error) { return r, nil },
				LastOutage: func() time.Time { return time.Time{} },

				ThrottledUntil: func() time.Time { return time.Time{} },
			}
			changes, last := []string{}, ""
			for a.now = 1; a.now <= 300; a.now++ {
				if test.second(a); a.now%10 != 0 {
					continue
				}
				r = a.scan(w)
				if metric := w.First().Status.String(); metric != r.Status && !a.droppedOut {
					t.Errorf("at %d s, the status is %q in the metrics and %q in the report", a.now, metric, r.Status)
				}
				if r.Status != "idle" && r.Status != "moving" && strings.Contains(r.Summary, "is healthy") {
					t.Errorf("at %d s, with the status %q: %s", a.now, r.Status, r.Summary)
				}
				status := cmp.Or(r.Status, "?")
				synctest.Test(t, func(t *testing.T) { // the probe has a timeout
					time.Sleep(time.Until(r.Now))
					if probe.Check(t.Context()) != nil {
						status += "!"
					}
				})
				if status != last {
					changes, last = append(changes, fmt.Sprint(a.now, " ", status)), status
				}
			}
			if got, lag := strings.Join(changes, ", "), w.First().Topics[0].Lag; got != test.statuses || lag != test.lag {
				t.Errorf("got %q with a lag of %d, want %q and %d", got, lag, test.statuses, test.lag)
			}
			for part := range strings.SplitSeq(test.verdict, "…") {
				if got := r.Verdict + " " + r.Evidence; !strings.Contains(got, part) {
					t.Errorf("no %q in: %s", part, got)
				}
			}
		})
	}
}
