package certfile

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

// File is a PEM file, with the flag that set it, for error messages.
type File struct{ Flag, Path string }

func (f File) String() string { return f.Flag + " " + f.Path }

// Read returns the content of f. It rejects a file that ends within a PEM block. The parsers skip such a block, so
// a half-written chain would pass for a shorter one.
func (f File) Read() ([]byte, error) {
	content, err := input.Settings.ReadFile(f.Path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.Flag, err)
	}
	block, rest := pem.Decode(content)
	for block != nil {
		block, rest = pem.Decode(rest)
	}
	if bytes.Contains(rest, []byte("-----BEGIN")) {
		return nil, fmt.Errorf("%v: the last PEM block is incomplete or damaged; copy the whole file again", f)
	}
	return content, nil
}

// LoadPair reads a certificate chain and its private key.
func LoadPair(cert, key File) (*tls.Certificate, error) {
	certPEM, err := cert.Read()
	if err != nil {
		return nil, err
	}
	keyPEM, err := key.Read()
	if err != nil {
		return nil, err
	}
	if bytes.Contains(keyPEM, []byte("ENCRYPTED PRIVATE KEY")) || bytes.Contains(keyPEM, []byte("4,ENCRYPTED")) {
		return nil, fmt.Errorf("%v is encrypted; decrypt it with 'openssl pkey'", key)
	}
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("%v, %v: %w; they must be a certificate and its private key, in PEM format",
			cert, key, err)
	}
	return &pair, nil
}

// Reloader holds a value that is loaded from files. It is safe for concurrent use.
type Reloader[T any] struct {
	name   string
	paths  []string
	load   func() (T, error)
	logger *slog.Logger

	mu       sync.Mutex
	value    T
	versions []os.FileInfo // of the files that value was loaded from
	warned   bool          // a failure has been logged since the last successful load
}

// NewReloader returns a Reloader, or the error of the first call to load, which reads paths. name is used in the log.
func NewReloader[T any](
	name string, paths []string, load func() (T, error), logger *slog.Logger,
) (*Reloader[T], error) {
	r := &Reloader[T]{name: name, paths: paths, load: load, logger: logger}
	r.versions = r.stat()
	var err error
	if r.value, err = load(); err != nil {
		return nil, err
	}
	return r, nil
}

// Get returns the value, after loading it again if a file has changed. If that fails, it returns the previous value,
// and the next call tries again.
func (r *Reloader[T]) Get() T {
	r.mu.Lock()
	defer r.mu.Unlock()
	versions := r.stat() // before loading, so that a write in between is noticed next time
	if slices.EqualFunc(versions, r.versions, sameVersion) {
		return r.value
	}
	value, err := r.load()
	if err == nil {
		r.value, r.versions = value, versions
		r.logger.Info(r.name+" reloaded", "file", r.paths[0])
	} else if !r.warned {
		r.logger.Warn("cannot reload the "+r.name+"; keeping the previous one", "err", err)
	}
	r.warned = err != nil
	return r.value
}

// stat returns the current version of each file, or nil for one that is missing.
func (r *Reloader[T]) stat() []os.FileInfo {
	versions := make([]os.FileInfo, len(r.paths))
	for i, path := range r.paths {
		versions[i], _ = os.Stat(path) // load reports the error
	}
	return versions
}

func sameVersion(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return false
	}
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}
