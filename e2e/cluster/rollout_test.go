//go:build e2e

package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
)

// deployment is a sidecar cluster whose pods are replaced. Each new pod has an empty data directory and new
// addresses. Two sidecars with --role client, the observers, are never replaced and show how a rollout affects other
// clients.
type deployment struct {
	*lab.Cluster // the pods
	observers    *lab.Cluster
	upstream     string
	args         []string
	podCount     int
}

func newDeployment(t *testing.T, k *lab.Kafka, size int) *deployment {
	t.Helper()
	d := &deployment{Cluster: rig.NewCluster(t, k.Addrs(), 3, "--revision", "1", "--max-drain", "25s"), upstream: k.Addrs()}
	d.args = []string{"--cluster", d.Name, "--group-initial-rebalance-delay", "0s"}
	rig.Check(t, d.Up(3))
	d.observers = &lab.Cluster{Name: d.Name}
	t.Cleanup(d.observers.Kill)
	for range 2 {
		s := d.newPod(t, "--role", "client")
		s.Dir = ""
		d.observers.Sidecars = append(d.observers.Sidecars, s)
		rig.Check(t, s.Up())
	}
	d.grow(t, size, "1")
	return d
}

// newPod configures a sidecar that joins through the observers or, until they exist, through the initial pods.
func (d *deployment) newPod(t *testing.T, args ...string) *lab.Sidecar {
	t.Helper()
	d.podCount++
	s := &lab.Sidecar{Upstream: d.upstream, Dir: rig.TempDir(t, "data"),
		Args: slices.Concat(d.args, []string{"--machine", fmt.Sprint("pod-", d.podCount)}, args)}
	rig.Check(t, s.AssignPeerPorts())
	known := d.Sidecars
	if d.observers != nil && len(d.observers.Sidecars) == 2 {
		known = d.observers.Sidecars
	}
	var join []string
	for _, o := range known {
		join = append(join, o.Gossip)
	}
	s.Join = strings.Join(join, ",")
	return s
}

// grow starts pods until there are size of them.
func (d *deployment) grow(t *testing.T, size int, revision string) {
	t.Helper()
	var fresh []*lab.Sidecar
	for len(d.Sidecars) < size {
		s := d.newPod(t, "--revision", revision)
		rig.Check(t, s.Start())
		d.Sidecars, fresh = append(d.Sidecars, s), append(fresh, s)
	}
	for _, s := range fresh {
		rig.Check(t, s.Ready())
	}
}

// terminatePods sends SIGTERM to the pods at once and waits for them to exit.
func (d *deployment) terminatePods(t *testing.T, pods []*lab.Sidecar) {
	t.Helper()
	var wg sync.WaitGroup
	for _, s := range pods {
		wg.Go(func() {
			if code, err := s.Terminate(); err != nil || code != 0 {
				t.Errorf("exit status %d, %v:\n%s", code, err, s.Tail(30))
			}
		})
	}
	wg.Wait()
	d.Sidecars = slices.DeleteFunc(d.Sidecars, func(s *lab.Sidecar) bool { return slices.Contains(pods, s) })
}

// All pods are replaced, a quarter at a time and regardless of their roles, while the observers' clients commit. No
// commit fails, no group rebalances, and the new pods have every acknowledged offset.
func TestRolloutReplacesEveryPodWithoutErrors(t *testing.T) {
	t.Parallel()
	size := 8
	if rig.Long {
		size = 30
	}
	k := rig.SharedKafka(t, lab.Newest)
	d := newDeployment(t, k, size)
	rig.Check(t, d.WaitSettled(3))
	groups := rig.StartSteadyGroups(t, k, d.observers.Sidecars, "franz-go")
	name := rig.CreateTopic(t, k, "rollout", 1)
	all := rig.StartCommitters(t, name, d.observers.Sidecars...)
	start := time.Now()
	old := slices.Clone(d.Sidecars)
	for wave := range slices.Chunk(old, (size+3)/4) {
		own := rig.StartCommitters(t, name, wave[0])[0] // an application that stops together with its pod
		var leaving sync.WaitGroup
		leaving.Go(func() { d.terminatePods(t, wave) })
		own.WaitCommit(t)
		own.Halt()
		if _, errors, broken := own.TakeStats(); len(errors)+len(broken) > 0 {
			t.Errorf("an application in a terminating pod got errors: %v %v", errors, broken)
		}
		leaving.Wait()
		d.grow(t, size, "2")
	}
	took := time.Since(start)
	rig.CheckCommitters(t, all...)
	var times []time.Duration
	for _, cm := range all {
		cm.Halt()
		times = append(times, cm.Latencies...)
	}
	slices.Sort(times)
	t.Logf("%d sidecars replaced in %s (goal 1m0s); of %d commits p99 %s (goal 100ms)", size,
		took.Round(100*time.Millisecond), len(times), times[len(times)*99/100])
	rig.CheckTime(t, "commits in a rollout", slices.Max(times), 5*time.Second)
	rig.Check(t, d.WaitSettled(3))
	rig.CheckAckedCommits(t, d.Cluster, all...)
	rig.CheckSteadyGroups(t, groups)
}

// The deployment scales from three pods to a hundred and back while the observers' clients commit. No commit fails,
// and the three remaining pods have every acknowledged offset.
func TestFleetGrowsAndShrinksWithoutErrors(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it starts a hundred processes")
	k := rig.SharedKafka(t, lab.Newest)
	d := newDeployment(t, k, 3)
	rig.Check(t, d.WaitSettled(3))
	groups := rig.StartSteadyGroups(t, k, d.observers.Sidecars, "franz-go")
	all := rig.StartCommitters(t, rig.CreateTopic(t, k, "autoscaled", 1), d.observers.Sidecars...)
	start := time.Now()
	for size := 10; size <= 100; size += 10 {
		d.grow(t, size, "1")
	}
	t.Logf("scaled from 3 to 100 in %s", time.Since(start).Round(time.Second))
	rig.CheckCommitters(t, all...)
	start = time.Now()
	for len(d.Sidecars) > 3 { // oldest first, including voters
		d.terminatePods(t, slices.Clone(d.Sidecars[:min(16, len(d.Sidecars)-3)]))
	}
	t.Logf("scaled back in %s", time.Since(start).Round(time.Second))
	rig.CheckCommitters(t, all...)
	var times []time.Duration
	for _, cm := range all {
		cm.Halt()
		times = append(times, cm.Latencies...)
	}
	rig.CheckTime(t, "commits while scaling", slices.Max(times), 5*time.Second)
	rig.Check(t, d.WaitSettled(3))
	rig.CheckAckedCommits(t, d.Cluster, all...)
	rig.CheckSteadyGroups(t, groups)
}

// All sidecars get SIGTERM together, as when a Deployment is deleted. All exit cleanly, although none has a successor.
// After a restart they have every acknowledged offset.
func TestAllSidecarsAskedToStopAtOnceLoseNothing(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 5, 3, "--max-drain", "500ms")
	all := rig.StartCommitters(t, rig.CreateTopic(t, k, "all-at-once", 1), c.Sidecars...)
	for range rig.KillRounds(1) {
		start := time.Now()
		for _, s := range c.Sidecars {
			rig.Check(t, s.Signal(syscall.SIGTERM))
		}
		for i, s := range c.Sidecars {
			if code, err := s.Wait(); err != nil || code != 0 {
				t.Errorf("sidecar %d: exit status %d, %v", i, code, err)
			}
		}
		t.Logf("all sidecars exited after %s", time.Since(start).Round(10*time.Millisecond))
		rig.Check(t, c.Up(3))
	}
	rig.ResetCommitters(t, all...)
	rig.CheckAckedCommits(t, c, all...)
}

// All sidecars get SIGTERM within moments of each other, in a random order. Whichever is active last mirrors the offsets
// and releases the group.
func TestSidecarsAskedToStopInAnyOrderReleaseTheirGroups(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it needs many rounds to hit a role change")
	k := rig.SharedKafka(t, lab.Newest)
	topic, upstream := rig.CreateTopic(t, k, "any-order", 1), rig.NewAdmin(t, k.Addrs())
	layouts := []struct{ sidecars, voters int }{{2, 1}, {3, 3}, {4, 3}, {6, 3}}
	for round, layout := range slices.Repeat(layouts, 10) {
		t.Run(fmt.Sprint(layout.sidecars, " sidecars"), func(t *testing.T) {
			c := rig.NewCluster(t, k.Addrs(), layout.sidecars, "--mirror-every", "1h", "--max-drain", "10s",
				"--direct-consumers", "reject") // which claims groups without members too
			rig.Check(t, c.Up(layout.voters))
			group, conn := fmt.Sprint("any-order-", round), rig.DialRaw(t, c.Sidecars[0].Addr())
			wait.NoError(t, func() error { return conn.SimpleCommit(group, topic, 1) })
			rig.WaitClaimed(t, upstream, group, c.Name, rig.ActiveSidecar(t, c))
			time.Sleep(rand.N(3 * time.Second)) // right after a role change, gossip announces a stop more slowly
			rig.Check(t, conn.SimpleCommit(group, topic, 2))
			rig.Check(t, conn.Close()) // no client keeps a sidecar running
			for _, i := range rand.Perm(layout.sidecars) {
				rig.Check(t, c.Sidecars[i].Signal(syscall.SIGTERM)) // on failure, the sidecars' logs show the order and the times
				time.Sleep(rand.N(250 * time.Millisecond))
			}
			for i, s := range c.Sidecars {
				if code, err := s.Wait(); err != nil || code != 0 {
					t.Errorf("sidecar %d: exit status %d, %v", i, code, err)
				}
			}
			if ids, err := rig.MemberClientIDs(t, upstream, group); err != nil || len(ids) > 0 {
				t.Errorf("the upstream group still has the members %q (%v)", ids, err)
			}
			rig.Check(t, rig.VerifyOffset(t, upstream, group, topic, 2))
		})
	}
}

// In a cluster of two, losing the standby goes unnoticed. Without the voter, group requests get a retriable error
// while data traffic continues. Nothing is lost when the voter returns.
func TestTwoSidecarsLoseNoCommitWhenOneFails(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewCluster(t, k.Addrs(), 2)
	rig.Check(t, c.Up(1))
	name := rig.CreateTopic(t, k, "two", 1)
	voter := rig.ActiveSidecar(t, c)
	other := rig.RunningExcept(c, voter)[0]
	atVoter, atOther := rig.StartCommitters(t, name, voter)[0], rig.StartCommitters(t, name, other)[0]
	rig.ResetCommitters(t, atVoter)
	other.Kill()
	rig.CheckTime(t, "slowest commit when the standby is lost", rig.CheckCommitters(t, atVoter), 3*time.Second)
	rig.Check(t, other.Up())
	rig.Check(t, c.WaitSettled(1))
	rig.ResetCommitters(t, atOther)

	voter.Kill()
	wait.NoError(t, func() error {
		err := rig.DialRaw(t, other.Addr()).SimpleCommit("lost", name, 1)
		if err == nil {
			t.Fatal("a commit was acknowledged without the voter")
		}
		if errors.Is(err, kerr.CoordinatorNotAvailable) {
			return nil
		}
		return err
	})
	rig.Produce(t, other.Addr(), name, 0, 10)
	rig.Check(t, voter.Up())
	rig.Check(t, c.WaitSettled(1))
	rig.ResetCommitters(t, atVoter, atOther)
	rig.CheckAckedCommits(t, c, atVoter, atOther)
}
