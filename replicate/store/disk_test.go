//go:build full && linux

package store

import (
	"bufio"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A child process writes to a store while the parent fills the filesystem. It is a separate process because a full disk
// can raise SIGBUS in badger. These tests mount a tmpfs and an ext4 image, so they need root.
const diskDir = "STORE_DISK_DIR"

func init() {
	if dir := os.Getenv(diskDir); dir != "" {
		if err := diskChild(dir); err != nil {
			fmt.Println("failed:", err)
			os.Exit(1)
		}
		os.Exit(0)
	}
}

// diskChild appends, flushes and compacts until its standard input is closed. It prints a line when appends start to
// fail, when the database blocks, and when appends succeed again. Reads must never fail.
func diskChild(dir string) error {
	s, err := Open(Options{Dir: dir, Fsync: true, MinFree: 64 << 20})
	if err != nil {
		return err
	}
	stop := make(chan struct{})
	go func() {
		_, _ = bufio.NewReader(os.Stdin).ReadString('\n')
		close(stop)
	}()
	var mu sync.Mutex
	said := ""
	say := func(what string) {
		mu.Lock()
		defer mu.Unlock()
		if said != what {
			fmt.Println(what)
			said = what
		}
	}
	_, index := s.RaftLog().bounds()
	index = max(index, s.State().Index)
	fmt.Println("open", index)
	go func() {
		for range time.Tick(100 * time.Millisecond) {
			if s.BlockedOnDisk() {
				say("blocked")
			}
		}
	}()
	for step := 0; ; step++ {
		select {
		case <-stop:
			if err := s.Close(); err != nil {
				return err
			}
			fmt.Println("closed", index)
			return nil
		default:
		}
		s.stopIdleCompactors()
		err := s.RaftLog().StoreLogs(entries(1, index+1, index+10, 8<<10))
		switch {
		case errors.Is(err, ErrNoSpace):
			say("full")
			time.Sleep(5 * time.Millisecond)
		case err != nil:
			return err
		default:
			say("writing")
			for range 10 {
				index++
				for s.State().Index < index { // skips entries that are already applied
					if err := crashApply(s, s.State().Index+1); err != nil {
						return err
					}
				}
			}
		}
		if step%20 == 0 {
			if err := s.Latest(func(Record) error { return nil }); err != nil {
				return fmt.Errorf("reading: %w", err)
			}
			_ = s.Flush(wholeTail) // fails while the disk is full
			if first, _ := s.RaftLog().bounds(); index > first+500 {
				s.mu.Lock()
				to := min(index-500, s.flushed.Index)
				s.mu.Unlock()
				if err := s.RaftLog().DeleteRange(first, to); err != nil {
					return err
				}
			}
		}
	}
}

type diskProcess struct {
	*testing.T
	cmd   *exec.Cmd
	lines chan string
	stdin interface{ Close() error }
}

func startDisk(t *testing.T, dir string) *diskProcess {
	t.Helper()
	p := &diskProcess{T: t, cmd: exec.Command(os.Args[0]), lines: make(chan string, 1000)}
	p.cmd.Env = append(os.Environ(), diskDir+"="+dir)
	var stderr strings.Builder
	p.cmd.Stderr = &stderr
	in, err := p.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	p.stdin = in
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			p.lines <- lines.Text()
		}
		_ = p.cmd.Wait()
		if text := stderr.String(); text != "" {
			p.lines <- "stderr: " + text
		}
		close(p.lines)
	}()
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		for range p.lines {
		}
	})
	return p
}

// first returns the next line of output.
func (p *diskProcess) first() string {
	p.Helper()
	select {
	case line := <-p.lines:
		return line
	case <-time.After(wait.Timeout):
		p.Fatal("no output for 60s")
	}
	panic("unreachable")
}

// await returns the next line of output that starts with one of the prefixes.
func (p *diskProcess) await(prefixes ...string) string {
	p.Helper()
	late := time.After(wait.Timeout)
	for {
		select {
		case line, ok := <-p.lines:
			if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(line, prefix) }) {
				return line
			}
			if !ok || strings.HasPrefix(line, "stderr") || strings.HasPrefix(line, "failed") {
				p.Fatalf("waiting for %q: %.2000s", prefixes, line)
			}
		case <-late:
			p.Fatalf("timed out waiting for %q", prefixes)
		}
	}
}

// end closes the store and waits for the process to exit, because an abandoned database stays locked until then.
func (p *diskProcess) end() (last string) {
	p.Helper()
	_ = p.stdin.Close()
	last = strings.TrimPrefix(p.await("closed"), "closed ")
	for range p.lines {
	}
	return last
}

// fill uses up all free space and returns a function that frees it. If belowFloor is nil, it does so at once. Otherwise
// it does so gradually, and calls belowFloor once less is free than the store requires.
func fill(t *testing.T, dir string, belowFloor func()) (free func()) {
	t.Helper()
	atOnce := belowFloor == nil
	name := filepath.Join(dir, "filler")
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	size := int64(0)
	for chunk := int64(1 << 30); chunk >= 4096; {
		if !atOnce {
			chunk = min(chunk, 256<<10)
		}
		if err := syscall.Fallocate(int(f.Fd()), 0, size, chunk); err != nil {
			chunk /= 2
			continue
		}
		size += chunk
		if atOnce {
			continue
		}
		time.Sleep(time.Millisecond)
		if left, total, err := Space(dir); err == nil && left < Floor(64<<20, total)/2 && belowFloor != nil {
			belowFloor()
			belowFloor = nil
		}
	}
	return func() {
		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
}

func mounted(t *testing.T, kind string) string {
	t.Helper()
	dir := t.TempDir()
	args := []string{"-t", "tmpfs", "-o", "size=192m", "tmpfs", dir}
	if kind == "ext4" {
		image := filepath.Join(t.TempDir(), "image")
		if err := os.WriteFile(image, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(image, 192<<20); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command("mkfs.ext4", "-q", "-m", "0", image).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		args = []string{"-o", "loop", image, dir}
	}
	if out, err := exec.Command("mount", args...).CombinedOutput(); err != nil {
		t.Fatalf("mounting needs root: %v: %s", err, out)
	}
	t.Cleanup(func() {
		if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})
	return dir
}

// When the disk fills gradually, appends must fail. When it fills at once, they may either fail ("full") or block
// ("blocked"). In both cases they resume once space is freed, and no read fails.
func TestAFullDiskFailsOrBlocksAppendsUntilSpaceIsFreed(t *testing.T) {
	for _, kind := range []string{"tmpfs", "ext4"} {
		t.Run(kind, func(t *testing.T) {
			mount := mounted(t, kind)
			dir := filepath.Join(mount, "data")
			p := startDisk(t, dir)
			p.await("writing")
			rounds := 4
			if v := os.Getenv("STORE_FILLS"); v != "" {
				rounds, _ = strconv.Atoi(v)
			}
			fillGradually := func() (free func()) { return fill(t, mount, func() { p.await("full") }) }
			for round := range rounds {
				var free func()
				if round%2 == 0 {
					free = fillGradually()
				} else {
					// If badger is just creating a file, and the ballast is used up, it blocks before an append can fail.
					free = fill(t, mount, nil)
					p.await("full", "blocked")
				}
				time.Sleep(200 * time.Millisecond) // let compactions and flushes run into the full disk
				free()
				p.await("writing")
				time.Sleep(300 * time.Millisecond)
			}
			free := fillGradually()
			last := p.end()

			p = startDisk(t, dir) // either reports the full disk or starts by deleting the ballast
			line := p.first()
			if line != "open "+last && (!strings.Contains(line, ErrNoSpace.Error()) || !strings.Contains(line, "free some space")) {
				t.Fatalf("%q, want %s", line, last)
			}
			if line == "open "+last {
				last = p.end()
			}
			free()
			p = startDisk(t, dir)
			if got := p.await("open"); got != "open "+last {
				t.Fatalf("%q, want %s", got, last)
			}
			p.await("writing")
		})
	}
}

// A disk can fill faster than the space guard notices, while badger is writing a table. Badger must then block instead
// of dying of SIGBUS. After a kill at that point, the store must open with all acknowledged data once space is freed.
func TestADiskThatFillsAtOnceLosesNothing(t *testing.T) {
	rounds := 4
	if v := os.Getenv("STORE_FILLS"); v != "" {
		rounds, _ = strconv.Atoi(v)
	}
	for _, kind := range []string{"tmpfs", "ext4"} {
		for _, minFree := range []string{"", strconv.Itoa(64 << 20)} {
			t.Run(kind+" "+minFree, func(t *testing.T) {
				mount := mounted(t, kind)
				for round := range rounds {
					dir, progress := filepath.Join(mount, strconv.Itoa(round)), filepath.Join(t.TempDir(), "progress")
					var stderr strings.Builder
					cmd := exec.Command(os.Args[0])
					cmd.Env = append(os.Environ(), crashDir+"="+dir, crashProgress+"="+progress, crashMinFree+"="+minFree)
					cmd.Stderr = &stderr
					if err := cmd.Start(); err != nil {
						t.Fatal(err)
					}
					enough := 200 + rand.Uint64N(3000) // a few memtables
					wait.For(t, "some entries", func() bool { return readAcked(progress).last > enough })
					free := fill(t, mount, nil)
					late := time.AfterFunc(300*time.Millisecond, func() { _ = cmd.Process.Kill() }) // the child should still be running
					_ = cmd.Wait()
					late.Stop()
					if out := stderr.String(); out != "" && !strings.HasPrefix(out, ErrNoSpace.Error()) {
						t.Errorf("round %d: %.1500s", round, out)
					}
					free()
					p := readAcked(progress)
					if err := crashCheck(dir, p); err != nil {
						t.Fatalf("round %d, %d entries acknowledged: %v\n%.1500s", round, p.last, err, stderr.String())
					}
					if err := os.RemoveAll(dir); err != nil {
						t.Fatal(err)
					}
				}
			})
		}
	}
}
