package backfill

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// ledger is the list of finished ranges of a split by offset, in the format of a range file.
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
func (r *request) lockLedger() error {
	lock, err := os.Create(r.donePath + ".lock")
	if err != nil {
		return exit.UsageError(fmt.Errorf("cannot record the finished ranges in %s: %w; "+
			"choose another path with --done-file", r.donePath, errors.Unwrap(err)))
	}

	// Any other error means that the file system has no locks.
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		_ = lock.Close()
		return fmt.Errorf("another backfill is already running with %s; wait for it, or stop it", r.donePath)
	}
	r.lock = lock
	return nil
}

func (r *request) unlockLedger() {
	_ = os.Remove(r.lock.Name())
	_ = r.lock.Close()
}
