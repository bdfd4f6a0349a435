//go:build e2e && linux

package soak

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// fault injects a fault, and undoes it before it returns.
type fault struct {
	name   string
	inject func(*injection) error
}

// injection is one use of a fault.
type injection struct {
	*system
	rand     *rand.Rand
	duration time.Duration
}

// quorumLosses last until the cluster has been recovered. Every run starts with them.
var quorumLosses = []fault{
	{"lose a majority, whose disks return late", func(f *injection) error { return f.loseMajority(false) }},
	{"lose a majority with its disks", func(f *injection) error { return f.loseMajority(true) }},
}

// A round takes at most one fault from each list.
var faultLists = [][]fault{
	{
		{"kill the active sidecar", func(f *injection) error { return f.killSidecars(f.restartableActive()) }},
		{"kill a majority of the sidecars", func(f *injection) error { return f.killSidecars(f.pods[1:]...) }},
		quorumLosses[0],
		quorumLosses[1],
		{"pause the active sidecar", func(f *injection) error { return f.pause(f.active().Process) }},
		{"isolate the active sidecar", func(f *injection) error { return f.isolatePods(true, f.active()) }},
		{"isolate two sidecars", func(f *injection) error { return f.isolatePods(true, f.somePods(2)...) }},
		{"drop what the active sidecar sends", func(f *injection) error { return f.isolatePods(false, f.active()) }},
		{"fill two disks", (*injection).fillDisks},
		{"lose a sidecar with its disk", (*injection).loseSidecar},
		{"roll out new pods", (*injection).roll},
		{"scale down and up", func(f *injection) error { return f.withoutPods(f.somePods(2+f.rand.IntN(2)), f.wait) }},
	},
	{
		{"kill a broker", (*injection).killBroker},
		{"pause a broker", func(f *injection) error { return f.pause(pick(f.rand, f.kafka.Brokers).Process) }},
		{"isolate a broker", func(f *injection) error {
			return f.cut(true, []*lab.Namespace{pick(f.rand, f.kafka.Brokers).Namespace()}, f.network.Namespaces)
		}},
		{"cut the sidecars off from the brokers", func(f *injection) error {
			return f.cut(true, f.network.Namespaces[podCount:], f.network.Namespaces[:podCount])
		}},
		{"drop a broker's responses", func(f *injection) error {
			broker := pick(f.rand, f.kafka.Brokers).Namespace()
			return f.cut(false, []*lab.Namespace{broker}, f.network.Namespaces[:podCount])
		}},
	},
	{
		{"kill consumers", (*injection).killMembers},
		{"pause consumers", (*injection).pauseMembers},
		{"isolate consumers", (*injection).isolateMembers},
		{"delay group responses", func(f *injection) error {
			return f.disturbResponses(func() error { time.Sleep(rand.N(2 * time.Second)); return nil })
		}},
		{"drop group responses", func(f *injection) error { return f.disturbResponses(func() error { return errDropped }) }},
	},
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

func shuffled[T any](r *rand.Rand, all []T) []T {
	all = slices.Clone(all)
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

func (f *injection) wait() { time.Sleep(f.duration) }

// somePods returns n pods that may restart.
func (f *injection) somePods(n int) []*pod { return shuffled(f.rand, f.pods[1:])[:n] }

// active returns the active sidecar's pod, or any pod during an election.
func (f *injection) active() *pod {
	active, _ := f.cluster.Active()
	return f.pods[max(slices.Index(f.cluster.Sidecars, active), 0)]
}

// restartableActive is like active, but never returns the first pod. It pauses that one until another is elected.
func (f *injection) restartableActive() *pod {
	if f.active() == f.pods[0] {
		_ = f.pods[0].Signal(syscall.SIGSTOP)
		time.Sleep(3 * time.Second)
		_ = f.pods[0].Signal(syscall.SIGCONT)
		time.Sleep(time.Second) // for it to learn that it was replaced; if it was not, any pod will do
	}
	return f.pods[max(slices.Index(f.pods, f.active()), 1)]
}

func (f *injection) killSidecars(pods ...*pod) error {
	for _, p := range pods {
		p.Kill()
	}
	f.wait()
	return f.startSidecars(pods...)
}

func (f *injection) loseMajority(withDisks bool) (err error) {
	before := f.newClusters.Load()
	for _, p := range f.pods[1:] {
		p.Kill()
	}
	if withDisks { // the replacements may arrive before the recovery
		f.wait()
		for _, p := range f.pods[1:] {
			err = errors.Join(err, p.Wipe(), f.startSidecars(p))
		}
	}
	err = errors.Join(err, wait.Until(func() error {
		if f.newClusters.Load() == before {
			return errors.New("no sidecar has recovered the cluster")
		}
		return nil
	}))
	if !withDisks {
		f.wait()
		err = errors.Join(err, f.startSidecars(f.pods[1:]...))
	}
	return err
}

func (f *injection) loseSidecar() error {
	p := f.restartableActive()
	p.Kill()
	f.wait()
	return errors.Join(p.Wipe(), f.startSidecars(p))
}

func (f *injection) roll() error {
	for _, p := range f.somePods(podCount - 1) {
		if err := f.withoutPods([]*pod{p}, func() {}); err != nil {
			return err
		}
	}
	return nil
}

func (f *injection) fillDisks() error {
	for _, p := range slices.Compact([]*pod{f.active(), pick(f.rand, f.pods)}) {
		name := filepath.Join(p.disk, "filler")
		defer os.Remove(name)
		if err := os.WriteFile(name, make([]byte, diskSize), 0o600); !errors.Is(err, syscall.ENOSPC) {
			return fmt.Errorf("the disk of %s is not full: %v", p.name, err)
		}
	}
	f.wait()
	return nil
}

func (f *injection) pause(processes ...*lab.Process) error {
	for _, p := range processes {
		_ = p.Signal(syscall.SIGSTOP) // a consumer may have just exited
		defer p.Signal(syscall.SIGCONT)
	}
	f.wait()
	return nil
}

// isolatePods drops what these sidecars send to the others, and with bothWays also what they receive.
func (f *injection) isolatePods(bothWays bool, pods ...*pod) error {
	var isolated []*lab.Namespace
	for _, p := range pods {
		isolated = append(isolated, p.Namespace)
	}
	return f.cut(bothWays, isolated, f.network.Namespaces[:podCount])
}

// cut drops the packets from each sender to each receiver that is not a sender.
func (f *injection) cut(bothWays bool, senders, receivers []*lab.Namespace) error {
	each := func(change func(from, to *lab.Namespace) error) (err error) {
		for _, from := range senders {
			for _, to := range receivers {
				if slices.Contains(senders, to) {
					continue
				}
				if err = errors.Join(err, change(from, to)); bothWays {
					err = errors.Join(err, change(to, from))
				}
			}
		}
		return err
	}
	err := each(f.network.Drop)
	f.wait()
	return errors.Join(err, each(f.network.Allow))
}

func (f *injection) killBroker() error {
	b := pick(f.rand, f.kafka.Brokers)
	b.Kill()
	f.wait()
	if err := b.Start(); err != nil {
		return err
	}
	f.follow(b.Name, b.Process, func(string) {})
	return f.kafka.Ready()
}

// eachVictim calls inject for one member of each group, at the same time and with the member locked.
func (f *injection) eachVictim(inject func(*member) error) error {
	var running sync.WaitGroup
	for _, members := range f.members {
		m := pick(f.rand, members)
		running.Go(func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			f.check(inject(m))
		})
	}
	running.Wait()
	return nil
}

func (f *injection) killMembers() error {
	return f.eachVictim(func(m *member) error {
		f.stopMember(m, 0)
		f.wait()
		return f.startMember(m)
	})
}

func (f *injection) pauseMembers() error {
	return f.eachVictim(func(m *member) error { return f.pause(m.process) })
}

// isolateMembers delays all traffic of one member of each group until the fault ends.
func (f *injection) isolateMembers() error {
	var victims []string
	for _, members := range f.members {
		victims = append(victims, pick(f.rand, members).name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), f.duration)
	defer cancel()
	return f.withInterference(func(e *lab.Exchange) error {
		if slices.Contains(victims, e.ClientID) {
			<-ctx.Done()
		}
		return nil
	})
}

// disturbResponses calls disturb for a fifth of the responses to group requests.
func (f *injection) disturbResponses(disturb func() error) error {
	return f.withInterference(func(e *lab.Exchange) error {
		if e.Response != nil && slices.Contains(groupRequests, e.Key) && rand.IntN(5) == 0 {
			f.log.Printf("%s: the response to %s is disturbed", e.ClientID, e.Key.Name())
			return disturb()
		}
		return nil
	})
}

func (f *injection) withInterference(i interference) error {
	f.interference.Store(&i)
	defer f.interference.Store(nil)
	f.wait()
	return nil
}
