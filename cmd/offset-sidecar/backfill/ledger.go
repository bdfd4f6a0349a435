package backfill

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// lockGrace is how much longer than --max-drain the workers of a killed launcher may take to exit.
const lockGrace = 5 * time.Second

// ledger is the list of finished ranges, in the format of a range file.
type ledger struct {
	path  string
	group string
	note  string
	done  rangefile.Ranges
}

// readLedger returns what has been finished of a range file. The ledger need not exist.
func readLedger(path string, source rangefile.File) (*ledger, error) {
	done, err := rangefile.ReadDone(path, source)
	return &ledger{path: path, group: source.Group, note: rangefile.DoneNote + source.Note, done: done}, err
}

// add durably records finished ranges. It forgets those of earlier topics with the same names.
func (l *ledger) add(finished rangefile.Ranges) error {
	kept := slices.DeleteFunc(l.done, func(old rangefile.Range) bool {
		return slices.ContainsFunc(finished, func(r rangefile.Range) bool {
			return r.Topic == old.Topic && r.TopicID != old.TopicID
		})
	})
	l.done = kept.Union(finished)
	return rangefile.Write(l.path, rangefile.File{Group: l.group, Note: l.note, Ranges: l.done})
}

// lockLedger keeps a second launcher from doing the same work. It also shows early whether the ledger can be written.
//
// By key, the workers and their applications inherit the lock. If their launcher is killed, the next one waits while they
// stop, because they could otherwise process an old record after it has delivered a newer one.
func (r *request) lockLedger(log io.Writer) error {
	var patience time.Duration
	if r.options.ByKey {
		patience = r.config.MaxDrain + lockGrace
	}

	deadline := time.Now().Add(patience)
	for attempt := 0; ; attempt++ {
		lock, err := os.Create(r.donePath + ".lock")
		if err != nil {
			return exit.UsageError(fmt.Errorf("cannot record the finished ranges in %s: %w; "+
				"choose another path with --done-file", r.donePath, errors.Unwrap(err)))
		}

		// Any other error means that the file system has no locks.
		if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
			r.lock = lock
			return nil
		}
		_ = lock.Close()

		if !time.Now().Before(deadline) {
			return fmt.Errorf("another backfill is already running with %s; wait for it, or stop it", r.donePath)
		}
		if attempt == 0 {
			fmt.Fprintf(log, "Waiting up to %v for the processes of another backfill, which have locked %s.\n",
				patience, lock.Name())
		}
		time.Sleep(pollInterval)
	}
}

func (r *request) unlockLedger() {
	_ = os.Remove(r.lock.Name())
	_ = r.lock.Close()
}
