package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

const (
	scriptTimeout = 90 * time.Second
	// parkedAfter is how long a response may take before it counts as parked.
	parkedAfter = 400 * time.Millisecond
	// retries is the maximum number of times that a script is rerun after a difference or an error. Reruns triple
	// parkedAfter, because a pause of the machine or the broker looks like a parked response.
	retries = 2
	// maxShown limits the differences printed per script. Later ones are usually a consequence of the first.
	maxShown = 12
)

// oracle runs suites and counts their results.
type oracle struct {
	recordedDir string
	recorded    recordings
	allowances  []*regexp.Regexp
	kafka       *lab.Kafka   // nil until a suite needs it
	runs        atomic.Int64 // numbers the prefixes of group names

	mu             sync.Mutex // guards the output, the counters, and recorded during -record
	passed, failed int
}

func newOracle(root, dir string) (*oracle, error) {
	o := &oracle{recordedDir: filepath.Join(dir, "recorded")}
	for _, file := range []string{filepath.Join(root, "coordinator/group/testdata/oracle.allow"), filepath.Join(dir, "dev.allow")} {
		list, err := readAllowances(file)
		if err != nil {
			return nil, err
		}
		o.allowances = append(o.allowances, list...)
	}
	var err error
	o.recorded, err = readRecordings(o.recordedDir)
	return o, err
}

func (o *oracle) close() {
	if o.kafka != nil {
		o.kafka.Stop()
	}
}

// kafkaSide starts Kafka if it is not running yet, and prepares it for scripts.
func (o *oracle) kafkaSide() (*side, error) {
	if o.kafka == nil {
		dir, err := lab.TempDir("kafka")
		if err != nil {
			return nil, err
		}
		o.kafka, err = lab.StartKafka(lab.KafkaConfig{Version: kafkaVersion, Dir: dir, Props: map[string]string{
			// Without these, responses depend on timing: Kafka delays assignments, and drops empty groups every 10 minutes.
			"group.consumer.assignment.interval.ms": "0",
			"offsets.retention.check.interval.ms":   "86400000",
		}})
		if err != nil {
			return nil, err
		}
	}
	return newSide("Kafka", o.kafka.Addrs())
}

func newSide(name, addr string) (*side, error) {
	s := &side{name: name, addr: addr, topics: map[string][16]byte{}}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := s.prepare(ctx); err != nil {
		return nil, fmt.Errorf("prepare %s: %w", name, err)
	}
	return s, nil
}

// check runs a suite against a new sidecar and prints the differences. An error means that the suite could not run.
func (o *oracle) check(su suite) (err error) {
	started, failedBefore := time.Now(), o.failed
	process := &lab.Sidecar{Subcommand: "dev", Args: append([]string{"--group-initial-rebalance-delay", "0s"}, su.args...)}
	var kafka *side
	if !su.embedded {
		if kafka, err = o.kafkaSide(); err != nil {
			return err
		}
		process.Subcommand, process.Upstream = "", kafka.addr
		if process.Dir, err = lab.TempDir("data"); err != nil {
			return err
		}
	}
	if err := process.Up(); err != nil {
		return err
	}
	defer process.Kill()
	sidecar, err := newSide("sidecar", process.Addr())
	if err != nil {
		return err
	}
	want := func(s *script, park time.Duration) ([]outcome, error) { return o.runOn(kafka, s, park) }
	if su.recorded {
		want = func(s *script, _ time.Duration) ([]outcome, error) { return o.recorded.of(s) }
	}
	su.forEach(func(s *script) {
		diffs, err := o.differences(s, parkedAfter, want, sidecar)
		for try := 0; try < retries && (err != nil || len(diffs) > 0); try++ {
			fmt.Println("retrying", s.name)
			diffs, err = o.differences(s, 3*parkedAfter, want, sidecar)
		}
		o.report(s, diffs, err)
	})
	if o.failed > failedBefore {
		fmt.Printf("last lines of the sidecar's log:\n%s\n", process.Tail(10))
	}
	fmt.Printf("%s: %d scripts in %s\n", su.name, len(su.scripts), time.Since(started).Round(time.Second))
	return nil
}

// record runs the written scripts against Kafka and saves the responses.
func (o *oracle) record(suites []suite) error {
	kafka, err := o.kafkaSide()
	if err != nil {
		return err
	}
	for _, su := range suites {
		if !su.recorded {
			continue
		}
		su.forEach(func(s *script) {
			outcomes, runErr := o.runOn(kafka, s, 3*parkedAfter)
			o.mu.Lock()
			defer o.mu.Unlock()
			if o.recorded[s.name] = outcomes; runErr != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", s.name, runErr))
			}
		})
	}
	if err != nil {
		return err
	}
	return o.recorded.write(o.recordedDir)
}

// forEach calls run for every script, su.parallel at a time, and then for each script that must run alone.
func (su suite) forEach(run func(*script)) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, su.parallel)
	for _, s := range su.scripts {
		if !s.alone {
			slots <- struct{}{}
			wg.Go(func() {
				defer func() { <-slots }()
				run(s)
			})
		}
	}
	wg.Wait()
	for _, s := range su.scripts {
		if s.alone {
			run(s)
		}
	}
}

// runOn runs a script on one side, with group names that no other run uses.
func (o *oracle) runOn(on *side, s *script, park time.Duration) ([]outcome, error) {
	ctx, cancel := context.WithTimeout(context.Background(), scriptTimeout)
	defer cancel()
	// Recorded responses can depend on the length of a group name, so the prefix has a fixed length.
	return on.run(ctx, s, fmt.Sprintf("oracle%012d.", o.runs.Add(1)), park)
}

// reference returns Kafka's responses to a script.
type reference func(s *script, park time.Duration) ([]outcome, error)

// differences runs a script once and returns the differences that no allowance covers.
func (o *oracle) differences(s *script, park time.Duration, ref reference, sidecar *side) ([]difference, error) {
	var (
		wg      sync.WaitGroup
		want    []outcome
		wantErr error
	)
	wg.Go(func() { want, wantErr = ref(s, park) })
	got, err := o.runOn(sidecar, s, park)
	wg.Wait()
	if err := errors.Join(wantErr, err); err != nil {
		return nil, err
	}
	dropRepeatedAssignments(want, got)
	want = withoutStaleAssignments(want)
	return slices.DeleteFunc(compare(want, got), func(d difference) bool { return allowed(o.allowances, d.name(s.name)) }), nil
}

// report counts the result of a script, and prints it if the script failed.
func (o *oracle) report(s *script, diffs []difference, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err == nil && len(diffs) == 0 {
		o.passed++
		return
	}
	o.failed++
	fmt.Println("FAIL", s.name)
	if err != nil {
		fmt.Printf("  %v\n", err)
	}
	for i, d := range diffs[:min(len(diffs), maxShown)] {
		if i == 0 || d.line != diffs[i-1].line || d.line == 0 {
			fmt.Printf("  line %d: %s\n", d.line, d.text)
		}
		fmt.Printf("    %s/%s\n      Kafka:   %s\n      sidecar: %s\n", d.verb, strings.TrimSuffix(d.path, "."), d.a, d.b)
	}
	if len(diffs) > maxShown {
		fmt.Printf("  and %d more\n", len(diffs)-maxShown)
	}
}
