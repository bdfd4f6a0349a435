//go:build e2e

package limits

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Failover time does not grow with the number of offsets, because every replica keeps them in memory. The test uses
// 40,000 offsets, or a million in the long form.
func TestTheActiveSidecarIsKilledOrAskedToStopWithManyOffsets(t *testing.T) {
	const perGroup = 100
	groups, rounds := 400, 1
	if rig.Long {
		groups, rounds = 10_000, 3
	}
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	name := rig.CreateTopic(t, k, "many", perGroup)
	start := time.Now()
	commitManyOffsets(t, c, name, groups, perGroup)
	t.Logf("%d offsets committed in %s", groups*perGroup, time.Since(start).Round(time.Second))
	all := rig.StartCommitters(t, name, c.Sidecars...)
	var killed, stopped []time.Duration
	for range rounds {
		killed = append(killed, measureFailover(t, c, all, func(victim *lab.Sidecar) { victim.Kill() }))
		stopped = append(stopped, measureFailover(t, c, all, func(victim *lab.Sidecar) {
			code, err := victim.Terminate()
			if rig.Check(t, err); code != 0 {
				t.Errorf("exit status %d", code)
			}
		}))
	}
	rig.CheckTime(t, "pause when the active sidecar is killed", slices.Max(killed), 5*time.Second)
	rig.CheckTime(t, "slowest commit when the active sidecar steps down", slices.Max(stopped), 3*time.Second)
	rig.CheckAckedCommits(t, c, all...)
	for _, g := range []int{0, groups / 2, groups - 1} {
		rig.CheckOffsetEverywhere(t, c, manyGroup(g), name, int64(g))
	}
}

// measureFailover stops and restarts the active sidecar, and returns the slowest commit at the others.
func measureFailover(t *testing.T, c *lab.Cluster, all []*rig.Committer, stop func(*lab.Sidecar)) time.Duration {
	t.Helper()
	rig.Check(t, c.WaitSettled(3))
	for _, s := range c.Sidecars {
		waitLoaded(t, s)
	}
	rig.Check(t, c.WaitSettled(3))
	victim := rig.ActiveSidecar(t, c)
	for i, s := range c.Sidecars {
		t.Logf("sidecar %d, active %v: %d MB, %s of CPU time", i, s == victim, residentMB(t, s), cpuTime(t, s))
	}
	rig.ResetCommitters(t, all...)
	stop(victim)
	survivors := slices.DeleteFunc(slices.Clone(all), func(cm *rig.Committer) bool { return cm.Sidecar == victim })
	pause := rig.CheckCommitters(t, survivors...)
	start := time.Now()
	rig.Check(t, victim.Up())
	t.Logf("restarted in %s", time.Since(start).Round(time.Millisecond))
	return pause
}

func manyGroup(g int) string { return fmt.Sprintf("many-%d", g) }

// commitManyOffsets commits every partition of a topic in the given number of groups. The offset is the group's
// number.
func commitManyOffsets(t *testing.T, c *lab.Cluster, topic string, groups, partitions int) {
	t.Helper()
	todo := make(chan int)
	var mu sync.Mutex
	var failed error
	var clients sync.WaitGroup
	for i := range 12 {
		clients.Go(func() {
			if err := commitGroupsFrom(todo, c.Sidecars[i%len(c.Sidecars)].Addr(), topic, partitions); err != nil {
				mu.Lock()
				failed = errors.Join(failed, err)
				mu.Unlock()
				for range todo {
				}
			}
		})
	}
	for g := range groups {
		todo <- g
	}
	close(todo)
	clients.Wait()
	rig.Check(t, failed)
}

func commitGroupsFrom(todo <-chan int, addr, topic string, partitions int) error {
	conn, err := net.DialTimeout("tcp", addr, 2*time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	r := &rig.RawConn{Conn: conn}
	for g := range todo {
		req := rig.CommitRequest(manyGroup(g), topic, int64(g))
		first := req.Topics[0].Partitions[0]
		for p := range partitions - 1 {
			next := first
			next.Partition = int32(p + 1)
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, next)
		}
		resp, err := r.RoundTrip(req, wait.Timeout)
		if err != nil {
			return err
		}
		for _, p := range resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions {
			if p.ErrorCode != 0 {
				return fmt.Errorf("%s, partition %d: error %d", req.Group, p.Partition, p.ErrorCode)
			}
		}
	}
	return nil
}

// waitLoaded waits until a sidecar has finished loading its state from the store.
func waitLoaded(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	wait.NoError(t, func() error {
		stacks, err := s.Stacks()
		if err == nil && strings.Contains(stacks, "(*Coordinator).rebuild") {
			err = errors.New("the sidecar is still loading its state")
		}
		return err
	})
}

// residentMB returns a sidecar's resident memory.
func residentMB(t *testing.T, s *lab.Sidecar) int {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.Cmd.Process.Pid))
	rig.Check(t, err)
	_, rest, _ := strings.Cut(string(status), "VmRSS:")
	kb, err := strconv.Atoi(strings.Fields(rest)[0])
	rig.Check(t, err)
	return kb / 1000
}

// cpuTime returns the user and system time that a sidecar has used.
func cpuTime(t *testing.T, s *lab.Sidecar) time.Duration {
	t.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", s.Cmd.Process.Pid))
	rig.Check(t, err)
	fields := strings.Fields(string(stat)[strings.LastIndexByte(string(stat), ')')+1:])
	user, err1 := strconv.Atoi(fields[11])
	system, err2 := strconv.Atoi(fields[12])
	rig.Check(t, errors.Join(err1, err2))
	return time.Duration(user+system) * 10 * time.Millisecond // USER_HZ is 100
}
