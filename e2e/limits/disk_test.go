//go:build e2e && linux

package limits

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
)

// mountFilesystem mounts a 192 MiB tmpfs, or ext4 on a loop device, and returns the mount point. It needs root.
func mountFilesystem(t *testing.T, fsType string) string {
	t.Helper()
	dir := rig.TempDir(t, "disk")
	args := []string{"-t", "tmpfs", "-o", "size=192m", "tmpfs", dir}
	if fsType == "ext4" {
		image := filepath.Join(rig.TempDir(t, "image"), "image")
		rig.Check(t, os.WriteFile(image, nil, 0o600))
		rig.Check(t, os.Truncate(image, 192<<20))
		if out, err := exec.Command("mkfs.ext4", "-q", "-m", "0", image).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		args = []string{"-o", "loop", image, dir}
	}
	if out, err := exec.Command("mount", args...).CombinedOutput(); err != nil {
		t.Fatalf("mounting: %v: %s", err, out)
	}
	t.Cleanup(func() {
		if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})
	return dir
}

// fillDisk uses up all space in a filesystem, gradually or at once. The returned function frees it.
func fillDisk(t *testing.T, dir string, atOnce bool) (free func()) {
	t.Helper()
	name := filepath.Join(dir, "neighbour")
	f, err := os.Create(name)
	rig.Check(t, err)
	defer func() { _ = f.Close() }()
	for b := make([]byte, 256<<10); len(b) > 0; {
		if _, err := f.Write(b); err != nil {
			b = b[:len(b)/2]
		}
		if !atOnce {
			time.Sleep(time.Millisecond)
		}
	}
	return func() { rig.Check(t, os.Remove(name)) }
}

// While the disk is full, commits get a retriable error, offset fetches succeed and the process keeps running.
// Commits resume once there is space. A sidecar restarted on the full disk either serves or exits with a clear error.
// No acknowledged commit is lost.
func TestFullDiskRejectsCommitsAndLosesNothing(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Fatal("this test mounts a filesystem and must run as root")
	}
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "full", 1)
	for _, fsType := range []string{"tmpfs", "ext4"} {
		t.Run(fsType, func(t *testing.T) {
			dir := mountFilesystem(t, fsType)
			s := rig.NewSidecar(t, k.Addrs(), "--commit-timeout", "1s")
			s.Dir = filepath.Join(dir, "data")
			killOnCleanup(t, s) // before the unmount
			rig.Check(t, s.Up())
			group := name + "-" + fsType // the previous subtest's killed sidecar may still claim its groups
			offset := int64(0)
			commit := func() error {
				err := rig.DialRaw(t, s.Addr()).SimpleCommit(group, name, offset+1)
				if err == nil {
					offset++
				}
				return err
			}
			read := func() {
				t.Helper()
				wait.NoError(t, func() error {
					got, err := rig.DialRaw(t, s.Addr()).Committed(group, name)
					if err == nil && got != offset && got != offset+1 { // the last failed commit may have been stored
						t.Fatalf("committed %d, acknowledged %d", got, offset)
					}
					return err
				})
			}
			wait.NoError(t, commit)
			stop := make(chan struct{}) // a background load keeps the store writing
			defer close(stop)
			r := rig.DialRaw(t, s.Addr())
			go func() {
				for i := int64(0); ; i++ {
					select {
					case <-stop:
						return
					default:
						if r.SimpleCommit(group+"-busy", name, i) != nil { // rejected, or the sidecar has restarted
							time.Sleep(time.Millisecond)
						}
					}
				}
			}()
			for _, atOnce := range []bool{false, true} {
				free := fillDisk(t, dir, atOnce)
				wait.NoError(t, func() error {
					if err := commit(); err == nil {
						return fmt.Errorf("commits still succeed")
					} else if !strings.Contains(err.Error(), "COORDINATOR_NOT_AVAILABLE") &&
						!strings.Contains(err.Error(), "NOT_COORDINATOR") {
						t.Fatal(err)
					}
					return nil
				})
				if !s.Alive() {
					t.Fatal("the sidecar exited on the full disk")
				}
				for range 3 { // offsets can still be fetched
					got, err := rig.DialRaw(t, s.Addr()).Committed(group, name)
					active, metricErr := s.Metric("offset_sidecar_active")
					rig.Check(t, metricErr)
					if (os.IsTimeout(err) || kerr.IsRetriable(err)) && atOnce && active == 0 {
						t.Logf("a failed append has ended the term, and there is no space for a vote: %v", err)
						break
					}
					if err != nil || got != offset && got != offset+1 {
						t.Fatalf("committed %d on the full disk, acknowledged %d: %v", got, offset, err)
					}
				}
				free()
				wait.NoError(t, commit)
				read()
			}
			free := fillDisk(t, dir, true)
			s.Kill()
			rig.Check(t, s.Start())
			if s.Ready() == nil { // its reserved space was enough
				rig.TerminateCleanly(t, s)
			} else if code, err := s.Wait(); code <= 0 || !strings.Contains(s.Tail(20), "free some space") {
				t.Fatalf("exit status %d, %v:\n%s", code, err, s.Tail(20))
			}
			free()
			rig.Check(t, s.Up())
			wait.NoError(t, commit)
			read()
		})
	}
}

// The error names the data directory and the fix.
func TestReadOnlyDiskFailsStartup(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Fatal("this test mounts a filesystem and must run as root")
	}
	dir := mountFilesystem(t, "ext4")
	s := rig.NewSidecar(t, "127.0.0.1:1")
	s.Dir = filepath.Join(dir, "data")
	killOnCleanup(t, s)
	rig.Check(t, s.Up())
	s.Kill()
	if out, err := exec.Command("mount", "-o", "remount,ro", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	rig.ExpectStartupFailure(t, s, s.Dir, "read-only", "make it writable")
	if out, err := exec.Command("mount", "-o", "remount,rw", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	rig.Check(t, s.Up())
}

// killOnCleanup kills s when the test ends, before the cleanups that were registered earlier run.
func killOnCleanup(t *testing.T, s *lab.Sidecar) {
	t.Cleanup(func() {
		if s.Process != nil {
			s.Kill()
		}
	})
}
