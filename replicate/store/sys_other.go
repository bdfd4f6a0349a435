//go:build !linux

package store

import (
	"errors"
	"math"
	"os"
)

// On other platforms the store uses badger's directory lock and does not check free space.

const useOwnLock = false

func lockFile(*os.File) error { return nil }

func unlockFile(*os.File) error { return nil }

func isReadOnly(error) bool { return false }

func isReadOnlyDir(string) bool { return false }

func diskSpace(string) (free, total int64, err error) {
	return math.MaxInt64 / 2, math.MaxInt64 / 2, nil
}

func dataSync(f *os.File) error { return f.Sync() }

func allocate(*os.File, int64) error { return errors.ErrUnsupported }
