package store

import (
	"errors"
	"log/slog"
	"time"
)

// SetAside empties an unused data directory, as is done with a damaged one: its contents are kept within it, at the returned
// path, until three later ones are there.
func SetAside(dir string) (aside string, err error) {
	log := slog.New(slog.DiscardHandler)
	f, err := openDataDir(Options{Dir: dir, Logger: log}, log)
	if err != nil {
		return "", err
	}
	aside, err = f.quarantine(time.Now())
	return aside, errors.Join(err, f.close(false))
}
