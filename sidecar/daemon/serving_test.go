package daemon

import (
	"log/slog"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// testProcess runs a sidecar as 'offset-sidecar run' does.
type testProcess struct {
	log     syncbuf.Buffer
	ready   chan *Sidecar // receives the sidecar once it is ready
	signals chan os.Signal
	exited  chan error
	once    sync.Once
}

// serve runs a sidecar on free ports until it is stopped or the test ends. join lists gossip addresses of its peers.
func serve(t *testing.T, dir string, upstreams []string, join ...string) *testProcess {
	t.Helper()
	addr := "127.0.0.1:0"
	config, err := settings.Load("run", []settings.Source{settings.MapSource(map[string]string{
		"upstream": strings.Join(upstreams, ","), "data-dir": dir, "cluster": "one", "group-initial-rebalance-delay": "0s",
		"listen": addr, "http": addr, "admin": addr, "gossip": addr, "peer": addr,
		"direct-consumers": "reject", // so that a plain commit makes a claim
	})})
	if err != nil {
		t.Fatal(err)
	}
	config.Peers.Join = join
	config.Net = memnet.Net(t)
	s := &testProcess{ready: make(chan *Sidecar, 1), signals: make(chan os.Signal, 1), exited: make(chan error, 1)}
	p := Process{Signals: s.signals, OnReady: func(now *Sidecar) error { s.ready <- now; return nil },
		Exit: func(code int) { t.Errorf("unexpected immediate exit with code %d", code) }}
	go func() { s.exited <- p.Serve(config, slog.New(slog.NewJSONHandler(&s.log, nil))) }()
	t.Cleanup(func() { s.stop(t) })
	return s
}

// sidecar waits until the sidecar is ready and returns it.
func (s *testProcess) sidecar(t *testing.T) *Sidecar {
	t.Helper()
	select {
	case now := <-s.ready:
		return now
	case err := <-s.exited:
		t.Fatalf("exited before it was ready: %v", err)
	case <-time.After(wait.Timeout):
		t.Fatalf("not ready\n%s", s.log.String())
	}
	return nil
}

// stop sends SIGTERM and waits for a clean exit.
func (s *testProcess) stop(t *testing.T) {
	s.once.Do(func() {
		s.signals <- syscall.SIGTERM
		select {
		case err := <-s.exited:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(wait.Timeout):
			t.Errorf("still running\n%s", s.log.String())
		}
	})
}
