package lab

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
)

// Sidecar is one sidecar process. After it has exited, Start restarts it with the same ports and data directory.
type Sidecar struct {
	Subcommand string // defaults to "run"
	Upstream   string
	Host       string     // defaults to 127.0.0.1
	Namespace  *Namespace // nil means the host's network
	Port       int        // of the bootstrap listener; 0 reserves a range that includes the broker listeners
	Dir        string     // the data directory
	Gossip     string     // host:port, like Peer; empty means any free port
	Peer       string
	Join       string // empty means a single sidecar
	Args       []string
	Command    func(*exec.Cmd) // adjusts the command before it starts, for example its user
	*Process

	ready map[string]any
}

var tempRoot = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "offset-sidecar-e2e-")
	if err != nil {
		return "", err
	}
	return dir, os.Chmod(dir, 0o755)
})

// TempDir creates a directory that Cleanup removes. It is world-readable, because a sidecar may run as another user.
func TempDir(name string) (string, error) {
	dir, err := tempRoot()
	if err != nil {
		return "", err
	}
	made, err := os.MkdirTemp(dir, name+"-")
	if err != nil {
		return "", err
	}
	return made, os.Chmod(made, 0o755)
}

// Cleanup removes all directories created by TempDir.
func Cleanup() {
	if dir, err := tempRoot(); err == nil {
		_ = os.RemoveAll(dir)
	}
}

// Start launches the process without waiting for anything.
func (s *Sidecar) Start() error {
	bin, err := Binary()
	if err != nil {
		return err
	}
	if s.Port == 0 {
		if s.Port, err = loopback.Reserve(8); err != nil {
			return err
		}
	}
	args := []string{"run", "--upstream", s.Upstream,
		"--gossip", cmp.Or(s.Gossip, "127.0.0.1:0"), "--peer", cmp.Or(s.Peer, "127.0.0.1:0")}
	if s.Subcommand != "" {
		args = []string{s.Subcommand}
	}
	args = append(args, "--listen", s.Addr(), "--http", cmp.Or(s.Host, "127.0.0.1")+":0", "--admin", "127.0.0.1:0")
	if s.Host != "" {
		args = append(args, "--advertise-clients", s.Host)
	}
	if s.Dir != "" {
		args = append(args, "--data-dir", s.Dir)
	}
	if s.Join != "" {
		args = append(args, "--join", s.Join)
	}
	cmd := s.Namespace.command(bin, append(args, s.Args...)...)
	if s.Command != nil {
		s.Command(cmd)
	}
	s.ready = nil
	s.Process, err = StartCommand("sidecar", cmd)
	return err
}

// Up starts the process and waits for its "ready" log line.
func (s *Sidecar) Up() error {
	if err := s.Start(); err != nil {
		return err
	}
	return s.Ready()
}

// Ready waits for the "ready" log line and records the addresses in it.
func (s *Sidecar) Ready() error {
	_, err := s.WaitLine(0, func(line string) bool {
		var entry map[string]any
		if json.Unmarshal([]byte(line), &entry) != nil || entry["msg"] != "ready" {
			return false
		}
		s.ready = entry
		return true
	})
	return err
}

// Addr returns the bootstrap listener's address.
func (s *Sidecar) Addr() string { return fmt.Sprintf("%s:%d", cmp.Or(s.Host, "127.0.0.1"), s.Port) }

// BrokerAddr returns the address of the listener for an upstream broker: the bootstrap port + 1 + id mod 256.
func (s *Sidecar) BrokerAddr(id int) string { return fmt.Sprintf("127.0.0.1:%d", s.Port+1+id%256) }

// AdminAddr returns the admin listener's address from the "ready" log line.
func (s *Sidecar) AdminAddr() string {
	addr, _ := s.ready["admin"].(string)
	return addr
}

// HTTPAddr returns the health listener's address from the "ready" log line.
func (s *Sidecar) HTTPAddr() string {
	addr, _ := s.ready["http"].(string)
	return addr
}

// Terminate sends SIGTERM, waits for the process to exit and returns its exit status.
func (s *Sidecar) Terminate() (int, error) {
	if err := s.Signal(syscall.SIGTERM); err != nil {
		return -1, err
	}
	return s.Wait()
}

// Admin runs a subcommand against the admin listener, in the sidecar's namespace, and returns its output.
func (s *Sidecar) Admin(args ...string) (string, error) {
	bin, err := Binary()
	if err != nil {
		return "", err
	}
	cmd := s.Namespace.command(bin, append(args, "--admin", s.AdminAddr())...)
	return Run(nil, cmd.Args[0], cmd.Args[1:]...)
}

// getJSON decodes the admin listener's response for path.
func (s *Sidecar) getJSON(path string, into any) error {
	addr := s.AdminAddr()
	if addr == "" {
		return errors.New("the ready log line has no admin address")
	}
	if s.Namespace != nil { // the listener is on the namespace's loopback, so use the CLI there
		out, err := s.Admin(strings.TrimPrefix(path, "/"), "-o", "json")
		if err != nil {
			return err
		}
		return json.Unmarshal([]byte(out), into)
	}
	client := http.Client{Timeout: 2 * time.Second} // the process may be paused
	resp, err := client.Get("http://" + addr + path)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// Stacks returns a dump of all goroutines.
func (s *Sidecar) Stacks() (string, error) {
	addr := s.AdminAddr()
	client := http.Client{Timeout: 10 * time.Second}
	resp, err := client.Get("http://" + addr + "/debug/pprof/goroutine?debug=2")
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return "", errors.New(resp.Status)
	}
	all, err := io.ReadAll(resp.Body)
	return string(all), err
}

// Metric returns the value of a metric, summed over its labels.
func (s *Sidecar) Metric(name string) (float64, error) {
	addr := s.HTTPAddr()
	if addr == "" {
		return 0, errors.New("the ready log line has no http address")
	}
	client := http.Client{Timeout: 2 * time.Second}
	resp, err := client.Get("http://" + addr + "/metrics")
	if err != nil {
		return 0, err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	sum, found := 0.0, false
	for line := range strings.SplitSeq(string(body), "\n") {
		series, value, ok := strings.Cut(line, " ")
		if i := strings.LastIndexByte(line, '}'); i >= 0 && len(line) > i+2 { // label values may contain spaces
			series, value, ok = line[:i], line[i+2:], true
		}
		if metric, _, _ := strings.Cut(series, "{"); !ok || metric != name {
			continue
		}
		v, err := strconv.ParseFloat(value, 64)
		if err != nil {
			return 0, fmt.Errorf("metric %s: %w", name, err)
		}
		sum, found = sum+v, true
	}
	if !found {
		return 0, fmt.Errorf("no metric %s", name)
	}
	return sum, nil
}
