package input

import (
	"fmt"
	"io"
	"io/fs"
	"os"
)

// Limit is the largest size of one kind of input.
type Limit struct {
	MiB  int64
	Kind string // as in "the limit for KIND"
	Fix  string
}

// The limits. Each is several times the largest real input that is known.
var (
	Settings = Limit{8, "a file of settings, keys or certificates", "check that it is the right file"}

	Manifests = Limit{64, "manifests", "pass only the workloads that use Kafka, with their ConfigMaps"}
	Offsets   = Limit{256, "a file of offsets", "split it by group"}
	Ranges    = Limit{64, "a range file", "write one for each topic, with 'offset-sidecar groups range --topic'"}

	Request       = Limit{1, "the body of an HTTP request", "the routes take only a few parameters"}
	AdminResponse = Limit{64, "a response of the admin port", "ask for less, such as one group or a shorter time"}
	TokenResponse = Limit{1, "a response of a token endpoint", "check the endpoint's URL"}
)

// Count is the largest value of a flag that counts something. The smallest is 1.
type Count int

// The counts whose cost grows with their value.
const (
	// Parts is also the most pods that Kubernetes runs at a time for a Job with backoffLimitPerIndex.
	Parts   Count = 10_000
	Records Count = 1_000_000
)

// Check returns an error if a flag's value is out of range.
func (c Count) Check(flag string, value int) error {
	if value < 1 || value > int(c) {
		return fmt.Errorf("--%s %d: must be between 1 and %d", flag, value, c)
	}
	return nil
}

// Check returns an error if size exceeds the limit.
func (l Limit) Check(size int64) error {
	if size > l.Bytes() {
		return fmt.Errorf("more than %d MiB, which is the limit for %s; %s", l.MiB, l.Kind, l.Fix)
	}
	return nil
}

// Bytes returns the limit in bytes.
func (l Limit) Bytes() int64 { return l.MiB << 20 }

// Read is like [io.ReadAll], but stops with an error as soon as the limit is exceeded.
func (l Limit) Read(r io.Reader) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(r, l.Bytes()+1))
	if err == nil {
		err = l.Check(int64(len(content)))
	}
	if err != nil {
		return nil, err
	}
	return content, nil
}

// ReadFile is like [os.ReadFile], within the limit. Its errors are of type [*fs.PathError].
func (l Limit) ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	// A large file is refused unread. A pipe or a device has no size.
	if info, err := file.Stat(); err == nil {
		if err := l.Check(info.Size()); err != nil {
			return nil, &fs.PathError{Op: "read", Path: path, Err: err}
		}
	}

	content, err := l.Read(file)
	if _, hasPath := err.(*fs.PathError); err != nil && !hasPath {
		err = &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return content, err
}
