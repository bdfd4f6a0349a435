package quiet

import (
	"strconv"
	"strings"
	"time"
)

// tickMillis is the unit of CPU times in /proc, which is the same on all supported architectures.
const tickMillis = 10

// counter is a total that only grows.
type counter struct {
	kind Kind
	dir  string // of its process or thread
}

// Sampler turns the counters of some processes into samples.
type Sampler struct {
	at     time.Time
	totals map[counter]float64
}

// IsDue reports whether it is time for the next sample.
func (s *Sampler) IsDue(now time.Time) bool { return now.Sub(s.at) >= Interval }

// Sample returns what some processes have done since the previous call. The first call returns nil.
func (s *Sampler) Sample(now time.Time, processes []Process) Sample {
	sample := Sample{}
	totals := map[counter]float64{}
	add := func(measure Measure, dir string, total float64) {
		key := counter{measure.Kind, dir}
		totals[key] = total
		sample[measure] += max(0, total-s.totals[key]) / now.Sub(s.at).Seconds()
	}
	for _, p := range processes {
		add(Measure{Kind: CPU}, string(p), p.cpuMillis())
		add(Measure{Kind: Writes}, string(p), number(valueOf(read(string(p)+"/io"), "syscw")))
		for _, thread := range p.threads() {
			name, wakeups := readThread(thread)
			add(Measure{Wakeups, name}, thread, wakeups)
			if wakeups > s.totals[counter{Wakeups, thread}] && !isNoise(name) {
				sample[Measure{Kind: AwakeThreads}]++
			}
		}
	}

	isFirst := s.totals == nil
	s.at = now
	s.totals = totals
	if isFirst {
		return nil
	}
	return sample
}

// cpuMillis returns the CPU time of a process, with that of its threads and children that have ended.
func (p Process) cpuMillis() (total float64) {
	// The name, in parentheses, may contain anything. The four times are the fields 14 to 17 (proc_pid_stat(5)).
	stat := read(string(p) + "/stat")
	fields := strings.Fields(stat[strings.LastIndex(stat, ")")+1:])
	if len(fields) < 15 {
		return 0
	}
	for _, ticks := range fields[11:15] {
		total += number(ticks) * tickMillis
	}
	return total
}

// readThread returns a thread's name, and how often it has gone to sleep.
func readThread(dir string) (name string, wakeups float64) {
	status := read(dir + "/status")
	return valueOf(status, "Name"), number(valueOf(status, "voluntary_ctxt_switches"))
}

// valueOf returns the value in the line "key: value", or "".
func valueOf(content, key string) string {
	for line := range strings.Lines(content) {
		if value, found := strings.CutPrefix(line, key+":"); found {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

func number(text string) float64 {
	value, _ := strconv.ParseFloat(text, 64)
	return value
}
