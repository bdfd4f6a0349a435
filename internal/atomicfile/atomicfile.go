// Package atomicfile replaces a file so that readers see either its old or its new content.
package atomicfile

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// ErrCannotReplace matches the errors of [Replace] after which a write in place may still work, as it does for a bind
// mount or in a read-only directory.
var ErrCannotReplace = errors.New("cannot replace the file")

// Replace writes content to a temporary file beside path, syncs it, and renames it to path. It does not follow a link
// or sync the directory. prepare gets the empty temporary file, to set its mode and owner.
//
// After an error, path is unchanged and the temporary file is gone.
func Replace(path string, content []byte, prepare func(*os.File) error) error {
	tmp, err := os.CreateTemp(filepath.Dir(path), ".offset-sidecar-*")
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		// On a full disk, a write in place could truncate the old file and then fail too.
		return err
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrCannotReplace, err)
	}
	defer os.Remove(tmp.Name())
	defer tmp.Close()

	if err := prepare(tmp); err != nil {
		return fmt.Errorf("%w: %w", ErrCannotReplace, err)
	}
	_, err = tmp.Write(content)
	if err = cmp.Or(err, tmp.Sync(), tmp.Close()); err != nil {
		return err
	}

	if err := os.Rename(tmp.Name(), path); err != nil {
		return fmt.Errorf("%w: %w", ErrCannotReplace, err)
	}
	return nil
}
