//go:build e2e

package core

import (
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The active sidecar is killed repeatedly. Commits through the others resume after a short pause without an error, no
// acknowledged commit is lost, and no group rebalances, whatever its client library.
func TestTheActiveSidecarIsKilledWithoutRebalance(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 5, 3)
	groups := rig.StartSteadyGroups(t, k, rig.NonVoters(t, c), "franz-go", "sarama", "java", "kcat")
	name := rig.CreateTopic(t, k, "killed-active", 1)
	all := rig.StartCommitters(t, name, c.Sidecars...)
	var pauses []time.Duration
	for range rig.KillRounds(5) {
		rig.Check(t, c.WaitSettled(3))
		victim := rig.ActiveSidecar(t, c)
		survivors := slices.DeleteFunc(slices.Clone(all), func(cm *rig.Committer) bool { return cm.Sidecar == victim })
		rig.ResetCommitters(t, all...)
		victim.Kill()
		pauses = append(pauses, rig.CheckCommitters(t, survivors...))
		rig.Check(t, victim.Up())
	}
	rig.Check(t, c.WaitSettled(3))
	rig.CheckTime(t, "pause when the active sidecar is killed", slices.Max(pauses), 5*time.Second)
	rig.CheckAckedCommits(t, c, all...)
	rig.CheckSteadyGroups(t, groups)
}

// Commits and fetches through all three sidecars are linearizable while sidecars are killed or paused.
func TestHistoryIsLinearizableUnderKills(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	h, nextKeys, stop := rig.StartHistoryClients(t, rig.CreateTopic(t, k, "history", 1), 3, c.Sidecars...)
	for n := range rig.KillRounds(4) {
		rig.Check(t, c.WaitSettled(3))
		h.WaitForCalls(t, 200)
		victim := rig.ActiveSidecar(t, c)
		if n%4 == 3 {
			victim = rig.RunningExcept(c, victim)[0]
		}
		switch n % 3 {
		case 0, 1:
			victim.Kill()
			h.WaitForCalls(t, 50)
			rig.Check(t, victim.Up())
		case 2:
			rig.Check(t, victim.Signal(syscall.SIGSTOP))
			h.WaitForCalls(t, 50)
			rig.Check(t, victim.Signal(syscall.SIGCONT))
		}
		if n%4 == 3 {
			nextKeys()
		}
	}
	rig.Check(t, c.WaitSettled(3))
	h.WaitForCalls(t, 200)
	stop()
	h.CheckLinearizable(t)
	for what, times := range h.Errors {
		t.Errorf("clients got this error %d times: %s", times, what)
	}
}

// The sidecar is killed at random moments while eight clients commit increasing offsets. After each restart, every
// offset is at least the last one acknowledged and at most the last one sent.
func TestNothingAcknowledgedIsLost(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	name := rig.CreateTopic(t, k, "killed", 1)
	const clients = 8
	var sent, acked [clients]atomic.Int64
	times := 15
	if rig.Long {
		times = 500
	}
	wait.NoError(t, func() error { return rig.DialRaw(t, s.Addr()).SimpleCommit("ready", name, 0) })
	for n := range times {
		done := make(chan struct{}, clients)
		for i := range clients {
			go func() {
				defer func() { done <- struct{}{} }()
				c, err := net.Dial("tcp", s.Addr())
				if err != nil {
					return
				}
				defer func() { _ = c.Close() }()
				r := &rig.RawConn{Conn: c}
				for {
					offset := sent[i].Add(1)
					if r.SimpleCommit(fmt.Sprint("killed-", i), name, offset) != nil {
						return // killed; the outcome of this commit is unknown
					}
					acked[i].Store(offset)
				}
			}()
		}
		time.Sleep(time.Duration(rand.IntN(150)) * time.Millisecond) // kill at a random moment
		s.Kill()
		for range clients {
			<-done
		}
		rig.Check(t, s.Up())
		r := rig.DialRaw(t, s.Addr())
		for i := range clients {
			got, err := r.Committed(fmt.Sprint("killed-", i), name)
			rig.Check(t, err)
			if low, high := acked[i].Load(), sent[i].Load(); got < low && low > 0 || got > high {
				t.Fatalf("after kill %d, client %d has offset %d; last acknowledged %d, last sent %d", n+1, i, got,
					low, high)
			}
		}
	}
	t.Logf("%d kills, %d commits of the first client acknowledged", times, acked[0].Load())
}
