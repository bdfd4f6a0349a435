package daemon

import (
	"errors"
	"io/fs"
	"os"

	"github.com/offset-sidecar/offset-sidecar/proxy"
)

// proxyStore returns where the proxy saves its values. Without a data directory, the rate limits go into the pod's memory,
// so that a restart lets no burst through.
func (s *Sidecar) proxyStore(local proxy.Store) proxy.Store {
	if file := s.podMemoryFile("limits"); file != "" {
		return limitsInFile{local, file}
	}
	return local
}

// limitsInFile is a store that keeps proxy.LimitsKey in a file.
type limitsInFile struct {
	proxy.Store
	file string
}

func (s limitsInFile) Get(key string) ([]byte, error) {
	if key != proxy.LimitsKey {
		return s.Store.Get(key)
	}
	value, err := os.ReadFile(s.file)
	return value, ignoreMissing(err)
}

func (s limitsInFile) Put(key string, value []byte) error {
	switch {
	case key != proxy.LimitsKey:
		return s.Store.Put(key, value)
	case value == nil:
		return ignoreMissing(os.Remove(s.file))
	}

	// A crash must not leave half of the value.
	if err := os.WriteFile(s.file+".new", value, 0o600); err != nil {
		return err
	}
	return os.Rename(s.file+".new", s.file)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
