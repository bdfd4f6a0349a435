package replicate

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// smallDisks gives each sidecar a 10 GiB disk whose free space the test controls.
func smallDisks(n int) (free []atomic.Int64, change func(i int, c *Config)) {
	free = make([]atomic.Int64, n)
	return free, func(i int, c *Config) {
		free[i].Store(roomy)
		c.MinFree = 64 << 20
		c.Cluster.hooks.diskSpace = func(string) (int64, int64, error) { return free[i].Load(), 10 << 30, nil }
	}
}

const (
	roomy = 100 << 20 // too little for a ballast
	full  = 32 << 20
)

// A leader with a full disk transfers leadership to a voter that has space.
func TestLeaderWithFullDiskTransfersLeadership(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		free, change := smallDisks(3)
		f := newFleet(t, 3, change)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("a", "1")
		old := f.active()
		for i, s := range f.all {
			if s == old {
				free[i].Store(full)
			}
		}
		wait.For(t, "another one that is active", func() bool { return !old.active() && f.active() != old })
		f.put("a", "2")
	})
}

// While a majority of the disks is full, no leader could commit, so leadership stays put even after a failed entry.
// Once a majority has space, one of those voters takes over.
func TestLeadershipDoesNotBounceBetweenFullDisks(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		free, change := smallDisks(3)
		said := &messages{said: map[string]bool{}}
		f := newFleet(t, 3, func(i int, c *Config) {
			change(i, c)
			c.Logger = slog.New(said)
		})
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("a", "1")
		for i := range free {
			free[i].Store(full)
		}
		wait.For(t, "a new term of the same leader", func() bool {
			if err := f.active().append(t.Context(), "a", "2"); err == nil {
				t.Error("taken")
			}
			return said.some("forcing a new term")
		})
		wait.For(t, "leader that stays", func() bool { return said.some("keeping leadership") })
		if said.some("transferring leadership") {
			t.Error("leadership was transferred to a full disk")
		}
		old := f.active()
		for i, s := range f.all {
			if s != old {
				free[i].Store(roomy)
			}
		}
		wait.For(t, "another one that is active", func() bool { return !old.active() && f.active() != old })
		f.put("a", "3")
	})
}

// A leader whose followers have no space must resign in order to close, or its pending entries would never complete.
func TestLeaderThatCannotReplicateClosesInTime(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		free, change := smallDisks(3)
		f := newFleet(t, 3, change)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("a", "1")
		leader := f.active()
		for i, s := range f.all {
			if s != leader {
				free[i].Store(full)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := leader.append(ctx, "a", "2"); err == nil {
			t.Error("an entry was acknowledged with only one of three replicas")
		}
		leader.stop()
	})
}

func TestPickTransfereeWithSpace(t *testing.T) {
	for _, c := range []struct {
		voters    string
		withSpace string
		want      string // "" for none
	}{
		{"", "", ""}, {"B", "B", ""}, {"BC", "", ""}, {"BC", "B", ""}, {"BC", "BC", "B"}, {"CB", "BC", "C"},
		{"BCDE", "BC", ""}, {"BCDE", "CDE", "C"},
	} {
		var transferees []raft.ServerID
		for _, id := range c.voters {
			transferees = append(transferees, raft.ServerID(id))
		}
		to, found := pickTransfereeWithSpace(transferees, func(node string) bool { return strings.Contains(c.withSpace, node) })
		if found != (c.want != "") || found && string(to) != c.want {
			t.Errorf("%+v: %s, %t", c, to, found)
		}
	}
}

// messages is a log handler that collects messages.
type messages struct {
	mu   sync.Mutex
	said map[string]bool
}

// some reports whether any message contains text.
func (m *messages) some(text string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for message := range m.said {
		if strings.Contains(message, text) {
			return true
		}
	}
	return false
}

func (m *messages) Enabled(context.Context, slog.Level) bool { return true }
func (m *messages) WithAttrs([]slog.Attr) slog.Handler       { return m }
func (m *messages) WithGroup(string) slog.Handler            { return m }
func (m *messages) Handle(_ context.Context, r slog.Record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.said[r.Message] = true
	return nil
}

// A sole voter cannot transfer leadership. It stays leader on a full disk and rejects entries.
func TestSoleVoterStaysLeaderOnFullDisk(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		free, change := smallDisks(1)
		f := newFleet(t, 1, change)
		f.put("a", "1")
		s := f.active()
		free[0].Store(full)
		for range 3 {
			if err := s.append(t.Context(), "a", "2"); err == nil {
				t.Fatal("taken")
			}
			f.active() // again
			if !s.n.Full() {
				t.Error("the store reports free space")
			}
		}
		free[0].Store(roomy)
		f.put("a", "3")
		if s.n.Full() {
			t.Error("the store reports no free space")
		}
	})
}

// A restart needs only the reserve, so a voter with a full disk can still be elected and serve reads.
func TestVoterRestartsOnFullDisk(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		free, change := smallDisks(1)
		f := newFleet(t, 1, change)
		f.put("a", "1")
		old := f.active()
		old.stop()
		f.add(old.dir, func(_ int, c *Config) {
			change(0, c)
			free[0].Store(full)
		})
		if got := f.active().value("a"); got != "1" {
			t.Errorf("a = %q after the restart, want 1", got)
		}
		free[0].Store(roomy)
		f.put("a", "2")
	})
}

// Close does not wait for space. The database keeps running until the process exits, so the directory must not be
// reopened.
func TestCloseAbandonsStoreOnFullDisk(t *testing.T) {
	for left, abandoned := range map[int64]bool{roomy: false, 1 << 20: true} {
		free, change := smallDisks(1)
		f := newFleet(t, 1, change)
		f.put("a", "1")
		n := f.active().n
		free[0].Store(left)
		if err := n.Close(); err != nil || n.Abandoned() != abandoned {
			t.Errorf("with %d bytes free: abandoned %v, %v", left, n.Abandoned(), err)
		}
	}
}
