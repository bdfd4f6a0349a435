package groups_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
)

func TestFailedExportKeepsOldFile(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		upstream, sidecar := startUnmirrored(t)
		cmdtest.Commit(t, sidecar, "t", 5, "g")
		if _, err := kadm.NewClient(cmdtest.Client(t, upstream)).DeleteTopic(t.Context(), "t"); err != nil {
			t.Fatal(err)
		}
		file := cmdtest.File(t, "offsets.csv", "old")
		expectError(t, nil, exit.Failed, "nothing was done", "groups", "export", "--output", file, "--bootstrap", sidecar)
		if content, err := os.ReadFile(file); string(content) != "old" {
			t.Errorf("got %q, %v", content, err)
		}
	})
}

func TestExportReplacesFilesAndWritesToStreams(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		_, sidecar := startUnmirrored(t)
		cmdtest.Commit(t, sidecar, "t", 5, "g")
		const exported = "g,t,0,5\ng,t,1,5\n"
		open := func(path string) *os.File {
			f, err := os.OpenFile(path, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { f.Close() })
			return f
		}
		// expect exports to path and checks what a reader that was opened earlier sees.
		expect := func(path string, reader *os.File, want string) {
			t.Helper()
			if code, _, stderr := call(t, nil, "groups", "export", "--output", path, "--bootstrap", sidecar); code != 0 {
				t.Fatal(stderr)
			}
			got := make([]byte, len(want))
			if _, err := io.ReadFull(reader, got); string(got) != want {
				t.Errorf("%s: got %q, %v, want %q", path, got, err, want)
			}
		}
		file, dir := cmdtest.File(t, "offsets.csv", "old"), t.TempDir()
		link, fifo := filepath.Join(dir, "link"), filepath.Join(dir, "fifo")
		if err := errors.Join(os.Chmod(file, 0o660), os.Symlink(file, link), syscall.Mkfifo(fifo, 0o600)); err != nil {
			t.Fatal(err)
		}
		expect(link, open(file), "old") // the old file is never truncated
		expect(file, open(file), exported)
		if info, err := os.Stat(file); err != nil || info.Mode() != 0o660 {
			t.Errorf("the mode was not kept: %v, %v", info, err)
		}
		expect(fifo, open(fifo), exported)
		redirected := open(cmdtest.File(t, "stdout", ""))
		expect(fmt.Sprint("/dev/fd/", redirected.Fd()), open(redirected.Name()), exported)
	})
}

func TestExportThroughNewSidecarKeepsBackup(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		const backup = "g,t,0,5\ng,t,1,5\n"
		g := startIdleGroup(t)
		cmdtest.Commit(t, g.upstream, "t", 5, "g")
		file := cmdtest.File(t, "offsets.csv", backup)

		g.expect("export --output "+file, exit.Failed, "has no offsets to export", "remove the file")
		cmdtest.Commit(t, g.sidecar, "t", 7, "other")
		g.expect("export --output "+file, exit.Failed, "lacks its group g")
		if content, err := os.ReadFile(file); string(content) != backup {
			t.Errorf("got %q, %v", content, err)
		}

		// A group that is gone is no reason to keep an old backup.
		g.expect("delete g --execute --bootstrap "+g.upstream, exit.OK)
		time.Sleep(time.Minute)
		g.expect("export --output "+file, exit.OK, "2 offsets of 1 group")
	})
}
