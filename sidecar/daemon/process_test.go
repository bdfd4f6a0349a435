package daemon

import (
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Even after a preStop hook that times out, shutdown fits in the 30 s grace period of Kubernetes.
func TestStoppingStaysWithinTheGracePeriod(t *testing.T) {
	const never = 56 * 365 * 24 * time.Hour
	for _, c := range []struct{ maxDrain, sinceHook, want time.Duration }{
		{25 * time.Second, never, 25 * time.Second},
		{25 * time.Second, time.Minute, 25 * time.Second},
		{25 * time.Second, 10 * time.Second, 15 * time.Second},
		{25 * time.Second, 26 * time.Second, 3 * time.Second},
		{5 * time.Second, 10 * time.Second, 5 * time.Second},
		{time.Second, 26 * time.Second, time.Second},
		{time.Minute, never, time.Minute},
		{time.Minute, 10 * time.Second, 50 * time.Second},
	} {
		if got := drainTimeout(c.maxDrain, c.sinceHook); got != c.want {
			t.Errorf("--max-drain %s, %s after the hook started: %s, want %s", c.maxDrain, c.sinceHook, got, c.want)
		}
	}
}

// The only sidecar has no successor when SIGTERM arrives. Its replacement joins while a client is still connected.
func TestSidecarStepsDownForPeerThatJoinsDuringDrain(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		process := serve(t, t.TempDir(), kafka.Addrs())
		old := process.sidecar(t)
		client, err := memnet.Net(t).Connect(t.Context(), "tcp", old.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		wait.For(t, "the client is connected", func() bool { return old.proxy.Clients() == 1 })
		var stopping sync.WaitGroup
		stopping.Go(func() { process.stop(t) })
		wait.For(t, "the sidecar drains", old.draining.Load)

		next := serve(t, t.TempDir(), kafka.Addrs(), old.node().GossipAddr()).sidecar(t)
		wait.For(t, "the replacement has a replica", func() bool {
			return next.node().Status().Role != replicate.RoleForwarder
		})
		_ = client.Close()
		stopping.Wait()
		wait.For(t, "the replacement is active", func() bool { return next.coordinator().Status().Active })
	})
}

// A peer that gets a leadership transfer late starts an election, perhaps while the leader is releasing its groups.
func TestElectionDuringStopLeavesNoGroupClaimed(t *testing.T) {
	t.Parallel()
	memnet.Run(t, "one sidecar", func(t *testing.T) { testElectionDuringStop(t, 1) })
	memnet.Run(t, "three sidecars", func(t *testing.T) { testElectionDuringStop(t, 3) })
}

func testElectionDuringStop(t *testing.T, size int) {
	kafka := startKafka(t)
	cmdtest.Produce(t, kafka.Addrs()[0], "orders", 0, 2)
	var processes []*testProcess
	var sidecars []*Sidecar
	var join []string
	for range size {
		p := serve(t, t.TempDir(), kafka.Addrs(), join...)
		processes, sidecars = append(processes, p), append(sidecars, p.sidecar(t))
		join = []string{sidecars[0].node().GossipAddr()}
	}
	wait.For(t, "all are voters", func() bool {
		return !slices.ContainsFunc(sidecars, func(s *Sidecar) bool { return s.node().Status().Role != replicate.RoleVoter })
	})
	upstream := cmdtest.Client(t, kafka.Addrs()[0])
	claimed := func() bool {
		described, err := (&kmsg.DescribeGroupsRequest{Groups: []string{"billing"}}).RequestWith(t.Context(), upstream)
		if err != nil {
			t.Fatal(err)
		}
		return len(described.Groups[0].Members) > 0
	}
	cmdtest.CommitAndFetch(t, sidecars[0].Addr(), "billing", "orders", 1)
	wait.For(t, "the group is claimed", claimed)

	var interrupted atomic.Bool
	kafka.Cluster.ControlKey(kmsg.LeaveGroup.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		if req.(*kmsg.LeaveGroupRequest).Group != "billing" {
			return nil, nil, false
		}

		// If no sidecar is active, an overloaded machine has already caused the election.
		for _, s := range sidecars {
			if status := s.coordinator().Status(); status.Active {
				s.node().Resign(status.Term)
				select {
				case <-status.Changed:
				case <-t.Context().Done():
				}
				break
			}
		}
		interrupted.Store(true)
		return nil, errors.New("the request is lost"), true // kfake now drops this function
	})
	var stopping sync.WaitGroup
	for _, p := range processes {
		stopping.Go(func() { p.stop(t) })
	}
	stopping.Wait()
	var logs string
	for _, p := range processes {
		logs += p.log.String() + "\n"
	}
	if !interrupted.Load() || claimed() || strings.Contains(logs, "may not have been released") {
		t.Errorf("interrupted: %v, still claimed: %v\n%s", interrupted.Load(), claimed(), logs)
	}
}

// On a full disk the database waits for space.
func TestSignalInterruptsHangingOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signals, exited := make(chan os.Signal, 1), make(chan int, 1)
		p := &Process{Signals: signals, Exit: func(code int) { exited <- code }}
		signals <- syscall.SIGTERM
		code := exit.OK
		_, _ = p.openInterruptibly(slog.New(slog.DiscardHandler), func() (*Sidecar, error) {
			code = <-exited
			return nil, nil
		})
		if code != exit.Failed {
			t.Errorf("exit code = %d, want %d", code, exit.Failed)
		}
	})
}
