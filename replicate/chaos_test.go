package replicate

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The chaos test runs a fleet, clients and a seeded nemesis. The nemesis cuts links in one or both directions, resets
// connections, drops and duplicates requests, slows the network, slows or hangs disks, and stops sidecars, which
// restart on new addresses with or without their data. A seed fixes the faults but not goroutine scheduling, so a
// failure may take a few runs to reproduce:
//
//	TEST_SEED=7 go test -run Chaos -count 20 ./replicate
//
// For more seeds and longer runs:
//
//	E2E_LONG=1 go test -run Chaos -timeout 1h ./replicate
const (
	chaosClients = 7 // every other client writes
	chaosKeys    = 3
)

func TestChaosLosesNothingAndHealsByItself(t *testing.T) {
	seeds, sizes, lasting := 2, []int{3, 5}, 30*time.Second
	if os.Getenv("E2E_LONG") != "" {
		seeds, sizes, lasting = 24, []int{3, 4, 5, 3, 5, 3}, 5*time.Minute
	}
	for _, seed := range testseed.Range(testseed.Random(), seeds) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			memnet.Test(t, func(t *testing.T) {
				// The seed also determines the cluster size, so that it fully describes a run.
				newChaos(t, seed, sizes[seed%uint64(len(sizes))], lasting).run()
			})
		})
	}
}

// chaos is one run of the chaos test.
type chaos struct {
	*fleet
	check        *chaosCheck
	seed         uint64
	rnd          *rand.Rand // used by the nemesis
	lasting      time.Duration
	net          *chaosNet
	disks        []*chaosDisk
	slots        []atomic.Pointer[sidecar]
	dirs         []string
	script       []string
	bootstrapped bool
	value        atomic.Int64
}

func newChaos(t *testing.T, seed uint64, size int, lasting time.Duration) *chaos {
	c := &chaos{
		fleet: &fleet{T: t}, check: newChaosCheck(t), seed: seed, rnd: rand.New(rand.NewPCG(seed, 0)), lasting: lasting,
		net: newChaosNet(memnet.Local(t).Network(), size), slots: make([]atomic.Pointer[sidecar], size), dirs: make([]string, size),
	}
	c.observe = c.check.observe
	for range size {
		c.disks = append(c.disks, new(chaosDisk))
	}
	t.Cleanup(func() { // after the sidecars have been stopped
		if t.Failed() || testing.Verbose() {
			t.Logf("to reproduce, run with TEST_SEED=%d E2E_LONG=%q, several times if necessary; injected faults:\n%s",
				seed, os.Getenv("E2E_LONG"), strings.Join(c.script, "\n"))
		}
	})
	return c
}

func (c *chaos) run() {
	t := c.fleet.T
	for i := range c.slots {
		c.start(i)
	}
	wait.For(c.T, "three voters", c.healthy)
	stop := make(chan struct{})
	var clients sync.WaitGroup
	rest := sync.OnceFunc(func() { close(stop); clients.Wait() })
	defer rest()
	defer c.clearFaults()
	for i := range chaosClients {
		clients.Go(func() { c.client(i, stop) })
	}
	for startTime := time.Now(); time.Since(startTime) < c.lasting && !t.Failed(); {
		c.step()
	}
	healing := time.Now()
	wait.For(c.T, "three voters again", c.healthy)
	t.Logf("seed %d: healed in %v", c.seed, time.Since(healing).Round(time.Millisecond))
	rest()
	c.settle()
	c.check.compare(c.liveSidecars())
	c.check.linearizable()
}

// start starts the sidecar of a slot on its existing directory. The first one bootstraps the cluster.
func (c *chaos) start(slot int) {
	c.Helper()
	if c.dirs[slot] == "" {
		c.dirs[slot] = c.TempDir()
	}
	startTime := time.Now()
	c.all = slices.DeleteFunc(c.all, func(s *sidecar) bool { return s.ended() })
	s := c.add(c.dirs[slot], func(_ int, config *Config) {
		config.Fsync = false // power failures are not simulated
		if c.bootstrapped {
			// Always give a join address, even a dead one. Otherwise a node that was never added would bootstrap.
			config.Cluster.Join = append(config.Cluster.Join, "127.0.0.1:1")
		}
		host := c.net.hosts[slot]
		config.Cluster.Net, config.Cluster.Gossip, config.Cluster.Peer = host.Net(), host.IP()+":0", host.IP()+":0"
		config.Cluster.Security.Insecure = true
		config.Cluster.hooks = testHooks{
			wrapTransport: withFaults(chaosFaults{c.net, slot}),
			wrapLogStore:  func(inner raft.LogStore) raft.LogStore { return chaosLog{inner, c.disks[slot]} },
		}
	})
	c.net.name(slot, s.n.ID())
	c.slots[slot].Store(s)
	c.bootstrapped = true
	c.note("started %d in %v", slot, time.Since(startTime).Round(time.Millisecond))
}

// liveSidecars returns the running sidecars.
func (c *chaos) liveSidecars() (all []*sidecar) {
	for i := range c.slots {
		if s := c.slots[i].Load(); s != nil && !s.ended() {
			all = append(all, s)
		}
	}
	return all
}

// by returns the running sidecar with the given ID.
func (c *chaos) by(id raft.ServerID) *sidecar {
	for _, s := range c.liveSidecars() {
		if s.n.ID() == string(id) {
			return s
		}
	}
	return nil
}

// healthy reports whether the latest configuration is committed and has all its voters and standbys, and all are running
// and responding. One of them can then be lost safely, since none is about to be demoted.
func (c *chaos) healthy() bool {
	for _, s := range c.liveSidecars() {
		if r := s.n.runningReplica.Load(); s.active() && r != nil && c.healthyBy(s, r) {
			return true
		}
	}
	return false
}

func (c *chaos) healthyBy(s *sidecar, r *replica) bool {
	if _, leading := r.leadership(); !leading {
		return false
	}
	progress, voters := s.n.membership.progress(), 0
	servers := r.transport.configuration().Servers
	if _, committed := s.n.membership.committedConfiguration(); !slices.Equal(servers, committed.Servers) {
		return false // the previous configuration, which may have only two voters, still applies to the others
	}
	for _, server := range servers {
		other := c.by(server.ID)
		if other == nil || other != s && time.Since(progress[string(server.ID)].lastContact) > contactTimeout/2 {
			return false
		}
		if server.Suffrage == raft.Voter {
			voters++
		}
	}
	return voters == 3 && len(servers) == len(c.slots)
}

// client performs reads or writes sequentially, mostly through a sidecar that believes it is active, rightly or not.
func (c *chaos) client(number int, stop <-chan struct{}) {
	rnd := rand.New(rand.NewPCG(c.seed, uint64(number)+1))
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rnd.IntN(4)) * 40 * time.Millisecond): // coarse, so that clients collide
		}
		all := c.liveSidecars()
		actives := slices.DeleteFunc(slices.Clone(all), func(s *sidecar) bool { return !s.active() })
		if len(actives) == 0 || rnd.IntN(10) == 0 {
			actives = all
		}
		if len(actives) == 0 {
			continue
		}
		s, key := actives[rnd.IntN(len(actives))], fmt.Sprint("k", rnd.IntN(chaosKeys))
		if number%2 == 0 {
			c.check.read(number, s, key)
		} else {
			c.check.write(number, s, c.by, key, fmt.Sprint("v", c.value.Add(1)))
		}
	}
}

// settle performs a final write and reads, then waits until every replica has the active sidecar's data.
func (c *chaos) settle() {
	c.Helper()
	wait.For(c.T, "last write", func() bool {
		value := fmt.Sprint("v", c.value.Add(1))
		c.check.write(0, c.active(), c.by, "last", value)
		wait.For(c.T, "last read", func() bool { return c.check.read(0, c.active(), "last") })
		return c.active().value("last") == value
	})
	for k := range chaosKeys {
		wait.For(c.T, "last reads", func() bool { return c.check.read(0, c.active(), fmt.Sprint("k", k)) })
	}
	last := c.active().value("last")
	for _, s := range c.liveSidecars() {
		wait.For(c.T, "record on every replica", func() bool { return s.value("last") == last })
	}
}

// note adds a line to the record of the run.
func (c *chaos) note(format string, args ...any) {
	c.script = append(c.script, fmt.Sprintf("%8.3fs ", time.Since(c.check.began).Seconds())+fmt.Sprintf(format, args...))
}

// step is one round of the nemesis. It injects at most one process, network and disk fault each, all at once, and then
// lets the cluster recover for a shorter time.
func (c *chaos) step() {
	n := len(c.slots)
	process, network, disk := c.rnd.IntN(8), c.rnd.IntN(14), c.rnd.IntN(6)
	a, b, d := c.rnd.IntN(n), c.rnd.IntN(n-1), c.rnd.IntN(n)
	if b >= a {
		b++
	}
	hold, pause := time.Duration(800+c.rnd.IntN(7200))*time.Millisecond, time.Duration(c.rnd.IntN(1200))*time.Millisecond
	stopped := c.process(process)
	c.network(network, a, b)
	if !slices.Contains(stopped, d) && c.disk(disk, d) {
		hold += hungWriteTimeout
	}
	time.Sleep(hold)
	c.clearDiskFaults()
	if c.rnd.IntN(2) == 0 { // sometimes restart them while the fault is still present
		c.clearFaults()
	}
	for _, slot := range stopped {
		c.start(slot)
	}
	c.clearFaults()
	time.Sleep(pause)
}

// clearFaults clears all network and disk faults.
func (c *chaos) clearFaults() {
	c.net.healAll()
	c.clearDiskFaults()
}

func (c *chaos) clearDiskFaults() {
	for _, d := range c.disks {
		d.set(0, false)
	}
}

// process injects a process fault and returns the slots of the sidecars that it stopped.
func (c *chaos) process(kind int) (stopped []int) {
	n := len(c.slots)
	victim := c.rnd.IntN(n)
	if active := slices.IndexFunc(c.liveSidecars(), (*sidecar).active); active >= 0 && c.rnd.IntN(2) == 0 {
		victim = active
	}
	switch kind {
	case 0: // one
		stopped = []int{victim}
	case 1: // several, perhaps all
		stopped = c.rnd.Perm(n)[:1+c.rnd.IntN(n)]
	case 2, 3: // one permanently, replaced by a new node
		if !c.healthy() {
			return nil
		}
		stopped = []int{victim}
		c.dirs[victim] = ""
	case 4: // the active sidecar resigns
		if s := c.slots[victim].Load(); s != nil {
			s.mu.Lock()
			term := s.term
			s.mu.Unlock()
			c.note("%d resigns term %d", victim, term)
			s.n.Resign(term)
		}
	case 5: // compact its log, so that lagging replicas need a snapshot
		c.snapshot(victim)
	}
	for _, slot := range stopped {
		startTime := time.Now()
		c.slots[slot].Load().stop()
		c.note("stopped %d in %v, with its directory: %v", slot, time.Since(startTime).Round(time.Millisecond), c.dirs[slot] != "")
	}
	return stopped
}

func (c *chaos) snapshot(slot int) {
	r := c.slots[slot].Load().n.runningReplica.Load()
	if r == nil {
		return
	}
	rc := r.raft.ReloadableConfig()
	rc.TrailingLogs = 4
	err := r.raft.ReloadConfig(rc)
	if err == nil {
		err = r.raft.Snapshot().Error()
	}
	c.note("snapshot on %d: %v", slot, err)
}

// network injects a fault between two sidecars, or between one and all others.
func (c *chaos) network(kind, a, b int) {
	lossy := linkFaults{drop: 5 + c.rnd.IntN(40), double: c.rnd.IntN(50)}
	slow := linkFaults{delay: time.Duration(1+c.rnd.IntN(80)) * time.Millisecond}
	cut := linkFaults{cut: true}
	switch kind {
	case 0:
		c.note("%d is cut off", a)
		c.around(a, cut, cut)
	case 1:
		c.note("%d is heard by nobody", a)
		c.around(a, cut, linkFaults{})
	case 2:
		c.note("%d hears nobody", a)
		c.around(a, linkFaults{}, cut)
	case 3:
		c.note("%d does not hear %d", b, a)
		c.net.set(slotLink{a, b}, cut)
	case 4:
		c.note("%d and %d are parted", a, b)
		c.net.set(slotLink{a, b}, cut)
		c.net.set(slotLink{b, a}, cut)
	case 5:
		c.note("%d is slow: %+v", a, slow)
		c.around(a, slow, slow)
	case 6, 7:
		c.note("all ways are lossy: %+v", lossy)
		for i := range c.slots {
			c.around(i, lossy, lossy)
		}
	case 8:
		c.note("connections between %d and %d are reset", a, b)
		c.net.network.Reset(c.net.hosts[a], c.net.hosts[b])
	case 9, 10: // isolate the active sidecar, so that another is elected before it notices
		c.usurp(b)
	case 11: // a majority is cut off from the rest
		side := c.rnd.Perm(len(c.slots))
		half := len(side) / 2
		c.note("%v and %v are parted", side[:half], side[half:])
		for _, x := range side[:half] {
			for _, y := range side[half:] {
				c.net.set(slotLink{x, y}, cut)
				c.net.set(slotLink{y, x}, cut)
			}
		}
	}
}

func (c *chaos) usurp(transferee int) {
	s := c.slots[transferee].Load()
	for i := range c.slots {
		if old := c.slots[i].Load(); i != transferee && old.active() && !s.ended() {
			c.note("%d, which is active, is cut off, and %d stands for election", i, transferee)
			c.around(i, linkFaults{cut: true}, linkFaults{cut: true})
			if r := s.n.runningReplica.Load(); r != nil {
				go r.transport.campaign(r.id) // may block while raft is writing to a hung disk
			}
		}
	}
}

// around sets the faults on all links from and to a slot.
func (c *chaos) around(slot int, from, to linkFaults) {
	for other := range c.slots {
		if other != slot {
			c.net.set(slotLink{slot, other}, from)
			c.net.set(slotLink{other, slot}, to)
		}
	}
}

// disk injects a disk fault and reports whether the disk hangs.
func (c *chaos) disk(kind, slot int) (hangs bool) {
	switch kind {
	case 0:
		slow := time.Duration(5+c.rnd.IntN(100)) * time.Millisecond
		c.note("the disk of %d takes %v", slot, slow)
		c.disks[slot].set(slow, false)
	case 1:
		c.note("the disk of %d hangs", slot)
		c.disks[slot].set(0, true)
		return true
	}
	return false
}
