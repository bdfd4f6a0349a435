//go:build e2e

package cluster

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// An active sidecar that hangs (SIGSTOP) is replaced. When it resumes, it finds that it is no longer active.
func TestTheActiveSidecarIsStoppedAndReplaced(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 5, 3)
	groups := rig.StartSteadyGroups(t, k, rig.NonVoters(t, c), "franz-go")
	name := rig.CreateTopic(t, k, "stopped-active", 1)
	all := rig.StartCommitters(t, name, c.Sidecars...)
	h, nextKeys, stop := rig.StartHistoryClients(t, name, 2, c.Sidecars...)
	var pauses []time.Duration
	for range rig.KillRounds(3) {
		rig.Check(t, c.WaitSettled(3))
		victim := rig.ActiveSidecar(t, c)
		survivors := slices.DeleteFunc(slices.Clone(all), func(cm *rig.Committer) bool { return cm.Sidecar == victim })
		rig.ResetCommitters(t, all...)
		rig.Check(t, victim.Signal(syscall.SIGSTOP))
		pauses = append(pauses, rig.CheckCommitters(t, survivors...))
		h.WaitForCalls(t, 50)
		rig.Check(t, victim.Signal(syscall.SIGCONT))
		for _, cm := range all {
			cm.WaitCommit(t) // the resumed sidecar's clients continue too
		}
		rig.CheckCommitters(t, survivors...)
		nextKeys()
	}
	stop()
	h.CheckLinearizable(t)
	rig.CheckTime(t, "pause when the active sidecar hangs", slices.Max(pauses), 6*time.Second)
	rig.CheckAckedCommits(t, c, all...)
	rig.CheckSteadyGroups(t, groups)
}

// A follower is killed repeatedly. The active sidecar stays the same and no commit fails.
func TestKilledFollowerBarelyDelaysCommits(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	all := rig.StartCommitters(t, rig.CreateTopic(t, k, "killed-follower", 1), c.Sidecars...)
	var pauses []time.Duration
	for n := range rig.KillRounds(4) {
		rig.Check(t, c.WaitSettled(3))
		leader := rig.ActiveSidecar(t, c)
		victim := rig.RunningExcept(c, leader)[n%2]
		survivors := slices.DeleteFunc(slices.Clone(all), func(cm *rig.Committer) bool { return cm.Sidecar == victim })
		rig.ResetCommitters(t, all...)
		victim.Kill()
		pauses = append(pauses, rig.CheckCommitters(t, survivors...))
		if now := rig.ActiveSidecar(t, c); now != leader {
			t.Errorf("killing a follower changed the active sidecar")
		}
		rig.Check(t, victim.Up())
	}
	rig.Check(t, c.WaitSettled(3))
	rig.CheckTime(t, "slowest commit when a follower is killed", slices.Max(pauses), 3*time.Second)
	rig.CheckAckedCommits(t, c, all...)
}

// On SIGTERM the active sidecar transfers its leadership. Clients of the other sidecars barely notice, its own are
// served until it exits, and no group rebalances.
func TestTheActiveSidecarIsAskedToStopAndStepsDown(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c, hosts := rig.StartClusterWithClientHosts(t, k)
	groups := rig.StartSteadyGroups(t, k, hosts, "franz-go", "java", "kcat")
	all := rig.StartCommitters(t, rig.CreateTopic(t, k, "asked-to-stop", 1), c.Sidecars...)
	var pauses []time.Duration
	for range rig.KillRounds(2) {
		rig.Check(t, c.WaitSettled(3))
		victim := rig.ActiveSidecar(t, c)
		pauses = append(pauses, terminateUnderLoad(t, all, victim))
		rig.Check(t, victim.Up())
	}
	rig.Check(t, c.WaitSettled(3))
	rig.CheckTime(t, "slowest commit when the active sidecar steps down", slices.Max(pauses), 3*time.Second)
	rig.CheckAckedCommits(t, c, all...)
	rig.CheckSteadyGroups(t, groups)
}

// terminateUnderLoad sends SIGTERM to victim, waits for it to exit, and returns the slowest commit at the other
// sidecars.
func terminateUnderLoad(t *testing.T, all []*rig.Committer, victim *lab.Sidecar) time.Duration {
	t.Helper()
	rig.ResetCommitters(t, all...)
	code, err := victim.Terminate()
	rig.Check(t, err)
	if code != 0 {
		t.Errorf("exit status %d", code)
	}
	var survivors []*rig.Committer
	for _, cm := range all {
		if cm.Sidecar != victim {
			survivors = append(survivors, cm)
		} else if _, errors, _ := cm.TakeStats(); len(errors) > 0 {
			t.Errorf("clients of the terminating sidecar got errors: %v", errors)
		}
	}
	return rig.CheckCommitters(t, survivors...)
}

// All sidecars are restarted in turn under load, with no rebalance, no error and no long pause.
func TestRollingRestartCausesNoRebalance(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 5, 3)
	hosts := rig.NonVoters(t, c)
	groups := rig.StartSteadyGroups(t, k, hosts, "franz-go", "sarama", "java", "kcat")
	name := rig.CreateTopic(t, k, "rolling", 1)
	all := rig.StartCommitters(t, name, c.Sidecars...)
	h, nextKeys, stop := rig.StartHistoryClients(t, name, 1, c.Sidecars...)
	var pauses []time.Duration
	restart := func(s *lab.Sidecar) {
		rig.Check(t, c.WaitSettled(3))
		pauses = append(pauses, terminateUnderLoad(t, all, s))
		rig.Check(t, s.Up())
	}
	rounds := 1
	if rig.Long {
		rounds = 10
	}
	for range rounds {
		for _, s := range c.Sidecars {
			if !slices.Contains(hosts, s) {
				restart(s)
			}
		}
		nextKeys()
	}
	rig.CheckSteadyGroups(t, groups)
	for _, s := range hosts { // their own clients rejoin and resume from their offsets
		restart(s)
	}
	rig.Check(t, c.WaitSettled(3))
	for _, g := range groups {
		g.ProduceAndConsume(t, false)
	}
	stop()
	h.CheckLinearizable(t)
	rig.CheckTime(t, "slowest commit in a rolling restart", slices.Max(pauses), 4*time.Second)
	rig.CheckAckedCommits(t, c, all...)
}

// Commits and fetches are linearizable while a single sidecar is killed and restarted.
func TestHistoryOfOneSidecarIsLinearizable(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	h, _, stop := rig.StartHistoryClients(t, rig.CreateTopic(t, k, "history-one", 1), 4, s)
	for range 4 {
		h.WaitForCalls(t, 300)
		time.Sleep(time.Duration(rand.IntN(50)) * time.Millisecond) // kill at a random moment
		s.Kill()
		rig.Check(t, s.Up())
	}
	h.WaitForCalls(t, 300)
	stop()
	h.CheckLinearizable(t)
}
