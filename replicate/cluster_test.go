package replicate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// sidecar drives a Node as the coordinator would, on its own goroutine. It receives events and, while active, appends
// what the test requests.
type sidecar struct {
	*testing.T
	dir     string
	config  Config
	n       *Node
	appends chan *appendCall
	done    chan struct{}
	observe func(*sidecar, Event) // if set, called before each event is handled

	mu    sync.Mutex
	term  uint64 // the term in which it is active, or 0
	state map[string]string
}

// appendCall is a request to append one entry. done receives nil once the entry is applied and stored.
type appendCall struct {
	records []Record
	done    chan error
	index   uint64 // raft index; valid once done has received nil

	sequence uint64
	stored   bool // no need to wait for a Stored event
}

var (
	errNotActive = errors.New("not active")             // nothing was appended
	errUnknown   = errors.New("the outcome is unknown") // the entry may have been appended
)

func startSidecar(t *testing.T, c Config, observe func(*sidecar, Event)) *sidecar {
	t.Helper()
	s := &sidecar{
		T:       t,
		dir:     c.Dir,
		config:  c,
		observe: observe,
		appends: make(chan *appendCall),
		done:    make(chan struct{}),
		state:   map[string]string{},
	}
	n, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	s.n = n
	go s.run()
	t.Cleanup(func() {
		if t.Failed() {
			s.logStatus()
		}
		s.stop()
	})
	return s
}

// logStatus logs the sidecar's status and raft configuration, or the error that stopped it.
func (s *sidecar) logStatus() {
	if !s.ended() {
		latest, index, _ := s.n.store.Membership()
		s.Logf("%s: %+v; configuration at index %d: %v", s.n.ID(), s.n.Status(), index, latest.Servers)
	} else if err := s.n.Err(); err != nil {
		s.Logf("%s has stopped: %v", s.n.ID(), err)
	}
}

// stop stops the sidecar. Its peers see a crash, but the store is flushed.
func (s *sidecar) stop() {
	if err := s.n.Close(); err != nil {
		s.Error(err)
	}
	<-s.done
}

func (s *sidecar) run() {
	defer close(s.done)
	a := &activation{sidecar: s}
	defer a.fail()
	for {
		var entries chan<- Entry
		var offer Entry
		appends := s.appends
		if a.next != nil {
			entries, offer, appends = s.n.Entries(), *a.next, nil
		}
		select {
		case entries <- offer:
			a.next = nil
		case call := <-appends:
			a.take(call)
		case e, open := <-s.n.Events():
			if !open {
				return
			}
			if s.observe != nil {
				s.observe(s, e)
			}
			a.handle(e)
		}
	}
}

// activation is run's state for the active term.
type activation struct {
	*sidecar
	term, sequence, stored uint64
	queue                  []*appendCall // pending calls, in order
	next                   *Entry        // the next entry to propose
}

// fail ends the term.
func (a *activation) fail() {
	for _, call := range a.queue {
		call.done <- errUnknown
	}
	a.queue, a.next, a.term = nil, nil, 0
	a.set(0)
}

func (a *activation) take(call *appendCall) {
	if a.term == 0 {
		call.done <- errNotActive
		return
	}
	a.sequence++
	call.sequence = a.sequence
	a.queue = append(a.queue, call)
	a.next = &Entry{Term: a.term, Sequence: a.sequence, Records: call.records}
}

func (a *activation) handle(e Event) {
	switch e.Kind {
	case Reset:
		a.fail()
		a.reload()
	case Applied:
		a.apply(e.Records)
		for _, call := range a.queue {
			if e.Term == a.term && call.sequence == e.Sequence {
				call.index, call.stored = e.Index, e.Stored
			}
		}
		a.settle()
	case Stored:
		if e.Term == a.term {
			a.stored = max(a.stored, e.Index)
			a.settle()
		}
	case Active:
		a.fail()
		a.term, a.sequence, a.stored = e.Term, 0, 0
		a.set(e.Term)
	case Inactive, Failed, Ignored:
		if e.Term != a.term {
			return
		}
		a.fail()
		if e.Kind != Inactive {
			a.n.Resign(e.Term)
		}
	}
}

// settle completes the calls whose entries are applied and stored.
func (a *activation) settle() {
	a.queue = slices.DeleteFunc(a.queue, func(call *appendCall) bool {
		settled := call.index > 0 && (call.stored || call.index <= a.stored)
		if settled {
			call.done <- nil
		}
		return settled
	})
}

func (s *sidecar) set(term uint64) {
	s.mu.Lock()
	s.term = term
	s.mu.Unlock()
	if s.n.membership != nil {
		s.n.Announce(term != 0, term)
	}
}

func (s *sidecar) active() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.term != 0
}

func (s *sidecar) reload() {
	state := map[string]string{}
	if err := s.n.Latest(func(r Record) error { state[string(r.Key)] = string(r.Value); return nil }); err != nil {
		s.Error(err)
	}
	s.mu.Lock()
	s.state = state
	s.mu.Unlock()
}

func (s *sidecar) apply(records []Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range records {
		if r.Value == nil {
			delete(s.state, string(r.Key))
		} else {
			s.state[string(r.Key)] = string(r.Value)
		}
	}
}

func (s *sidecar) value(key string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state[key]
}

// append appends one record and waits for it.
func (s *sidecar) append(ctx context.Context, key, value string) error {
	return s.call(ctx, &appendCall{records: []Record{{Partition: 0, Key: []byte(key), Value: []byte(value)}}, done: make(chan error, 1)})
}

// call appends an entry and returns the result. errNotActive guarantees that nothing was appended.
func (s *sidecar) call(ctx context.Context, call *appendCall) error {
	select {
	case s.appends <- call:
	case <-s.done:
		return errNotActive
	case <-ctx.Done():
		return errNotActive
	}
	select {
	case err := <-call.done:
		return err
	case <-ctx.Done():
		return errUnknown
	}
}

// fleet is an in-process cluster that communicates over loopback, which is fake in memnet.Test.
type fleet struct {
	*testing.T
	all     []*sidecar
	observe func(*sidecar, Event)
	log     syncbuf.Buffer // shared by all sidecars; printed if the test fails
}

func newFleet(t *testing.T, n int, change func(i int, c *Config)) *fleet {
	t.Helper()
	f := &fleet{T: t}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(f.log.String())
		}
	})
	for range n {
		f.add(t.TempDir(), change)
	}
	return f
}

// add starts a sidecar that joins the existing ones. The first one bootstraps the cluster.
func (f *fleet) add(dir string, change func(i int, c *Config)) *sidecar {
	f.Helper()
	c := testConfig(dir)
	if c.Logger == nil {
		c.Logger = slog.New(slog.NewTextHandler(&f.log, &slog.HandlerOptions{Level: slog.LevelDebug})).With("sidecar", len(f.all))
	}
	// Use a unique cluster name, because another fleet, in any process, may reuse real ports.
	name := fmt.Sprint(f.Name(), "-", os.Getpid())
	c.Cluster = &ClusterConfig{Name: name, Gossip: "127.0.0.1:0", Peer: "127.0.0.1:0", MaxVoters: 3, Net: memnet.Net(f.T)}
	for _, s := range f.all {
		if !s.ended() {
			c.Cluster.Join = append(c.Cluster.Join, s.n.GossipAddr())
		}
	}
	if change != nil {
		change(len(f.all), &c)
	}
	s := startSidecar(f.T, c, f.observe)
	f.all = append(f.all, s)
	return s
}

func (s *sidecar) ended() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// roles counts the running sidecars by the role that each reports.
func (f *fleet) roles() map[string]int {
	roles := map[string]int{}
	for _, s := range f.all {
		if !s.ended() {
			roles[s.n.Status().Role]++
		}
	}
	return roles
}

// active waits for an active sidecar and returns it.
func (f *fleet) active() *sidecar {
	f.Helper()
	var found *sidecar
	wait.For(f.T, "active sidecar", func() bool {
		for _, s := range f.all {
			if !s.ended() && s.active() {
				found = s
				return true
			}
		}
		return false
	})
	return found
}

// put appends through the active sidecar, retrying until it succeeds.
func (f *fleet) put(key, value string) {
	f.Helper()
	wait.For(f.T, "append of "+key, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		return f.active().append(ctx, key, value) == nil
	})
}

// stopped stops s, gracefully if leave is set and otherwise like a crash.
func (f *fleet) stopped(s *sidecar, leave bool) {
	f.Helper()
	if leave {
		ctx, cancel := context.WithTimeout(context.Background(), wait.Timeout)
		defer cancel()
		if err := s.n.Leave(ctx); err != nil {
			f.Fatal(err)
		}
	}
	s.stop()
}

// awaitRoles waits until the running sidecars have the given role counts.
func (f *fleet) awaitRoles(voters, standbys, forwarders int) {
	f.Helper()
	wait.For(f.T, fmt.Sprintf("%d voters, %d standbys and %d forwarders", voters, standbys, forwarders), func() bool {
		r := f.roles()
		return r[RoleVoter] == voters && r[RoleStandby] == standbys && r[RoleForwarder] == forwarders
	})
}

// awaitViewOfActive waits until n's gossip view has the active sidecar. The view can lag behind raft, and a node that
// sees no peer does not ask to be removed.
func (f *fleet) awaitViewOfActive(n *Node) {
	f.Helper()
	wait.For(f.T, "gossip to show the active sidecar", func() bool { return n.membership.alive(f.active().n.ID()) })
}

// replaced crashes a voter that is not active and waits until it has been replaced.
func (f *fleet) replaced() (victim *sidecar) {
	f.Helper()
	voters := f.roles()[RoleVoter]
	for _, s := range f.all {
		if s.n.Status().Role == RoleVoter && !s.active() {
			victim = s
		}
	}
	f.stopped(victim, false)
	wait.For(f.T, "dead voter to be replaced", func() bool {
		return f.roles()[RoleVoter] == voters && f.configuration()[victim.n.ID()] == ""
	})
	return victim
}

// configuration returns the roles in the active sidecar's raft configuration.
func (f *fleet) configuration() map[string]string {
	found := map[string]string{}
	for _, m := range f.active().n.Members() {
		if m.Role == RoleVoter || m.Role == RoleStandby {
			found[m.ID] = m.Role
		}
	}
	return found
}

func TestThreeSidecarsBecomeVoters(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		for i := range 20 {
			f.put(fmt.Sprint("key", i), "value")
		}
		for _, s := range f.all {
			wait.For(t, "record on every replica", func() bool { return s.value("key19") == "value" })
		}
	})
}

func TestFailoverLosesNothing(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("before", "1")
		f.stopped(f.active(), false)
		f.put("after", "2")
		if got := f.active().value("before"); got != "1" {
			t.Fatalf("before is %q", got)
		}
	})
}

func TestTwoSidecarsAreAVoterAndAStandby(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 2, nil)
		wait.For(t, "voter and standby", func() bool { r := f.roles(); return r[RoleVoter] == 1 && r[RoleStandby] == 1 })
		f.put("key", "value")
		wait.For(t, "record on the standby", func() bool { return f.all[0].value("key") == "value" && f.all[1].value("key") == "value" })
	})
}

// A leaving replica does not wait for nodes with --role client, which cannot replace it.
func TestClientRoleOnlyForwards(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 4, func(i int, c *Config) {
			if i == 1 || i == 2 {
				c.Dir, c.Cluster.RequestedRole = "", RoleClient
			}
		})
		f.awaitRoles(1, 1, 2) // the last to join is the standby
		f.put("key", "value")
		wait.For(t, "clients to know who is active", func() bool {
			_, one, _ := f.all[1].n.Active()
			_, other, _ := f.all[2].n.Active()
			return one == f.all[0].n.ID() && other == one
		})
		f.stopped(f.all[3], true)
		f.stopped(f.all[0], true)
		f.awaitRoles(0, 0, 2)
	})
}

// This includes the vote of a leader that is not an anchor, which transfers leadership first.
func TestAnchorsReplaceOtherVoters(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		f.awaitRoles(3, 0, 0)
		f.put("key", "value")
		for range 3 {
			f.add(t.TempDir(), func(_ int, c *Config) { c.Cluster.RequestedRole = RoleAnchor })
		}
		wait.For(t, "three anchors with a vote", func() bool {
			return !slices.ContainsFunc(f.all[3:], func(s *sidecar) bool { return s.n.Status().Role != RoleVoter }) && f.roles()[RoleVoter] == 3
		})
		f.put("another", "value")
		if got := f.active().value("key"); got != "value" {
			t.Errorf("the value written earlier is now %q", got)
		}
	})
}

func TestSixSidecarsHaveThreeVotersTwoStandbysAndOneForwarder(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 6, nil)
		f.awaitRoles(3, 2, 1)
		f.put("key", "value")
		wait.For(t, "everyone to know who is active", func() bool {
			active := f.active().n.ID()
			for _, s := range f.all {
				if _, node, _ := s.n.Active(); node != active {
					return false
				}
			}
			return true
		})
		f.replaced()
		f.awaitRoles(3, 2, 0)
	})
}

func TestExactlyOneExpectedNodeBootstraps(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, func(i int, c *Config) { c.Cluster.BootstrapExpect = 3 })
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		id := f.all[0].n.Status().ClusterID
		for _, s := range f.all {
			if got := s.n.Status().ClusterID; got != id || id == "" {
				t.Fatalf("cluster ids %q and %q", id, got)
			}
		}
	})
}

func TestClusterShrinksToOneAndReadmitsNodes(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("key", "value")
		var dirs []string
		for _, s := range f.all[:2] { // the first is the active one
			f.stopped(s, true)
			dirs = append(dirs, s.dir)
			f.put("key", "value of those who stay")
		}
		last := f.all[2]
		wait.For(t, "cluster of one", func() bool { return len(f.configuration()) == 1 && f.configuration()[last.n.ID()] == RoleVoter })
		for _, dir := range dirs {
			f.add(dir, nil)
		}
		wait.For(t, "three voters again", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("another", "value")
		for _, s := range f.all[2:] {
			wait.For(t, "record on every replica", func() bool { return s.value("another") == "value" })
		}
	})
}

func TestAWipedMemberComesBackAsANewNode(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("key", "value")
		old := f.all[1]
		f.stopped(old, false)
		fresh := f.add(t.TempDir(), nil)
		wait.For(t, "new voter in the old one's place", func() bool {
			c := f.configuration()
			return c[fresh.n.ID()] == RoleVoter && c[old.n.ID()] == "" && len(c) == 3
		})
		wait.For(t, "copy", func() bool { return fresh.value("key") == "value" })
	})
}

func TestClusterReformsAfterRestartOnNewAddresses(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("key", "value")
		old := f.all
		for _, s := range old {
			f.stopped(s, false)
		}
		f.all = nil
		for _, s := range old { // each binds port 0 and so gets new ports
			f.add(s.dir, nil)
		}
		f.put("another", "value")
		for _, s := range f.all {
			wait.For(t, "record on every replica", func() bool { return s.value("key") == "value" && s.value("another") == "value" })
		}
	})
}
