//go:build e2e && linux

package soak

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// recoveryLimit is how soon after the last fault every partition must have been read up to the present.
const recoveryLimit = 30 * time.Second

func TestSoak(t *testing.T) {
	seed := testseed.One(t, 1)
	length, err := time.ParseDuration(cmp.Or(os.Getenv("SOAK_TIME"), "2m"))
	if err != nil {
		t.Fatalf("SOAK_TIME must be a duration such as 1h: %v", err)
	}
	s := startSystem(t)
	s.logf("TEST_SEED=%d SOAK_TIME=%s", seed, length)
	s.must(wait.Until(s.caughtUp()))
	s.must(s.cluster.WaitSettled(3))

	n := nemesis{system: s, rand: rand.New(rand.NewPCG(seed, 0)), longest: length / 10,
		decks: map[int][]fault{0: quorumLosses}}
	usage := [][]resources{s.measure()}
	var recoveries []time.Duration
	var checked time.Time
	interrupted, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop() // finish the round, or the namespaces and mounts would stay
	for end := time.Now().Add(length); len(recoveries) == 0 || time.Now().Before(end) && interrupted.Err() == nil; {
		s.logf("round %d", len(recoveries)+1)
		s.offsets.startRound()
		n.round(len(recoveries)%3 == 0)
		recoveries = append(recoveries, s.awaitRecovery())
		s.must(s.cluster.WaitSettled(3))
		until := time.Now().Add(-time.Second) // the consumers' last lines may still be on their way
		s.check(errors.Join(s.owners.check(checked, until)...))
		checked, usage = until, append(usage, s.measure())
	}
	s.checkNoLeaks(usage)
	slices.Sort(recoveries)
	s.logf("%d rounds with %d faults; recovery took %s (median) and %s (worst)", len(recoveries), n.faults,
		recoveries[len(recoveries)/2], recoveries[len(recoveries)-1])
	s.logf("checked %d records per group, %d fetched offsets and %d changes of owner",
		s.records.produced.Load()*partitions, s.fetches.Load(), len(s.owners.changes))
	s.logf("%d direct consumers have read records; the quorum was recovered %d times", s.directReaders.Load(),
		s.newClusters.Load()-1)
	if s.fetches.Load() == 0 || len(s.owners.changes) == 0 {
		s.failf("the checks have seen nothing")
	}
}

// nemesis chooses the faults.
type nemesis struct {
	*system
	rand    *rand.Rand
	longest time.Duration   // limits the duration of a fault
	decks   map[int][]fault // what is left of each list, so that every fault is used before one repeats
	faults  int
}

// The longer durations exceed the session timeout, and the 30s after which a claim lapses.
var durations = []time.Duration{time.Second, 3 * time.Second, 6 * time.Second, 12 * time.Second, 12 * time.Second,
	40 * time.Second}

// round injects overlapping faults, and returns once they are undone and the operator's command has succeeded. With
// direct, consumers that bypass the sidecars take the place of that command.
func (n *nemesis) round(direct bool) {
	deck, last, longest := len(faultLists), operations, n.longest
	if direct {
		deck, last, longest = deck+1, directFaults, min(longest, longestWithDirect)
	}
	var faults sync.WaitGroup
	for i, list := range faultLists {
		faults.Go(n.draw(i, list, longest))
	}
	operate, operated := n.draw(deck, last, longest), make(chan struct{})
	n.background.Go(func() { defer close(operated); operate() })
	faults.Wait()
	n.logf("the faults have ended")
	select {
	case <-operated:
	case <-time.After(slices.Max(durations) + 2*recoveryLimit):
		n.explain()
		n.must(errors.New("the operator's command has not succeeded, or a direct consumer has read nothing"))
	}
}

// draw returns a function that injects the list's next fault after a short delay. With probability 1/4, it returns a
// function that does nothing.
func (n *nemesis) draw(i int, list []fault, longest time.Duration) func() {
	if n.rand.IntN(4) == 0 {
		return func() {}
	}
	if len(n.decks[i]) == 0 {
		n.decks[i] = shuffled(n.rand, list)
	}
	next, delay := n.decks[i][0], time.Duration(n.rand.Int64N(int64(4*time.Second)))
	n.decks[i] = n.decks[i][1:]
	n.faults++
	f := &injection{n.system, rand.New(rand.NewPCG(n.rand.Uint64(), 0)), min(pick(n.rand, durations), longest)}
	return func() {
		time.Sleep(delay)
		n.logf("  %s (%s)", next.name, f.duration)
		if err := next.inject(f); err != nil {
			n.failf("%s: %v", next.name, err)
		}
	}
}

// caughtUp returns a check that every group has processed a record that is produced from now on, and all before it,
// and that every sidecar has accepted a commit.
func (s *system) caughtUp() func() error {
	since, end := time.Now(), int(s.records.produced.Load())+1
	return func() (err error) {
		for _, g := range groups {
			for p := range int32(partitions) {
				err = errors.Join(err, s.records.checkReached(groupPartition{g.name, p}, end))
			}
		}
		for _, p := range s.pods {
			if p.lastProbe.Load() < since.UnixNano() {
				err = errors.Join(err, fmt.Errorf("%s has accepted no commit", p.name))
			}
		}
		return err
	}
}

// awaitRecovery waits until all groups have caught up, and returns how long that took.
func (s *system) awaitRecovery() time.Duration {
	start, caughtUp := time.Now(), s.caughtUp()
	late := false
	s.must(wait.Until(func() error { // more rounds are useful if it is merely slow
		err := caughtUp()
		if err != nil && !late && time.Since(start) > recoveryLimit {
			late = true
			s.failf("no recovery within %s: %v", recoveryLimit, err)
			s.explain()
		}
		return err
	}))
	took := time.Since(start).Round(100 * time.Millisecond)
	s.logf("recovered in %s", took)
	return took
}

// explain writes the sidecars' view of each group to the log.
func (s *system) explain() {
	for _, g := range groups {
		out, _ := s.pods[0].Admin("groups", "explain", "-v", g.name) // on failure, the output says why
		s.log.Print("explain: ", out)
	}
}

// leakMetrics are the resources that must not grow.
var leakMetrics = [...]string{"go_goroutines", "process_open_fds", "go_memstats_heap_inuse_bytes"}

// resources has one sidecar's values of leakMetrics.
type resources [len(leakMetrics)]float64

func (s *system) measure() []resources {
	all := make([]resources, len(s.pods))
	for i, p := range s.pods {
		for j, name := range leakMetrics {
			s.must(wait.Until(func() (err error) {
				all[i][j], err = p.Metric(name)
				return err
			}))
		}
	}
	s.log.Printf("test: %s are %.0f", leakMetrics, all)
	return all
}

// checkNoLeaks fails if, throughout the last third of the rounds, some sidecar uses a quarter more than any did in the
// first third. It compares across sidecars because their needs depend on their roles, which change.
func (s *system) checkNoLeaks(rounds [][]resources) {
	third := (len(rounds) + 2) / 3
	for j, name := range leakMetrics {
		var peaks []float64 // by round
		for _, sidecars := range rounds {
			peaks = append(peaks, slices.MaxFunc(sidecars, func(a, b resources) int { return cmp.Compare(a[j], b[j]) })[j])
		}
		early, late := slices.Max(peaks[:third]), slices.Min(peaks[len(peaks)-third:])
		s.logf("%s: %.0f at first, %.0f at last", name, early, late)
		if late > 1.25*early {
			s.failf("%s keeps growing: %.0f", name, peaks)
		}
	}
}
