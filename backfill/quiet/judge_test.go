package quiet

import (
	"strings"
	"testing"
)

func TestExcess(t *testing.T) {
	main, pool, timer := Measure{Wakeups, "main"}, Measure{Wakeups, "pool"}, Measure{Wakeups, "timer"}
	writes, cpu := Measure{Kind: Writes}, Measure{Kind: CPU}
	idle := Sample{main: 10, timer: 200, writes: 2, cpu: 10}
	every := func(n int, sample Sample) func(int) Sample {
		return func(second int) Sample {
			if second%n == 0 {
				return sample
			}
			return idle
		}
	}

	for name, test := range map[string]struct {
		at   func(second int) Sample
		want string
	}{
		"idle":                         {every(1, idle), ""},
		"a scrape every five seconds":  {every(5, Sample{main: 90, pool: 50, writes: 30, cpu: 300}), ""},
		"a wake-up rate that varies":   {every(2, Sample{main: 20}), ""},
		"a small and steady excess":    {every(1, Sample{main: 16}), `"main" wakes up 16 times a second, against 10`},
		"work that a total would hide": {every(1, Sample{main: 10, pool: 5, cpu: 100}), `"pool" wakes up 5 times`},
		"work in every other second":   {every(2, Sample{pool: 20}), `"pool" wakes up 10 times`},
		"writes of a thread that polls": {
			every(1, Sample{main: 10, writes: 22}), "it writes 22.0 times a second, against 2.0",
		},
		"Java's compiler": {every(1, Sample{{Wakeups, "C2 CompilerThre"}: 20}), ""},
		"a computation":   {every(1, Sample{cpu: 900}), "it uses 900 ms of CPU"},
	} {
		var j Judge
		for range 10 {
			j.Add(idle)
		}
		j.SetIdle()
		for second := range 3 * spell {
			j.Add(test.at(second))
		}

		got := j.Excess()
		if (got == nil) != (test.want == "") || (got != nil && !strings.Contains(got.String(), test.want)) {
			t.Errorf("%s: got %v, want %q", name, got, test.want)
		}
	}
}
