//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kerr"
)

// deployment is a cluster of sidecars whose pods come and go: each new one has an empty directory and addresses of its own.
// Two clients of it stay, as pods of somebody else would, so that what a rollout costs others can be seen.
type deployment struct {
	*lab.Cluster // the pods
	stay         *lab.Cluster
	upstream     string
	args         []string
	made         int
}

func newDeployment(t *testing.T, k *lab.Kafka, size int) *deployment {
	t.Helper()
	d := &deployment{Cluster: newCluster(t, k.Addrs(), 3, "--revision", "1", "--max-drain", "25s"), upstream: k.Addrs()}
	d.args = []string{"--cluster", d.Name, "--group-initial-rebalance-delay", "0s"}
	check(t, d.Up(3))
	d.stay = &lab.Cluster{Name: d.Name}
	t.Cleanup(d.stay.Kill)
	for range 2 {
		s := d.pod(t, "--role", "client")
		s.Dir = ""
		d.stay.Sidecars = append(d.stay.Sidecars, s)
		check(t, s.Up())
	}
	d.grow(t, size, "1")
	return d
}

// pod prepares one that knows where those are that stay, or, before they are there, where the first are.
func (d *deployment) pod(t *testing.T, args ...string) *lab.Sidecar {
	t.Helper()
	d.made++
	s := &lab.Sidecar{Upstream: d.upstream, Dir: dir(t, "data"), Args: slices.Concat(d.args, []string{"--machine", fmt.Sprint("pod-", d.made)}, args)}
	check(t, s.Move())
	known := d.Sidecars
	if d.stay != nil && len(d.stay.Sidecars) == 2 {
		known = d.stay.Sidecars
	}
	var join []string
	for _, o := range known {
		join = append(join, o.Gossip)
	}
	s.Join = strings.Join(join, ",")
	return s
}

// grow starts pods until there are so many.
func (d *deployment) grow(t *testing.T, size int, revision string) {
	t.Helper()
	var fresh []*lab.Sidecar
	for len(d.Sidecars) < size {
		s := d.pod(t, "--revision", revision)
		check(t, s.Start())
		d.Sidecars, fresh = append(d.Sidecars, s), append(fresh, s)
	}
	for _, s := range fresh {
		check(t, s.Ready(60*time.Second))
	}
}

// retire asks some pods to stop, all at once, and waits until they have.
func (d *deployment) retire(t *testing.T, some []*lab.Sidecar) {
	t.Helper()
	var ending sync.WaitGroup
	for _, s := range some {
		ending.Go(func() {
			if code, err := s.Terminate(40 * time.Second); err != nil || code != 0 {
				t.Errorf("exit status %d, %v:\n%s", code, err, s.Tail(30))
			}
		})
	}
	ending.Wait()
	d.Sidecars = slices.DeleteFunc(d.Sidecars, func(s *lab.Sidecar) bool { return slices.Contains(some, s) })
}

// TestARolloutReplacesEveryPod, a quarter at a time, in whatever roles they are, while others commit: no commit fails, no
// group has a rebalance, and the new pods have it all.
func TestARolloutReplacesEveryPod(t *testing.T) {
	size := 8
	if long {
		size = 30
	}
	k := kafka(t, lab.Newest, 1)
	d := newDeployment(t, k, size)
	check(t, d.Settled(60*time.Second, 3))
	groups := calmGroups(t, k, d.stay.Sidecars, "franz-go")
	name := topic(t, k, "rollout", 1)
	all := pulses(t, name, d.stay.Sidecars...)
	began := time.Now()
	old := slices.Clone(d.Sidecars)
	for wave := range slices.Chunk(old, (size+3)/4) {
		own := pulses(t, name, wave[0])[0] // an application that goes with its pod
		var leaving sync.WaitGroup
		leaving.Go(func() { d.retire(t, wave) })
		own.beats(t, 20*time.Second)
		own.halt()
		if _, errors, cut := own.taken(); len(errors)+len(cut) > 0 {
			t.Errorf("an application that was asked to stop with its sidecar was told %v %v", errors, cut)
		}
		leaving.Wait()
		d.grow(t, size, "2")
	}
	took := time.Since(began)
	undisturbed(t, 20*time.Second, all...)
	var times []time.Duration
	for _, p := range all {
		p.halt()
		times = append(times, p.times...)
	}
	slices.Sort(times)
	t.Logf("%d sidecars replaced in %s (goal 1m0s); of %d commits p99 %s (goal 100ms)", size, took.Round(100*time.Millisecond), len(times), times[len(times)*99/100])
	figure(t, "commits in a rollout", times, 100*time.Millisecond, time.Second, 5*time.Second)
	check(t, d.Settled(60*time.Second, 3))
	kept(t, d.Cluster, all...)
	undisturbedGroups(t, groups)
}

// TestAFleetGrowsAndShrinks from three pods to a hundred and back, as an autoscaler does it, while others commit: nobody
// notices, and the three that are left have it all.
func TestAFleetGrowsAndShrinks(t *testing.T) {
	longOnly(t, "it starts a hundred processes")
	k := kafka(t, lab.Newest, 1)
	d := newDeployment(t, k, 3)
	check(t, d.Settled(60*time.Second, 3))
	groups := calmGroups(t, k, d.stay.Sidecars, "franz-go")
	all := pulses(t, topic(t, k, "autoscaled", 1), d.stay.Sidecars...)
	began := time.Now()
	for size := 10; size <= 100; size += 10 {
		d.grow(t, size, "1")
	}
	t.Logf("from 3 to 100 in %s", time.Since(began).Round(time.Second))
	undisturbed(t, 20*time.Second, all...)
	began = time.Now()
	for len(d.Sidecars) > 3 { // the oldest go first, voters among them
		d.retire(t, slices.Clone(d.Sidecars[:min(16, len(d.Sidecars)-3)]))
	}
	t.Logf("and back in %s", time.Since(began).Round(time.Second))
	undisturbed(t, 20*time.Second, all...)
	var times []time.Duration
	for _, p := range all {
		p.halt()
		times = append(times, p.times...)
	}
	figure(t, "commits meanwhile", times, 100*time.Millisecond, time.Second, 5*time.Second)
	check(t, d.Settled(60*time.Second, 3))
	kept(t, d.Cluster, all...)
	undisturbedGroups(t, groups)
}

// TestAllAreAskedToStopAtOnce, as when a deployment is deleted: nobody waits for who goes, too; started again they have
// all that was acknowledged.
func TestAllAreAskedToStopAtOnce(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	c := sidecars(t, k, 5, 3, "--max-drain", "500ms")
	all := pulses(t, topic(t, k, "all-at-once", 1), c.Sidecars...)
	for range kills(1) {
		began := time.Now()
		for _, s := range c.Sidecars {
			check(t, s.Signal(syscall.SIGTERM))
		}
		for i, s := range c.Sidecars {
			if code, err := s.Wait(20 * time.Second); err != nil || code != 0 {
				t.Errorf("sidecar %d: exit status %d, %v", i, code, err)
			}
		}
		t.Logf("all have ended after %s", time.Since(began).Round(10*time.Millisecond))
		check(t, c.Up(3))
	}
	rested(t, all...)
	kept(t, c, all...)
}

// TestOfTwoSidecarsOneIsLost: whoever loses the one that only has a copy does not notice. Without the voter group calls
// wait for it and are told to try again; data is served; and nothing is lost when it is back.
func TestOfTwoSidecarsOneIsLost(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	c := newCluster(t, k.Addrs(), 2, "--commit-timeout", "1s")
	check(t, c.Up(1))
	name := topic(t, k, "two", 1)
	voter := active(t, c)
	other := others(c, voter)[0]
	atVoter, atOther := pulses(t, name, voter)[0], pulses(t, name, other)[0]
	rested(t, atVoter)
	other.Kill()
	figure(t, "slowest commit when the copy of two is lost", []time.Duration{undisturbed(t, 20*time.Second, atVoter)}, 100*time.Millisecond, 100*time.Millisecond, 3*time.Second)
	check(t, other.Up())
	check(t, c.Settled(60*time.Second, 1))
	rested(t, atOther)

	voter.Kill()
	check(t, lab.Eventually(20*time.Second, func() error {
		err := dialRaw(t, other.Addr()).simpleCommit("lost", name, 1)
		if err == nil {
			t.Fatal("a commit was acknowledged without the voter")
		}
		if errors.Is(err, kerr.CoordinatorNotAvailable) {
			return nil
		}
		return err
	}))
	produce(t, other.Addr(), name, 0, 10)
	check(t, voter.Up())
	check(t, c.Settled(60*time.Second, 1))
	rested(t, atVoter, atOther)
	kept(t, c, atVoter, atOther)
}
