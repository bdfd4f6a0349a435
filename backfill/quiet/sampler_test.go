package quiet

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// fakeProc is a directory like /proc.
type fakeProc struct {
	*testing.T
	dir string
}

func (f fakeProc) process(pid string) Process { return Process(filepath.Join(f.dir, pid)) }

func (f fakeProc) create(path string) string {
	path = filepath.Join(f.dir, path)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		f.Fatal(err)
	}
	return path
}

func (f fakeProc) write(path, format string, args ...any) {
	if err := os.WriteFile(f.create(path), fmt.Appendf(nil, format, args...), 0o644); err != nil {
		f.Fatal(err)
	}
}

func (f fakeProc) thread(pid, tid, name string, wakeups int) {
	f.write(pid+"/task/"+tid+"/status", "Name:\t%s\nvoluntary_ctxt_switches:\t%d\nnonvoluntary_ctxt_switches:\t7\n", name, wakeups)
}

func TestSampleHasTheRatesSinceThePreviousOne(t *testing.T) {
	f := fakeProc{t, t.TempDir()}
	processes := []Process{f.process("7"), f.process("8")}
	count := func(n int) {
		f.write("7/stat", "7 (a) b) S 1 7 7 0 -1 0 9 9 9 9 %d %[1]d %[1]d %[1]d 20 0", n)
		f.write("7/io", "syscr: 9\nsyscw: %d\n", 3*n)
		f.thread("7", "7", "C2 Compiler", n)
	}
	var s Sampler
	now := time.Now()
	count(100)
	f.thread("7", "9", "pool", 500)
	if got := s.Sample(now, processes); got != nil {
		t.Errorf("the first sample is %v, want none", got)
	}

	count(110)
	f.thread("7", "9", "pool", 506)
	f.thread("7", "10", "pool", 2)
	want := Sample{{Kind: CPU}: 200, {Kind: Writes}: 15, {Wakeups, "C2 Compiler"}: 5, {Wakeups, "pool"}: 4}
	want[Measure{Kind: AwakeThreads}] = 3
	if got := s.Sample(now.Add(2*time.Second), processes); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestFindingTheApplication(t *testing.T) {
	f := fakeProc{t, t.TempDir()}
	for pid, name := range map[string]string{"1": "pause", "2": "worker", "3": "worker", "4": "sh", "5": "app"} {
		f.write(pid+"/comm", "%s\n", name)
		f.thread(pid, pid, name, 0)
	}
	f.write("2/task/6/children", "4 ")
	f.write("4/task/4/children", "5 ")
	worker := f.process("2")
	want := []Process{f.process("4"), f.process("5")}
	for _, got := range [][]Process{worker.Descendants(), worker.Neighbors()} {
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}

	if ShowsWakeups(want) {
		t.Error("a kernel that counts nothing shows wake-ups")
	}
	f.thread("5", "5", "app", 1)
	if !ShowsWakeups(want) {
		t.Error("a wake-up is not shown")
	}
}

func TestOnlyTheProcessWithTheOtherEndIsConnected(t *testing.T) {
	f := fakeProc{t, t.TempDir()}
	for pid, inode := range map[string]string{"2": "20", "4": "40", "5": "50"} {
		const rest = "01 0:0 00:0 0 0 0"
		f.write(pid+"/net/tcp", "0: 7F:4A94 7F:C001 %s 20\n1: 7F:C002 7F:1538 %[1]s 40\n", rest)
		f.write(pid+"/net/tcp6", "0: FFFF7F:C001 FFFF7F:4A94 %s 50\n", rest)
		if err := os.Symlink("socket:["+inode+"]", f.create(pid+"/fd/3")); err != nil {
			t.Fatal(err)
		}
	}
	for pid, want := range map[string]bool{"4": false, "5": true} {
		if got := f.process("2").IsConnectedTo([]Process{f.process(pid)}); got != want {
			t.Errorf("process %s is connected: %v, want %v", pid, got, want)
		}
	}
}
