//go:build kubernetes

package kubernetes

import (
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// settle waits until exactly n pods exist, all are ready, and between them they read new records from all partitions.
// It returns the number of records that had been produced when it was called.
func (a *app) settle(n int) (mark int) {
	a.t.Helper()
	mark = a.records.produced()
	wait.NoError(a.t, func() error {
		pods := a.pods()
		if len(pods) != n {
			return fmt.Errorf("there are %d pods, want %d", len(pods), n)
		}
		var names []string
		for _, p := range pods {
			if !p.ready() {
				return fmt.Errorf("pod %s is not ready", p.Metadata.Name)
			}
			if direct := p.brokers() == a.brokers; direct != a.direct {
				return fmt.Errorf("pod %s connects to %s", p.Metadata.Name, p.brokers())
			}
			names = append(names, p.Metadata.Name)
		}
		if n == 0 {
			return nil
		}
		readers, err := a.records.readers(mark)
		if err == nil && !slices.Equal(readers, names) {
			err = fmt.Errorf("the partitions are read by %v, want %v", readers, names)
		}
		return err
	})
	return mark
}

var warningLevel = regexp.MustCompile(`"level":"(WARN|ERROR)"`)

// step runs an action, waits for n pods to settle, and checks that no record was lost. It returns the repeated records
// and the sidecars' warnings and errors since the previous step.
func (a *app) step(name string, n int, action func()) (repeats []int, warnings []logLine) {
	a.t.Helper()
	start := time.Now()
	a.t.Logf("%s %s", start.UTC().Format(time.TimeOnly), name)
	action()
	a.settle(n)
	if n >= 3 && !a.direct {
		a.waitForVoters()
	}
	if lost := a.records.skipped(); len(lost) > 0 {
		a.t.Fatalf("%s: %d records were lost, starting with %d", name, len(lost), lost[0])
	}
	var delay time.Duration
	for _, r := range a.records.since(a.checkedReports) {
		delay = max(delay, r.delay)
		a.checkedReports++
		if r.repeat {
			repeats = append(repeats, r.record)
		}
	}
	for _, line := range a.logs.since(a.checkedLines) {
		a.checkedLines++
		if line.container == "offset-sidecar" && warningLevel.MatchString(line.text) {
			warnings = append(warnings, line)
		}
	}
	a.t.Logf("    took %.1fs, delayed records by up to %.1fs; %d repeats, %d warnings",
		time.Since(start).Seconds(), delay.Seconds(), len(repeats), len(warnings))
	return repeats, warnings
}

// lossless is a step in which no record may be repeated. It returns the sidecars' warnings and errors.
func (a *app) lossless(name string, n int, action func()) []logLine {
	a.t.Helper()
	repeats, warnings := a.step(name, n, action)
	if len(repeats) > 0 {
		a.t.Errorf("%s: %d records were repeated: %v", name, len(repeats), repeats[:min(len(repeats), 100)])
	}
	return warnings
}

// orderly is a step in which no record may be repeated, and no sidecar may log a warning or an error.
func (a *app) orderly(name string, n int, action func()) {
	a.t.Helper()
	report := a.t.Errorf
	if testing.Short() { // on a busy CI machine, a sidecar that gets no CPU for a second is right to warn
		report = a.t.Logf
	}
	if warnings := a.lossless(name, n, action); len(warnings) > 0 {
		report("%s: the sidecars logged:\n%s", name, join(warnings))
	}
}

// abrupt is a step in which records may be repeated, unless they were committed before it.
func (a *app) abrupt(name string, n int, action func()) {
	a.t.Helper()
	committed := a.settle(n)
	a.settle(n) // the counter commits before it polls again
	a.settle(n)
	if repeats, _ := a.step(name, n, action); len(repeats) > 0 && slices.Min(repeats) < committed {
		a.t.Errorf("%s: record %d was repeated, although all before %d were committed", name, slices.Min(repeats), committed)
	}
}
