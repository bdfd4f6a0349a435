package lag

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/health"
)

// Each case has one commit every 10s from noon, given as its offset and its lag.
func TestVerdictsMatchBurrow(t *testing.T) {
	type seen [][2]int64
	full := func(f func(i int64) [2]int64) (s seen) {
		for i := range int64(commitWindowSize) {
			s = append(s, f(i))
		}
		return s
	}
	for name, test := range map[string]struct {
		seen seen
		now  int // seconds after the last of them
		want health.Verdict
	}{
		"nothing left to read": {seen{{5, 9}, {5, 9}, {5, 0}}, 9999, health.VerdictOK},
		"catching up":          {full(func(i int64) [2]int64 { return [2]int64{i * 10, 100 - i} }), 5, health.VerdictOK},
		"falling behind":       {full(func(i int64) [2]int64 { return [2]int64{i * 10, 100 + i} }), 5, health.VerdictSlow},
		"was there once":       {full(func(i int64) [2]int64 { return [2]int64{i * 10, i} }), 5, health.VerdictOK},
		"commits the same":     {full(func(i int64) [2]int64 { return [2]int64{7, 100 + i} }), 5, health.VerdictStalled},
		"commits no more":      {full(func(i int64) [2]int64 { return [2]int64{i * 10, 100 - i} }), 100, health.VerdictStopped},
		"went back":            {seen{{50, 1}, {60, 1}, {10, 60}, {20, 50}}, 5, health.VerdictRewound},
		"went back, and on":    {seen{{50, 1}, {40, 21}, {60, 11}}, 5, health.VerdictOK},
		"too few to tell":      {seen{{7, 100}, {7, 101}}, 5, health.VerdictOK},
	} {
		var c commitWindow
		for i, s := range test.seen {
			for range 2 { // a commit that is seen twice is still one
				c = c.with(commitSample{at: after(10 * i).UnixMilli(), offset: s[0], lag: s[1]})
			}
		}
		last := c[len(c)-1]
		now := time.UnixMilli(last.at).Add(time.Duration(test.now) * time.Second)
		if got := c.verdict(last.lag, time.Hour, time.Minute, now); got != test.want {
			t.Errorf("%s: %d, not %d", name, got, test.want)
		}
		if got := c.verdict(last.lag, time.Second, time.Minute, now); got == health.VerdictStopped {
			t.Errorf("%s: what has come a second ago makes it stopped", name)
		}
	}
}
