package lag

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/health"
)

// scenario describes a partition over time, in seconds from noon, after two hours of the same behavior.
type scenario struct {
	end     func(at int) int64 // log end offset
	offset  func(at int) int64 // committed
	absent  [2]int             // the half-open interval in which it is unassigned
	alone   bool               // its consumer is not a group member
	again   bool               // it commits its position every second
	crashes int                // its member leaves or returns at this interval
}

// statuses scans every 10s and returns each status change with the second at which it was seen.
func (s scenario) statuses(until int) string {
	w := newScanHarness(1, Config{})
	for at := -7200; at < 0; at += max(10, -at/100*10) {
		w.logs["t"][0].ends.add(after(at), s.end(at))
	}
	changes, last := []string{}, "none"
	for now := 0; now <= until; now += 10 {
		o, committed := consumers(1, s.offset(now)), now
		for !s.again && committed > -7200 && s.offset(committed-1) == s.offset(now) {
			committed--
		}
		for i := range o.Offsets {
			o.Offsets[i].Committed = after(committed).UnixMilli()
		}
		if s.crashes > 0 {
			o.Members[0].ID = fmt.Sprint(now / s.crashes)
		}
		if s.alone || now >= s.absent[0] && now < s.absent[1] || s.crashes > 0 && now/s.crashes%2 == 1 {
			o.Members = nil
		}
		w.seconds, w.ends[0] = now-10, s.end(now)
		if w.poll(o); w.status() != last {
			changes, last = append(changes, strings.TrimSpace(fmt.Sprint(now, " ", w.status()))), w.status()
		}
	}
	return strings.Join(changes, ", ")
}

func TestPartitionStatusOverTime(t *testing.T) {
	steadily := func(at int) int64 { return 10 * int64(at+7200) } // ten records a second
	commits := func(at int) int64 { return steadily((at+7200-3)/5*5 - 7200) }
	until := func(last int, f func(int) int64) func(int) int64 {
		return func(at int) int64 { return f(min(at, last)) }
	}
	always := func(n int64) func(int) int64 { return func(int) int64 { return n } }
	for name, test := range map[string]struct {
		scenario
		want string
	}{
		"keeps up":                                               {scenario{end: steadily, offset: commits}, "0, 10 moving"},
		"has read everything":                                    {scenario{end: always(50), offset: always(50)}, "0 idle"},
		"hangs":                                                  {scenario{end: steadily, offset: until(300, commits)}, "0, 10 moving, 330, 400 stalled"},
		"hung long before":                                       {scenario{end: steadily, offset: always(1200)}, "0, 100 stalled"},
		"hangs, then resumes":                                    {scenario{end: steadily, offset: func(at int) int64 { return commits(map[bool]int{true: 300, false: at}[at > 300 && at < 900]) }}, "0, 10 moving, 330, 400 stalled, 900 moving"},
		"fails at the same record":                               {scenario{end: steadily, offset: until(300, commits), again: true}, "0, 10 moving, 330, 400 stalled"},
		"stuck on the last two records":                          {scenario{end: always(50), offset: always(48)}, "0, 100 stalled"},
		"only the last record is left":                           {scenario{end: always(50), offset: always(49)}, "0 idle"},
		"takes four minutes for each batch":                      {scenario{end: steadily, offset: func(at int) int64 { return steadily((at+7200)/240*240 - 7200 - 240) }}, "0, 100 stalled, 240 moving"},
		"a record from time to time":                             {scenario{end: func(at int) int64 { return int64(at+7200) / 300 }, offset: func(at int) int64 { return int64(at+7200-5) / 300 }}, "0, 10 moving, 70 idle, 300 moving, 370 idle, 600 moving, 670 idle, 900 moving, 970 idle, 1200 moving, 1270 idle, 1500 moving, 1570 idle, 1800 moving"},
		"half as fast as its log":                                {scenario{end: steadily, offset: func(at int) int64 { return 72000 + commits(at)/2 - 36000 }}, "0, 10 moving, 70 behind"},
		"five percent slower":                                    {scenario{end: steadily, offset: func(at int) int64 { return commits(at) - 6000 - int64(at)/2 }}, "0, 100 moving, 210 behind"},
		"ten minutes behind, and no more":                        {scenario{end: steadily, offset: func(at int) int64 { return commits(at - 600) }}, "0, 100 moving"},
		"catches up":                                             {scenario{end: steadily, offset: func(at int) int64 { return min(steadily(at), 10000+30*int64(at+10)) }}, "0, 30 moving"},
		"rewinds and reads everything again":                     {scenario{end: always(72000), offset: func(at int) int64 { return map[bool]int64{true: 72000, false: int64(at-300) * 40}[at < 300] }}, "0 idle, 300, 330 moving"},
		"its member is gone":                                     {scenario{end: steadily, offset: until(300, commits), absent: [2]int{300, 9999}}, "0, 10 moving, 330, 400 unread"},
		"its member was frozen, and is back":                     {scenario{end: steadily, offset: func(at int) int64 { return commits(map[bool]int{true: 300, false: at}[at > 300 && at < 485]) }, absent: [2]int{345, 480}}, "0, 10 moving, 330, 450 unread, 480, 490 moving"},
		"its member hangs, and is replaced by one that does too": {scenario{end: steadily, offset: until(300, commits), absent: [2]int{600, 640}}, "0, 10 moving, 330, 400 stalled"},
		"repeatedly crashes on one record":                       {scenario{end: steadily, offset: until(5, commits), crashes: 20}, "0, 10 moving, 40, 110 stalled"},
		"a consumer without membership":                          {scenario{end: steadily, offset: commits, alone: true}, "0, 10 moving"},
		"such a consumer that has stopped":                       {scenario{end: steadily, offset: until(300, commits), alone: true}, "0, 10 moving, 330, 400 unread"},
		"never commits":                                          {scenario{end: steadily, offset: always(-1)}, "0, 100 uncommitted"},
		"never commits, and nothing more comes":                  {scenario{end: always(50), offset: always(-1)}, "0"},
		"starts at the end, and commits with the first record":   {scenario{end: func(at int) int64 { return map[bool]int64{true: 51, false: 50}[at >= 297] }, offset: func(at int) int64 { return map[bool]int64{true: 51, false: -1}[at >= 302] }}, "0, 310 moving, 370 idle"},
		"never commits, and is gone":                             {scenario{end: steadily, offset: always(-1), absent: [2]int{300, 9999}}, "0, 100 uncommitted, 400 unread"},
		"commits with the first record":                          {scenario{end: func(at int) int64 { return map[bool]int64{true: 1}[at >= 297] }, offset: func(at int) int64 { return map[bool]int64{true: 1, false: -1}[at >= 302] }}, "0 idle, 300, 310 moving, 370 idle"},
	} {
		if got := test.statuses(1800); got != test.want {
			t.Errorf("%s: %s\nnot %s", name, got, test.want)
		}
	}
}

// A stalled group is reported with the time it stalled, even by a sidecar that became active later.
func TestStalledStatusReportsItsStart(t *testing.T) {
	w, o := newScanHarness(1, Config{}), consumers(1, 1200)
	w.logs["t"][0].ends.add(after(-1150), 17200)
	w.ends[0], w.activeSince = 17200, after(0)
	o.ChangedAt, o.Offsets[0].Committed, o.Members[0].FirstCommit = after(-2000).UnixMilli(), after(-1260).UnixMilli(), 0
	for range 11 {
		w.poll(o)
	}
	if g := w.shown.Groups[0]; g.Progress != health.StatusStalled || !g.ProgressSince.Equal(after(-1150)) {
		t.Errorf("%v since %v", g.Status, g.ProgressSince)
	}
}

func TestNewPartitionWithoutMemberIsUnread(t *testing.T) {
	w := newScanHarness(2, Config{})
	w.ends[1] = 50
	for range 11 {
		w.poll(consumers(1, 0))
	}
	if w.status() != "unread" {
		t.Errorf("the status is %q", w.status())
	}
}
