//go:build e2e

package e2e

import (
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// startCluster starts n sidecars in front of k, and waits until they have the given number of voters and serve
// metadata.
func startCluster(t *testing.T, k *lab.Kafka, n, voters int, args ...string) *lab.Cluster {
	t.Helper()
	c := newCluster(t, k.Addrs(), n, args...)
	check(t, c.Up(voters))
	for _, s := range c.Sidecars {
		wait.NoError(t, func() error { // "ready" does not wait for upstream metadata
			_, err := fetchMetadata(s.Addr(), "")
			return err
		})
	}
	return c
}

// newCluster configures a cluster with a unique name, without starting it.
func newCluster(t *testing.T, upstream string, n int, args ...string) *lab.Cluster {
	t.Helper()
	return newNamedCluster(t, "c-"+fmt.Sprint(time.Now().UnixNano()), upstream, n, n, args...)
}

// newNamedCluster configures a cluster without starting it. expect is its --bootstrap-expect, or 0 to omit the flag.
// When the test ends, the sidecars are killed, and their logs are shown if the test failed.
func newNamedCluster(t *testing.T, name, upstream string, n, expect int, args ...string) *lab.Cluster {
	t.Helper()
	c, err := lab.NewCluster(name, upstream, n, expect,
		append([]string{"--group-initial-rebalance-delay", "0s", "--max-drain", "2s"}, args...)...)
	check(t, err)
	t.Cleanup(func() {
		for i, s := range c.Sidecars {
			if t.Failed() && s.Process != nil && s.Alive() {
				m, err := s.Members()
				t.Logf("sidecar %d sees: %+v %v", i, m, err)
			}
		}
		c.Kill()
		for i, s := range c.Sidecars {
			if t.Failed() && s.Process != nil {
				t.Logf("last lines of sidecar %d (gossip %s):\n%s", i, s.Gossip, s.Tail(150))
			}
		}
	})
	return c
}

// activeSidecar waits until exactly one sidecar is active and returns it.
func activeSidecar(t *testing.T, c *lab.Cluster) *lab.Sidecar {
	t.Helper()
	var s *lab.Sidecar
	wait.NoError(t, func() (err error) { s, err = c.Active(); return err })
	return s
}

// runningExcept returns the running sidecars other than except, which may be nil.
func runningExcept(c *lab.Cluster, except *lab.Sidecar) (all []*lab.Sidecar) {
	for _, s := range c.Sidecars {
		if s != except && s.Process != nil && s.Alive() {
			all = append(all, s)
		}
	}
	return all
}

// committer is a client that commits increasing offsets to its own group in a loop, to measure pauses and errors.
type committer struct {
	sidecar      *lab.Sidecar
	group, topic string
	stop         chan struct{}
	done         chan struct{}

	mu          sync.Mutex
	sent, acked int64
	ackedAt     time.Time
	slowest     time.Duration   // since the last takeStats
	latencies   []time.Duration // of all commits
	errs        []string        // error responses since the last takeStats
	broken      []string        // connection errors since the last takeStats
}

// committerCount makes the committers' group names unique.
var committerCount atomic.Int32

// startCommitters starts a committer at each sidecar. They run until halt is called or the test ends.
func startCommitters(t *testing.T, topic string, sidecars ...*lab.Sidecar) []*committer {
	t.Helper()
	var all []*committer
	for _, s := range sidecars {
		cm := &committer{sidecar: s, group: fmt.Sprintf("pulse-%s-%d", t.Name(), committerCount.Add(1)),
			topic: topic, stop: make(chan struct{}), done: make(chan struct{})}
		all = append(all, cm)
		go cm.run()
		t.Cleanup(cm.halt)
	}
	resetCommitters(t, all...) // ignore startup latency
	return all
}

func (cm *committer) halt() {
	select {
	case <-cm.stop:
	default:
		close(cm.stop)
	}
	<-cm.done
}

func (cm *committer) run() {
	defer close(cm.done)
	for {
		select {
		case <-cm.stop:
			return
		default:
		}
		c, err := net.DialTimeout("tcp", cm.sidecar.Addr(), time.Second)
		if err != nil {
			time.Sleep(10 * time.Millisecond) // its sidecar is down
			continue
		}
		cm.runConn(&rawConn{Conn: c})
		_ = c.Close()
	}
}

func (cm *committer) runConn(r *rawConn) {
	for {
		select {
		case <-cm.stop:
			return
		default:
		}
		cm.mu.Lock()
		cm.sent++
		offset := cm.sent
		cm.mu.Unlock()
		sent := time.Now()
		err := r.simpleCommit(cm.group, cm.topic, offset)
		cm.mu.Lock()
		switch {
		case isNetworkError(err):
			cm.broken = append(cm.broken, err.Error())
			cm.mu.Unlock()
			return
		case err != nil:
			cm.errs = append(cm.errs, err.Error())
		default:
			cm.acked, cm.ackedAt = offset, time.Now()
			cm.latencies = append(cm.latencies, time.Since(sent))
			cm.slowest = max(cm.slowest, cm.latencies[len(cm.latencies)-1])
		}
		cm.mu.Unlock()
		time.Sleep(time.Millisecond) // leave CPU for the rest of the test
	}
}

// waitCommit waits until a commit sent after this call is acknowledged.
func (cm *committer) waitCommit(t *testing.T) {
	t.Helper()
	cm.mu.Lock()
	from := cm.sent
	cm.mu.Unlock()
	wait.NoError(t, func() error {
		cm.mu.Lock()
		defer cm.mu.Unlock()
		if cm.acked <= from {
			return fmt.Errorf("%s: no commit since %s (errors: %v, broken connections: %v)", cm.group,
				cm.ackedAt.Format(time.TimeOnly), cm.errs, cm.broken)
		}
		return nil
	})
}

// takeStats returns and resets the slowest commit, the error responses and the connection errors.
func (cm *committer) takeStats() (slowest time.Duration, errors, broken []string) {
	cm.mu.Lock()
	defer cm.mu.Unlock()
	slowest, errors, broken = cm.slowest, cm.errs, cm.broken
	cm.slowest, cm.errs, cm.broken = 0, nil, nil
	return slowest, errors, broken
}

// resetCommitters waits for a new commit from each committer and discards its stats.
func resetCommitters(t *testing.T, all ...*committer) {
	t.Helper()
	for _, cm := range all {
		cm.waitCommit(t)
		cm.takeStats()
	}
}

// checkCommitters waits for a new commit from each committer, and checks that none got an error or lost its
// connection. It returns the slowest commit.
func checkCommitters(t *testing.T, all ...*committer) (pause time.Duration) {
	t.Helper()
	for _, cm := range all {
		cm.waitCommit(t)
	}
	for _, cm := range all {
		slowest, errors, broken := cm.takeStats()
		if len(errors)+len(broken) > 0 {
			t.Errorf("%s got error responses %v and connection errors %v", cm.group, errors, broken)
		}
		pause = max(pause, slowest)
	}
	return pause
}

// checkAckedCommits stops the committers and checks that every running sidecar has their acknowledged offsets.
func checkAckedCommits(t *testing.T, c *lab.Cluster, all ...*committer) {
	t.Helper()
	for _, cm := range all {
		cm.halt()
		for i, s := range runningExcept(c, nil) {
			got, err := dialRaw(t, s.Addr()).committed(cm.group, cm.topic)
			check(t, err)
			if got < cm.acked || got > cm.sent {
				t.Errorf("%s: sidecar %d has offset %d; last acknowledged %d, last sent %d", cm.group,
					i, got, cm.acked, cm.sent)
			}
		}
	}
}

// checkLatency logs the measured latencies next to their goals. It passes the worst to checkTime, with a limit that
// leaves room for a slower machine.
func checkLatency(t *testing.T, what string, times []time.Duration, goalP50, goalWorst, limit time.Duration) {
	t.Helper()
	sorted := slices.Sorted(slices.Values(times))
	p50, worst := sorted[len(sorted)/2], sorted[len(sorted)-1]
	t.Logf("%s: p50 %s (goal %s), worst of %d %s (goal %s)", what, p50.Round(100*time.Microsecond),
		goalP50, len(sorted), worst.Round(100*time.Microsecond), goalWorst)
	checkTime(t, what, worst, limit)
}

// checkTime logs how long something took. The limit applies only with E2E_LONG, where the test is a benchmark that has
// the machine to itself.
func checkTime(t *testing.T, what string, took, limit time.Duration) {
	t.Helper()
	t.Logf("%s: %s (limit %s)", what, took.Round(time.Millisecond), limit)
	if long && took > limit {
		t.Fail()
	}
}
