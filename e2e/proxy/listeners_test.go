//go:build e2e

package proxy

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// listenerAddrs returns the addresses of the bootstrap listener and of every broker listener in the sidecar's
// metadata.
func listenerAddrs(t *testing.T, s *lab.Sidecar) map[string]string {
	t.Helper()
	all := map[string]string{"bootstrap": s.Addr()}
	meta, err := rig.FetchMetadata(s.Addr(), "")
	rig.Check(t, err)
	for _, b := range meta.Brokers {
		all[fmt.Sprintf("broker-%d", b.NodeID)] = fmt.Sprintf("%s:%d", b.Host, b.Port)
	}
	return all
}

// States of the upstream brokers in which the listeners are tested.
const (
	allBrokersUp     = "all brokers live"
	brokerPaused     = "a broker is stopped"
	brokerDead       = "a broker is dead"
	brokerBlackholed = "a broker's address swallows packets"
	andRestarted     = " and the sidecar restarted"
)

// groupFor returns the group to use for a state and a listener. Each needs its own, because ExerciseGroup deletes it.
func groupFor(state, addr string) string { return state + ", at " + addr }

// precreateGroups commits once for every group that the test will use. A new group has to wait for its upstream
// coordinator, which may be the broker that the test takes down.
func precreateGroups(t *testing.T, s *lab.Sidecar, addrs map[string]string, topic string, states ...string) {
	t.Helper()
	r := rig.DialRaw(t, s.Addr())
	for _, state := range states {
		for _, addr := range addrs {
			wait.NoError(t, func() error { return r.SimpleCommit(groupFor(state, addr), topic, 1) })
		}
	}
}

// checkEveryListener runs ExerciseGroup on a new connection to each listener, in parallel.
func checkEveryListener(t *testing.T, state string, addrs map[string]string, topic string) {
	t.Helper()
	exercise := rig.ExerciseGroupInOutage
	if state == allBrokersUp {
		exercise = rig.ExerciseGroup
	}
	rig.RunPhase(t, state, addrs, func(t *testing.T, addr string) {
		rig.Check(t, exercise(rig.DialRaw(t, addr), groupFor(state, addr), topic))
	})
}

// restartSidecar kills and restarts s, and waits until all addrs accept connections.
func restartSidecar(t *testing.T, s *lab.Sidecar, addrs map[string]string) {
	t.Helper()
	s.Kill()
	rig.Check(t, s.Up())
	for _, addr := range addrs {
		wait.NoError(t, func() error {
			c, err := net.DialTimeout("tcp", addr, time.Second)
			if err == nil {
				_ = c.Close()
			}
			return err
		})
	}
}

// Every listener serves all group requests whether its broker is up, paused, dead or blackholed, and also after the
// sidecar restarts in each of these states.
func TestEveryListenerServesGroupRequests(t *testing.T) {
	k := rig.ThreeBrokers(t)
	s := rig.StartSidecar(t, k)
	name := rig.CreateTopic(t, k, "listeners", 3)
	wait.NoError(t, func() error {
		if n := len(listenerAddrs(t, s)); n != 4 {
			return fmt.Errorf("got %d listeners, want 4", n)
		}
		return nil
	})
	addrs := listenerAddrs(t, s)
	if got := addrs["broker-1"]; got != s.BrokerAddr(1) {
		t.Errorf("broker 1 is advertised at %s, want %s", got, s.BrokerAddr(1))
	}
	addrs["bootstrap, IPv6"] = fmt.Sprintf("[::1]:%d", s.Port)
	precreateGroups(t, s, addrs, name, allBrokersUp, brokerPaused, brokerPaused+andRestarted,
		brokerDead, brokerDead+andRestarted, brokerBlackholed, brokerBlackholed+andRestarted)
	checkEveryListener(t, allBrokersUp, addrs, name)

	victim := k.Brokers[1]
	rig.Check(t, victim.Signal(syscall.SIGSTOP))
	defer func() { _ = victim.Signal(syscall.SIGCONT) }()
	checkEveryListener(t, brokerPaused, addrs, name)
	restartSidecar(t, s, addrs)
	checkEveryListener(t, brokerPaused+andRestarted, addrs, name)
	rig.Check(t, victim.Signal(syscall.SIGCONT))

	victim.Kill()
	checkEveryListener(t, brokerDead, addrs, name)
	restartSidecar(t, s, addrs)
	checkEveryListener(t, brokerDead+andRestarted, addrs, name)
	closeBlackhole := blackhole(t, victim.Port)
	checkEveryListener(t, brokerBlackholed, addrs, name)
	restartSidecar(t, s, addrs)
	checkEveryListener(t, brokerBlackholed+andRestarted, addrs, name)
	closeBlackhole()
	rig.RestoreBrokers(t, k)

	idle := map[string]*rig.RawConn{}
	for which, addr := range addrs {
		idle[which] = rig.DialRaw(t, addr)
		_, err := idle[which].Metadata("") // opens an upstream connection, which the broker will close
		rig.Check(t, err)
	}
	idleFor := 7 * time.Second // the brokers close idle connections after 5s
	if rig.Long {
		idleFor = time.Minute
	}
	time.Sleep(idleFor)
	rig.RunPhase(t, "the connections were idle", idle, func(t *testing.T, r *rig.RawConn) {
		rig.Check(t, rig.ExerciseGroup(r, "group of "+r.RemoteAddr().String(), name))
		_, err := r.Metadata(name)
		rig.Check(t, err)
	})
}

// blackhole makes dials to a port hang, by filling its accept queue so that the kernel drops every SYN. The returned
// function frees the port.
func blackhole(t *testing.T, port int) func() {
	t.Helper()
	syscall.ForkLock.RLock() // macOS has no SOCK_CLOEXEC
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	syscall.CloseOnExec(fd)
	syscall.ForkLock.RUnlock()
	rig.Check(t, err)
	rig.Check(t, syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	rig.Check(t, syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}))
	rig.Check(t, syscall.Listen(fd, 0))
	var conns []net.Conn
	end := func() {
		for _, c := range conns {
			_ = c.Close()
		}
		_ = syscall.Close(fd)
	}
	for range 16 {
		c, err := net.DialTimeout("tcp", fmt.Sprintf("127.0.0.1:%d", port), 300*time.Millisecond)
		if err != nil {
			return end
		}
		conns = append(conns, c)
	}
	t.Fatal("the kernel still accepts connections for a full queue")
	return nil
}

// partitionLeader returns a partition's leader according to the first responsive broker.
func partitionLeader(t *testing.T, k *lab.Kafka, topic string, partition int32) (int32, error) {
	t.Helper()
	for _, b := range k.Brokers {
		if !b.Alive() || isPaused(b) {
			continue
		}
		meta, err := rig.FetchMetadata(b.Addr(), topic)
		if err != nil {
			return -1, err
		}
		for _, p := range meta.Topics[0].Partitions {
			if p.Partition == partition {
				return p.Leader, nil
			}
		}
	}
	return -1, errors.New("no broker responds")
}

// isPaused reports whether a broker is stopped by SIGSTOP.
func isPaused(b *lab.Broker) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", b.Cmd.Process.Pid))
	return err == nil && slices.Contains([]string{"T", "t"}, string(stat[slices.Index(stat, ')')+2]))
}

// A client that knows only the listener of a dead or paused broker learns of the new partition leader within 3s of
// its election, and can produce to it.
func TestDeadBrokersListenerReportsNewLeader(t *testing.T) {
	k := rig.ThreeBrokers(t)
	s := rig.StartSidecar(t, k)
	name := rig.CreateTopic(t, k, "leaders", 3)
	for _, how := range []string{"killed", "stopped"} {
		t.Run(how, func(t *testing.T) {
			rig.RestoreBrokers(t, k)
			wait.NoError(t, func() error { // also waits for the preferred leaders to be in sync again
				_, err := partitionLeader(t, k, name, 0)
				return err
			})
			old, err := partitionLeader(t, k, name, 0)
			rig.Check(t, err)
			addr := listenerAddrs(t, s)[fmt.Sprintf("broker-%d", old)]
			victim := k.Brokers[old-1]
			before := rig.DialRaw(t, addr) // opened while the broker is still up
			_, err = before.Metadata(name)
			rig.Check(t, err)

			if how == "killed" {
				victim.Kill()
			} else {
				rig.Check(t, victim.Signal(syscall.SIGSTOP))
				defer func() { _ = victim.Signal(syscall.SIGCONT) }()
			}
			// Not idempotent: a producer id comes from Kafka's controller, which may be the paused broker.
			cl := rig.NewClient(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()),
				kgo.ProducerLinger(0), kgo.DialTimeout(2*time.Second),
				kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(1))
			var acked atomic.Int64
			cl.Produce(t.Context(), &kgo.Record{Topic: name, Partition: 0, Value: []byte("x")},
				func(_ *kgo.Record, err error) {
					if err == nil {
						acked.Store(time.Now().UnixNano())
					} else {
						t.Errorf("producing: %v", err)
					}
				})
			wait.NoError(t, func() error {
				now, err := partitionLeader(t, k, name, 0)
				if err != nil {
					return err
				}
				if now == old || now < 0 {
					return fmt.Errorf("the leader is %d", now)
				}
				return nil
			})
			elected := time.Now()
			wait.NoError(t, func() error {
				meta, err := rig.FetchMetadata(addr, name)
				if err != nil {
					return err
				}
				if now := meta.Topics[0].Partitions; now[slices.IndexFunc(now, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Partition == 0 })].Leader == old {
					return errors.New("the listener still reports the old leader")
				}
				return nil
			})
			rig.CheckTime(t, "reporting the new leader", time.Since(elected), 3*time.Second)
			limit := 3 * time.Second
			if how == "stopped" {
				limit = 15 * time.Second // the record may be stuck at the paused broker until a timeout
			}
			wait.NoError(t, func() error {
				if acked.Load() == 0 {
					return errors.New("the record is not yet written")
				}
				return nil
			})
			rig.CheckTime(t, "writing to the new leader", time.Unix(0, acked.Load()).Sub(elected), limit)
		})
	}
	rig.RestoreBrokers(t, k)
}

// After kill -9 and a restart with an empty data directory, the listeners have the same ports, so running consumers
// and producers continue.
func TestListenerPortsSurviveDataLoss(t *testing.T) {
	rig.LongOnly(t, "it takes half a minute")
	k := rig.ThreeBrokers(t)
	s := rig.StartSidecar(t, k)
	name := rig.CreateTopic(t, k, "ports", rig.Partitions)
	before := listenerAddrs(t, s)

	g := &rig.Group{Client: rig.AllClients()["franz-go"], Addr: s.Addr(), Topic: name, GroupID: "ports",
		Admin: rig.NewAdmin(t, s.Addr())}
	defer g.KillMembers()
	m := g.Join(t)
	g.WaitAssigned(t, m)
	g.ProduceAndConsume(t, false)
	producer := rig.NewClient(t, s.Addr(), kgo.DefaultProduceTopic(name))
	rig.Check(t, producer.ProduceSync(rig.Context(t), kgo.StringRecord("before")).FirstErr())

	s.Kill()
	rig.Check(t, os.RemoveAll(s.Dir))
	rig.Check(t, os.MkdirAll(s.Dir, 0o755))
	rig.Check(t, s.Up())
	rig.Check(t, producer.ProduceSync(rig.Context(t), kgo.StringRecord("after")).FirstErr())
	wait.NoError(t, func() error {
		if after := listenerAddrs(t, s); fmt.Sprint(after) != fmt.Sprint(before) {
			return fmt.Errorf("listeners were %v, are %v", before, after)
		}
		return nil
	})
	n := len(m.Received())
	rig.Produce(t, s.Addr(), name, 1000, 1100)
	wait.NoError(t, func() error {
		if got := len(m.Received()); got < n+100 {
			return fmt.Errorf("the running consumer received %d more records, want 100", got-n)
		}
		return nil
	})
	rig.WaitCaughtUp(t, g.Admin, "ports", name)
}

// When a broker joins the upstream cluster, its listener is open before the first response that advertises it.
func TestNewBrokerHasListenerBeforeItIsAdvertised(t *testing.T) {
	k := rig.ThreeBrokers(t)
	s := rig.StartSidecar(t, k)
	advertised := map[int32]bool{}
	deadline, result := make(chan struct{}), make(chan error, 1)
	watch := rig.DialRaw(t, s.Addr())
	go func() {
		for {
			select {
			case <-deadline:
				result <- errors.New("broker 4 never appeared in a Metadata response")
				return
			default:
			}
			meta, err := watch.Metadata("")
			if err != nil {
				result <- err
				return
			}
			for _, b := range meta.Brokers {
				if b.NodeID != 4 {
					continue
				}
				c, err := net.DialTimeout("tcp", fmt.Sprintf("%s:%d", b.Host, b.Port), time.Second)
				if err == nil {
					_ = c.Close()
				}
				advertised[b.Port] = true
				result <- err
				return
			}
		}
	}()
	added, err := k.Add()
	rig.Check(t, err)
	defer func() { rig.Check(t, k.Remove(added)) }()
	time.AfterFunc(wait.Timeout, func() { close(deadline) })
	rig.Check(t, <-result)
	if advertised[int32(added.Port)] {
		t.Error("the response advertised the broker's own port")
	}
	rig.Check(t, rig.ExerciseGroup(rig.DialRaw(t, listenerAddrs(t, s)["broker-4"]), "new broker",
		rig.CreateTopic(t, k, "new-broker", 1)))
}
