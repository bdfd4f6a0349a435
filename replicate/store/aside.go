package store

import (
	"errors"
	"log/slog"
	"time"
)

// SetAside quarantines the contents of a data directory that is not in use, as Open does with a damaged one. It returns
// the subdirectory that now holds them. Only the three newest quarantines are kept.
func SetAside(dir string) (aside string, err error) {
	log := slog.New(slog.DiscardHandler)
	f, err := openDataDir(Options{Dir: dir, Logger: log}, log)
	if err != nil {
		return "", err
	}
	aside, err = f.quarantine(time.Now())
	return aside, errors.Join(err, f.close(false))
}
