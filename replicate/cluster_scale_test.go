//go:build full

package replicate

import (
	"context"
	"os"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// 100 sidecars (25 without E2E_LONG) settle into three voters and two standbys. The rest are forwarders: they run no
// raft, know the active sidecar, and can replace a dead voter. Any three of them can carry on with all the data. The
// idle cost of one more sidecar is derived from the difference between a small and a large fleet.
func TestHundredSidecarsSettleIntoVotersStandbysAndIdleForwarders(t *testing.T) {
	size := 25
	if os.Getenv("E2E_LONG") != "" {
		size = 100
	}
	f := &fleet{T: t}
	grow := func(to int) {
		for len(f.all) < to {
			f.add("", func(i int, c *Config) { // in memory, since none restarts
				c.Cluster.Join = c.Cluster.Join[:min(3, len(c.Cluster.Join))]
			})
			// Starting all at once would let the push/pulls starve raft past its timeouts on two cores.
			if n := len(f.all); n == to || n > 5 && n%10 == 0 {
				f.settled(3, 2, n-5)
			}
		}
	}
	const small = 6
	grow(small)
	before := idleCost(t)
	grow(size)
	after := idleCost(t)
	per := float64(size - small)
	t.Logf("each of %d forwarders more costs %.2f millicores, %.1f goroutines, %.0f KiB of heap, %.0f KiB of stacks", size-small,
		1000*(after.cpu-before.cpu)/per, float64(after.goroutines-before.goroutines)/per, (after.heap-before.heap)/per/1024, (after.stacks-before.stacks)/per/1024)
	if cpu := (after.cpu - before.cpu) / per; cpu > 0.1 {
		t.Errorf("an idle forwarder uses %.0f millicores", 1000*cpu)
	}
	if n := float64(after.goroutines-before.goroutines) / per; n > 100 {
		t.Errorf("a forwarder has %.0f goroutines", n)
	}

	f.put("key", "value")
	dead := f.voter()
	f.stopped(dead, false)
	f.settled(3, 2, size-6)
	wait.For(t, "everyone to know that it is no voter any more", func() bool {
		return !slices.ContainsFunc(f.all, func(s *sidecar) bool {
			return !s.ended() && slices.ContainsFunc(s.n.Members(), func(m MemberInfo) bool { return m.ID == dead.n.ID() && m.Role != RoleForwarder })
		})
	})
	f.stopped(f.active(), false)
	f.put("another", "value")
	f.settled(3, 2, size-7)

	// Scale down: all leave at once except three that have been forwarders so far.
	var leaving sync.WaitGroup
	stay := 3
	for _, s := range f.all {
		if s.ended() || stay > 0 && s.n.Status().Role == RoleForwarder {
			if !s.ended() {
				stay--
			}
			continue
		}
		leaving.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), wait.Timeout)
			defer cancel()
			if err := s.n.Leave(ctx); err != nil {
				t.Error(err)
			}
			s.stop()
		})
	}
	leaving.Wait()
	f.settled(3, 0, 0)
	if got := f.active().value("key"); got != "value" {
		t.Errorf("the value written earlier is now %q", got)
	}
	f.put("more", "value")
}

// settled waits until the roles are assigned, only replicas run raft, and all nodes know the active sidecar.
func (f *fleet) settled(voters, standbys, forwarders int) {
	f.Helper()
	wait.For(f.T, "fleet with its roles", func() bool {
		time.Sleep(20 * time.Millisecond) // checking them all takes CPU
		r := f.roles()
		return r[RoleVoter] == voters && r[RoleStandby] == standbys && r[RoleForwarder] == forwarders
	})
	wait.For(f.T, "everyone to know who is active", func() bool {
		active := f.active().n.ID()
		replicas := 0
		for _, s := range f.all {
			if s.ended() {
				continue
			}
			if _, node, _ := s.n.Active(); node != active {
				return false
			}
			if s.n.runningReplica.Load() != nil {
				replicas++
			}
		}
		return replicas == voters+standbys
	})
}

// voter returns a voter that is not active.
func (f *fleet) voter() *sidecar {
	f.Helper()
	for _, s := range f.all {
		if !s.ended() && s.n.Status().Role == RoleVoter && !s.active() {
			return s
		}
	}
	f.Fatal("no voter but the active one")
	return nil
}

// cost is the resource use of this process.
type cost struct {
	cpu          float64 // cores
	goroutines   int
	heap, stacks float64 // bytes
}

// idleCost samples the cost several times and returns the quietest sample.
func idleCost(t *testing.T) (c cost) {
	t.Helper()
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	c.heap, c.stacks, c.goroutines = float64(m.HeapAlloc), float64(m.StackInuse), runtime.NumGoroutine()
	c.cpu = float64(runtime.NumCPU())
	for range 4 {
		startTime, used := time.Now(), cpuTime()
		time.Sleep(250 * time.Millisecond)
		c.cpu = min(c.cpu, float64(cpuTime()-used)/float64(time.Since(startTime)))
	}
	return c
}
