package replicate

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// newWarningFleet returns three voters, and their warnings and errors.
func newWarningFleet(t *testing.T) (*fleet, func() string) {
	var warnings syncbuf.Buffer
	f := newFleet(t, 3, func(_ int, c *Config) {
		c.Logger = slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
		c.RaftTimeout = 2 * time.Second // a busy machine must not cause an election
		reservePorts(t, c)
	})
	f.awaitRoles(3, 0, 0)
	return f, warnings.String
}

// reservePorts keeps other tests from causing warnings: their fleets still dial the ports of crashed peers.
func reservePorts(t *testing.T, c *Config) {
	t.Helper()
	port, err := loopback.Reserve(2)
	if err != nil {
		t.Fatal(err)
	}
	c.Cluster.Gossip, c.Cluster.Peer = fmt.Sprint("127.0.0.1:", port), fmt.Sprint("127.0.0.1:", port+1)
}

func TestSidecarsThatLeaveCauseNoWarnings(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f, warnings := newWarningFleet(t)
		f.stopped(f.active(), true)
		f.add(t.TempDir(), func(_ int, c *Config) {
			c.Logger, c.RaftTimeout = f.all[0].config.Logger, 2*time.Second
			reservePorts(t, c)
		})
		f.awaitRoles(3, 0, 0)
		f.put("k", "v")
		var stopping sync.WaitGroup
		for _, s := range f.all {
			if !s.ended() {
				stopping.Go(func() { f.stopped(s, true) })
			}
		}
		stopping.Wait()
		if got := warnings(); got != "" {
			t.Error(got)
		}
	})
}

func TestAVoterThatCrashesCausesAWarning(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f, warnings := newWarningFleet(t)
		victim := f.all[2]
		f.stopped(victim, false)
		wait.For(t, "warning about the voter", func() bool { return strings.Contains(warnings(), victim.n.ID()) })
	})
}

func TestOnlyLocalRaftErrorsAreLogged(t *testing.T) {
	var out strings.Builder
	logger := newRaftLogger(slog.New(slog.NewTextHandler(&out, nil)))
	logger.Error("failed to appendEntries to", "peer", raft.Server{ID: "leaving"}, "error", errHung)
	logger.Error("failed to install snapshot", "error", io.EOF)
	logger.Error("failed to get log", "index", 1, "error", raft.ErrLogNotFound)
	logger.Warn("Election timeout reached, restarting election")
	for range 2 {
		logger.Error("failed to commit logs", "error", errors.New("disk error"))
	}
	if got := out.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "ERROR") || !strings.Contains(got, "disk error") {
		t.Errorf("logged:\n%s", got)
	}
}
