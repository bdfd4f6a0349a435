package backfill

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// ledgerNote starts the note of a ledger. Taking any other range file for one would skip its records.
const ledgerNote = "Finished by 'offset-sidecar backfill'. Delete this file to process these ranges again. Source: "

// ledger is the list of finished ranges, in the format of a range file.
type ledger struct {
	path  string
	group string
	note  string
	done  rangefile.Ranges
}

// readLedger returns what has been finished of a range file. The ledger need not exist.
//
// A range file keeps its note when it is widened or edited. With another note it is a new request, for example after a
// second fix to the application, so nothing of it is finished.
func readLedger(path string, source rangefile.File) (*ledger, error) {
	l := &ledger{path: path, group: source.Group, note: ledgerNote + source.Note}
	file, err := rangefile.Read(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, fmt.Errorf("cannot read the finished ranges; delete their file to start from the beginning: %w", err)
	case !strings.HasPrefix(file.Note, ledgerNote):
		return nil, fmt.Errorf("%s is not a list of finished ranges; choose another path with --done-file", path)
	case file.Group == l.group && file.Note == l.note:
		l.done = file.Ranges
	}
	return l, nil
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
func lockLedger(path string) (unlock func(), err error) {
	lock, err := os.Create(path + ".lock")
	if err != nil {
		return nil, exit.UsageError(fmt.Errorf("cannot record the finished ranges in %s: %w; "+
			"choose another path with --done-file", path, errors.Unwrap(err)))
	}

	// Any other error means that the file system has no locks.
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		_ = lock.Close()
		return nil, fmt.Errorf("another backfill is already running with %s; wait for it, or stop it", path)
	}
	return func() {
		_ = os.Remove(lock.Name())
		_ = lock.Close()
	}, nil
}
