package quiet

import (
	"fmt"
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
		"Java's compiler":              {every(1, Sample{{Wakeups, "C2 CompilerThre"}: 20}), ""},
		"the Java client's heartbeats": {every(1, Sample{{Wakeups, "kafka-coordinat"}: 12}), ""},
		"a computation":                {every(1, Sample{cpu: 900}), "it uses 900 ms of CPU"},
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

// spread adds wake-ups to a sample, which go to some threads in turn, and returns it.
func spread(sample Sample, nameFormat string, threads, wakeups, second int) Sample {
	for i := range wakeups {
		sample[Measure{Wakeups, fmt.Sprintf(nameFormat, (second*wakeups+i)%threads)}]++
	}
	return sample
}

func TestWorkCountsHoweverItIsSpreadOverThreads(t *testing.T) {
	// It has a thread that polls, and timers that are too rare to count one by one.
	idle := func(second int) Sample { return spread(Sample{{Wakeups, "Thread-99"}: 200}, "timer-%d", 10, 2, second) }
	plus := func(nameFormat string, threads, wakeups int) func(int) Sample {
		return func(second int) Sample { return spread(idle(second), nameFormat, threads, wakeups, second) }
	}
	inBursts := func(every int) func(int) Sample {
		return func(second int) Sample {
			if second%every == 0 {
				burst := plus("pool-%d", 32, 32)(second)
				burst[Measure{Kind: AwakeThreads}] = 32
				return burst
			}
			return idle(second)
		}
	}

	for name, test := range map[string]struct {
		at     func(second int) Sample
		isBusy bool
	}{
		"idle":                          {idle, false},
		"32 threads at 700 ms a call":   {plus("ThreadPoolEx_%d", 32, 45), true},
		"48 threads on two connections": {plus("pool-1-thread-%d", 48, 3), true},
		"names without a common part":   {plus("%c", 20, 3), true},
		"names like that of the poller": {plus("Thread-%d", 48, 3), true},
		"a new thread for each record":  {plus("%x-task", 1e6, 3), true},
		"threads in step at 2 s a call": {inBursts(2), true},
		"threads in step at 6 s a call": {inBursts(6), true},
		"a collection every 15 seconds": {inBursts(15), false},
		"Java's compilers":              {plus("C%d CompilerThre", 3, 40), false},
		"the polling moves into a pool": {
			func(second int) Sample {
				return spread(spread(Sample{}, "Thread-%d", 200, 200, second), "timer-%d", 10, 2, second)
			}, false,
		},
		"work beside a warm-up that has ended": {
			func(second int) Sample {
				return spread(spread(Sample{}, "pool-%d", 48, 3, second), "timer-%d", 10, 2, second)
			}, true,
		},
	} {
		var j Judge
		for second := range 10 {
			j.Add(idle(second))
		}
		j.SetIdle()
		for second := range 3 * spell {
			j.Add(test.at(second))
			if got := j.Excess(); second >= spell && (got != nil) != test.isBusy {
				t.Errorf("%s: after %d s got %v, want busy: %v", name, second, got, test.isBusy)
				break
			}
		}
	}
}
