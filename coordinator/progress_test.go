package coordinator

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// scene is a partition over time, in seconds from noon on, after two hours of the same.
type scene struct {
	end     func(at int) int64 // of its log
	offset  func(at int) int64 // committed
	absent  [2]int             // no member has it from the first of these on, before the second
	alone   bool               // its consumer is no member
	again   bool               // it commits where it is every second
	crashes int                // every so many seconds its member is gone, or back
}

// tell gives the result of a look each 10 s: each new status, with the second of its first look.
func (s scene) tell(until int) string {
	var c partitionProgress
	var told []string
	ago := func(now int, since func(at int) bool) int64 { // how many seconds ago that became so
		at := now
		for at > -7200 && since(at-1) {
			at--
		}
		return int64(now - at)
	}
	for now := 0; now <= until; now += 10 {
		offset, end := s.offset(now), s.end(now)
		look := observation{now: after(now).UnixMilli(), offset: offset, end: end, lag: end - max(0, offset),
			owned: !s.alone && (now < s.absent[0] || now >= s.absent[1]) && (s.crashes == 0 || now/s.crashes%2 == 0)}
		look.lagAge = 1000 * ago(now, func(at int) bool { return s.end(at) > max(0, offset) })
		if look.committedAt = look.now; !s.again {
			look.committedAt -= 1000 * ago(now, func(at int) bool { return s.offset(at) == offset })
		}
		before := c.status
		if c = c.update(look, 100*time.Second); c.status != before || now == 0 {
			told = append(told, strings.TrimSpace(fmt.Sprint(now, " ", c.status)))
		}
	}
	return strings.Join(told, ", ")
}

func TestHowAGroupGetsOnInAPartition(t *testing.T) {
	steadily := func(at int) int64 { return 10 * int64(at+7200) } // ten records a second
	commits := func(at int) int64 { return steadily((at+7200-3)/5*5 - 7200) }
	until := func(last int, f func(int) int64) func(int) int64 {
		return func(at int) int64 { return f(min(at, last)) }
	}
	always := func(n int64) func(int) int64 { return func(int) int64 { return n } }
	for name, test := range map[string]struct {
		scene
		want string
	}{
		"keeps up":                           {scene{end: steadily, offset: commits}, "0 moving"},
		"has read everything":                {scene{end: always(50), offset: always(50)}, "0 idle"},
		"hangs":                              {scene{end: steadily, offset: until(300, commits)}, "0 moving, 400 stalled"},
		"hung long before":                   {scene{end: steadily, offset: always(1200)}, "0, 100 stalled"},
		"hangs, and goes on":                 {scene{end: steadily, offset: func(at int) int64 { return commits(map[bool]int{true: 300, false: at}[at > 300 && at < 900]) }}, "0 moving, 400 stalled, 900 moving"},
		"fails at the same record":           {scene{end: steadily, offset: until(300, commits), again: true}, "0 moving, 400 stalled"},
		"the last record is too much":        {scene{end: always(50), offset: always(49)}, "0, 100 stalled"},
		"takes four minutes for each batch":  {scene{end: steadily, offset: func(at int) int64 { return steadily((at+7200)/240*240 - 7200 - 240) }}, "0 moving, 100 stalled, 240 moving"},
		"a record from time to time":         {scene{end: func(at int) int64 { return int64(at+7200) / 300 }, offset: func(at int) int64 { return int64(at+7200-5) / 300 }}, "0, 10 idle, 300 moving, 310 idle, 600 moving, 610 idle, 900 moving, 910 idle, 1200 moving, 1210 idle, 1500 moving, 1510 idle, 1800 moving"},
		"half as fast as its log":            {scene{end: steadily, offset: func(at int) int64 { return 72000 + commits(at)/2 - 36000 }}, "0 moving, 290 behind"},
		"five percent slower":                {scene{end: steadily, offset: func(at int) int64 { return commits(at) - 6000 - int64(at)/2 }}, "0 moving, 210 behind"},
		"ten minutes behind, and no more":    {scene{end: steadily, offset: func(at int) int64 { return commits(at - 600) }}, "0 moving"},
		"catches up":                         {scene{end: steadily, offset: func(at int) int64 { return min(steadily(at), 10000+30*int64(at+10)) }}, "0 moving"},
		"goes back, and reads all again":     {scene{end: always(72000), offset: func(at int) int64 { return map[bool]int64{true: 72000, false: int64(at-300) * 40}[at < 300] }}, "0 idle, 300 moving"},
		"its member is gone":                 {scene{end: steadily, offset: until(300, commits), absent: [2]int{300, 9999}}, "0 moving, 340, 400 unread"},
		"its member was frozen, and is back": {scene{end: steadily, offset: func(at int) int64 { return commits(map[bool]int{true: 300, false: at}[at > 300 && at < 485]) }, absent: [2]int{345, 480}}, "0 moving, 350, 450 unread, 480, 490 moving"},
		"its member hangs, and is replaced by one that does too": {scene{end: steadily, offset: until(300, commits), absent: [2]int{600, 640}}, "0 moving, 400 stalled"},
		"crashes at the same record again and again":             {scene{end: steadily, offset: until(5, commits), crashes: 20}, "0 moving, 60, 80 moving, 100, 120 stalled"},
		"a consumer without membership":                          {scene{end: steadily, offset: commits, alone: true}, "0, 10 moving"},
		"such a consumer that has stopped":                       {scene{end: steadily, offset: until(300, commits), alone: true}, "0, 10 moving, 340, 400 unread"},
		"never commits":                                          {scene{end: steadily, offset: always(-1)}, "0, 100 uncommitted"},
		"never commits, and nothing more comes":                  {scene{end: always(50), offset: always(-1)}, "0"},
		"begins at the end, and commits with the first record":   {scene{end: func(at int) int64 { return map[bool]int64{true: 51, false: 50}[at >= 297] }, offset: func(at int) int64 { return map[bool]int64{true: 51, false: -1}[at >= 302] }}, "0, 310 idle"},
		"never commits, and is gone":                             {scene{end: steadily, offset: always(-1), absent: [2]int{300, 9999}}, "0, 100 uncommitted, 400 unread"},
		"commits with the first record":                          {scene{end: func(at int) int64 { return map[bool]int64{true: 1}[at >= 297] }, offset: func(at int) int64 { return map[bool]int64{true: 1, false: -1}[at >= 302] }}, "0 idle, 300, 310 idle"},
		"nobody has this partition":                              {scene{end: always(50), offset: always(-1), alone: true}, "0, 100 unread"},
	} {
		if got := test.tell(1800); got != test.want {
			t.Errorf("%s: %s\nnot %s", name, got, test.want)
		}
	}
}

// A group that stands still is shown with the time since when, also by a sidecar that has become active later.
func TestSinceWhenAGroupStandsStill(t *testing.T) {
	var c partitionProgress
	for now := 0; now <= 100; now += 10 {
		c = c.update(observation{now: after(now).UnixMilli(), offset: 1200, committedAt: after(-1260).UnixMilli(), end: 17200, lag: 16000, lagAge: 1_250_000, owned: true}, 100*time.Second)
	}
	if since := time.UnixMilli(c.since); c.status != tracing.StatusStalled || !since.Equal(after(-1150)) {
		t.Errorf("%v since %v", c.status, since)
	}
}
