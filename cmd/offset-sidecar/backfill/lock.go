package backfill

import (
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// errLocked means that another backfill on this machine has a partition.
var errLocked = errors.New("another backfill by key, or one of its copies, is still running on this machine")

// lockPartitions keeps two backfills by key on this machine from overtaking each other. Closing the result ends that.
//
// The workers and their applications inherit the file. If their launcher is killed, the next one waits until they are all
// gone, because they could otherwise process an old record after it has delivered a newer one.
func lockPartitions(id string, spans rangefile.Ranges) (*os.File, error) {
	// The file stays empty. Each partition is a byte far past its end.
	path := filepath.Join(os.TempDir(), fmt.Sprintf("offset-sidecar-backfill-%d.lock", os.Getuid()))
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("%w; set TMPDIR to a writable directory", err)
	}

	for _, r := range spans {
		hash := fnv.New64a()
		fmt.Fprintf(hash, "%d %v %s %s", r.Partition, r.TopicID, r.Topic, id)
		lock := syscall.Flock_t{Type: syscall.F_WRLCK, Start: int64(hash.Sum64() >> 2), Len: 1}

		// Any other error means that the file system has no locks.
		err := syscall.FcntlFlock(file.Fd(), setLock, &lock)
		if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES) {
			_ = file.Close()
			return nil, fmt.Errorf("%w, with %s of group %s and a lock in %s",
				errLocked, phrase.Partition(r.Topic, r.Partition), phrase.Group(id), path)
		}
	}
	return file, nil
}
