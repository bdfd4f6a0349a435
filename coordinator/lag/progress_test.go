package lag

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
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
	var c partitionProgress
	var changes []string
	ago := func(now int, since func(at int) bool) int64 { // seconds since the condition became true
		at := now
		for at > -7200 && since(at-1) {
			at--
		}
		return int64(now - at)
	}
	for now := 0; now <= until; now += 10 {
		offset, end := s.offset(now), s.end(now)
		seen := observation{now: after(now).UnixMilli(), offset: offset, end: end, lag: end - max(0, offset),
			assigned: !s.alone && (now < s.absent[0] || now >= s.absent[1]) && (s.crashes == 0 || now/s.crashes%2 == 0)}
		seen.lagAge = 1000 * ago(now, func(at int) bool { return s.end(at) > max(0, offset) })
		if seen.committedAt = seen.now; !s.again {
			seen.committedAt -= 1000 * ago(now, func(at int) bool { return s.offset(at) == offset })
		}
		before := c.status
		if c = c.update(seen, 100*time.Second); c.status != before || now == 0 {
			changes = append(changes, strings.TrimSpace(fmt.Sprint(now, " ", c.status)))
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
		"keeps up":                           {scenario{end: steadily, offset: commits}, "0 moving"},
		"has read everything":                {scenario{end: always(50), offset: always(50)}, "0 idle"},
		"hangs":                              {scenario{end: steadily, offset: until(300, commits)}, "0 moving, 400 stalled"},
		"hung long before":                   {scenario{end: steadily, offset: always(1200)}, "0, 100 stalled"},
		"hangs, then resumes":                {scenario{end: steadily, offset: func(at int) int64 { return commits(map[bool]int{true: 300, false: at}[at > 300 && at < 900]) }}, "0 moving, 400 stalled, 900 moving"},
		"fails at the same record":           {scenario{end: steadily, offset: until(300, commits), again: true}, "0 moving, 400 stalled"},
		"stuck on the last record":           {scenario{end: always(50), offset: always(49)}, "0, 100 stalled"},
		"takes four minutes for each batch":  {scenario{end: steadily, offset: func(at int) int64 { return steadily((at+7200)/240*240 - 7200 - 240) }}, "0 moving, 100 stalled, 240 moving"},
		"a record from time to time":         {scenario{end: func(at int) int64 { return int64(at+7200) / 300 }, offset: func(at int) int64 { return int64(at+7200-5) / 300 }}, "0, 10 idle, 300 moving, 310 idle, 600 moving, 610 idle, 900 moving, 910 idle, 1200 moving, 1210 idle, 1500 moving, 1510 idle, 1800 moving"},
		"half as fast as its log":            {scenario{end: steadily, offset: func(at int) int64 { return 72000 + commits(at)/2 - 36000 }}, "0 moving, 290 behind"},
		"five percent slower":                {scenario{end: steadily, offset: func(at int) int64 { return commits(at) - 6000 - int64(at)/2 }}, "0 moving, 210 behind"},
		"ten minutes behind, and no more":    {scenario{end: steadily, offset: func(at int) int64 { return commits(at - 600) }}, "0 moving"},
		"catches up":                         {scenario{end: steadily, offset: func(at int) int64 { return min(steadily(at), 10000+30*int64(at+10)) }}, "0 moving"},
		"rewinds and reads everything again": {scenario{end: always(72000), offset: func(at int) int64 { return map[bool]int64{true: 72000, false: int64(at-300) * 40}[at < 300] }}, "0 idle, 300 moving"},
		"its member is gone":                 {scenario{end: steadily, offset: until(300, commits), absent: [2]int{300, 9999}}, "0 moving, 340, 400 unread"},
		"its member was frozen, and is back": {scenario{end: steadily, offset: func(at int) int64 { return commits(map[bool]int{true: 300, false: at}[at > 300 && at < 485]) }, absent: [2]int{345, 480}}, "0 moving, 350, 450 unread, 480, 490 moving"},
		"its member hangs, and is replaced by one that does too": {scenario{end: steadily, offset: until(300, commits), absent: [2]int{600, 640}}, "0 moving, 400 stalled"},
		"repeatedly crashes on one record":                       {scenario{end: steadily, offset: until(5, commits), crashes: 20}, "0 moving, 60, 80 moving, 100, 120 stalled"},
		"a consumer without membership":                          {scenario{end: steadily, offset: commits, alone: true}, "0, 10 moving"},
		"such a consumer that has stopped":                       {scenario{end: steadily, offset: until(300, commits), alone: true}, "0, 10 moving, 340, 400 unread"},
		"never commits":                                          {scenario{end: steadily, offset: always(-1)}, "0, 100 uncommitted"},
		"never commits, and nothing more comes":                  {scenario{end: always(50), offset: always(-1)}, "0"},
		"starts at the end, and commits with the first record":   {scenario{end: func(at int) int64 { return map[bool]int64{true: 51, false: 50}[at >= 297] }, offset: func(at int) int64 { return map[bool]int64{true: 51, false: -1}[at >= 302] }}, "0, 310 idle"},
		"never commits, and is gone":                             {scenario{end: steadily, offset: always(-1), absent: [2]int{300, 9999}}, "0, 100 uncommitted, 400 unread"},
		"commits with the first record":                          {scenario{end: func(at int) int64 { return map[bool]int64{true: 1}[at >= 297] }, offset: func(at int) int64 { return map[bool]int64{true: 1, false: -1}[at >= 302] }}, "0 idle, 300, 310 idle"},
		"unassigned partition":                                   {scenario{end: always(50), offset: always(-1), alone: true}, "0, 100 unread"},
	} {
		if got := test.statuses(1800); got != test.want {
			t.Errorf("%s: %s\nnot %s", name, got, test.want)
		}
	}
}

// A stalled group is reported with the time it stalled, even by a sidecar that became active later.
func TestStalledStatusReportsItsStart(t *testing.T) {
	var c partitionProgress
	for now := 0; now <= 100; now += 10 {
		c = c.update(observation{
			now:         after(now).UnixMilli(),
			offset:      1200,
			committedAt: after(-1260).UnixMilli(),
			end:         17200,
			lag:         16000,
			lagAge:      1_250_000,
			assigned:    true,
		}, 100*time.Second)
	}
	if since := time.UnixMilli(c.statusSince); c.status != tracing.StatusStalled || !since.Equal(after(-1150)) {
		t.Errorf("%v since %v", c.status, since)
	}
}
