package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// residentMB returns a process's resident set size.
func residentMB(pid int) (float64, error) { return statusMB(pid, "VmRSS:") }

// peakMB returns a process's peak resident set size.
func peakMB(pid int) (float64, error) { return statusMB(pid, "VmHWM:") }

func statusMB(pid int, name string) (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.SplitSeq(string(status), "\n") {
		if rest, ok := strings.CutPrefix(line, name); ok {
			kb, err := strconv.ParseFloat(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 64)
			return kb / 1000, err
		}
	}
	return 0, fmt.Errorf("no %s of process %d", name, pid)
}

// cpuTime returns the CPU time that a process's threads have used. Unlike /proc/PID/stat, it is exact.
func cpuTime(pid int) (time.Duration, error) {
	sum := threadTime(pid, "")
	if sum == 0 {
		return 0, fmt.Errorf("no schedstat of process %d", pid)
	}
	return sum, nil
}

// threadTime returns the CPU time of a process's threads whose names contain name. It skips threads that have exited.
func threadTime(pid int, name string) (sum time.Duration) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
	for _, thread := range threads {
		comm, _ := os.ReadFile(filepath.Join(thread, "comm"))
		if !strings.Contains(string(comm), name) {
			continue
		}
		stat, _ := os.ReadFile(filepath.Join(thread, "schedstat"))
		var used time.Duration
		_, _ = fmt.Sscan(string(stat), &used)
		sum += used
	}
	return sum
}

// watchCPU returns a function that reports how much CPU time some processes have used since this call.
func watchCPU(processes []*lab.Process) func() (time.Duration, error) {
	total := func() (sum time.Duration, err error) {
		for _, p := range processes {
			used, err := cpuTime(p.Cmd.Process.Pid)
			if err != nil {
				return 0, err
			}
			sum += used
		}
		return sum, nil
	}
	before, firstErr := total()
	return func() (time.Duration, error) {
		after, err := total()
		return after - before, errors.Join(firstErr, err)
	}
}
