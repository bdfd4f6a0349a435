package ownership_test

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// simOffsets is how many different offsets are committed. With so few, rewinds often return to the base.
const simOffsets = 8

// TestSimulationOfRecovery commits and rewinds at random, and then recovers the cluster from a replica that may lack the
// last records. The group may lose its ACLs before that, and get them back at any time afterwards. In each partition:
//
//   - A replica that was in sync keeps its offset.
//   - So does one whose group was denied, if the upstream offset is still the base.
//   - Otherwise, a rewind that has reached the upstream cluster is kept, as far back as the log goes.
//   - No offset goes further back than either side has it, or out of range because of a rewind that is only assumed.
//     The range of a partition without a leader is unknown, until it gets one.
//   - Both sides end with the same offset, even if one partition never gets a leader.
func TestSimulationOfRecovery(t *testing.T) {
	runSeeds(t, 5000, func(s *simulation) {
		c := s.sidecar
		for p := range simPartitions {
			s.highest[p] = simOffsets
			s.commitAtRandom(p)
		}
		s.run(10 * time.Second)

		replicated := len(c.log)
		c.describeDenied = s.chance(50)
		for range 12 {
			if s.chance(5) {
				c.deniedUntil = s.now.Add(time.Hour)
			}
			s.commitAtRandom(s.IntN(simPartitions))
			s.run(s.upTo(300 * time.Millisecond))
		}

		replica, recovery := c.lose(replicated)
		upstream := s.upstreamOffsets()
		s.upstream.logStart = s.Int64N(simOffsets)
		s.upstream.leaderless[s.IntN(simPartitions)] = s.chance(30)
		c.recoverAndFailOver(recovery)

		for p := range simPartitions {
			s.checkRecovered(p, replica, recovery, upstream[p])
		}

		if p := slices.Index(s.upstream.leaderless[:], true); p >= 0 {
			s.checkReturnOfLeader(p, replica)
		}
	})
}

// checkReturnOfLeader elects a leader for a partition. Its offset may then only rise to the start of the log, and
// must do so if the recovery has taken it back to the base.
func (s *simulation) checkReturnOfLeader(p int, replica *group.State) {
	before := s.offset(s.sidecar.state, p)
	base := replica.Bases(simGroup)[s.partition(p)]
	wasAssumed := before == base.Stored && before < s.offset(replica, p)

	s.upstream.leaderless[p] = false
	s.run(time.Minute)

	got, mirrored := s.offset(s.sidecar.state, p), s.offset(s.upstream.state, p)
	want := max(before, s.upstream.logStart)
	if got == before && !wasAssumed {
		want = before
	}
	if got != want || mirrored != want {
		s.fatalf("with a leader, partition %d is at %d locally and %d upstream, want %d", p, got, mirrored, want)
	}
}

func (s *simulation) commitAtRandom(p int) {
	offsets := []group.Offset{{Partition: s.partition(p), Offset: s.Int64N(simOffsets)}}
	s.logf("committing %v", offsets)
	s.sidecar.handle("tool", simCommit(ownership.Claim{Generation: -1}, nil, offsets), func(kmsg.Response) {})
}

// lose ends the cluster. It returns the surviving replica, which has at least the given number of log entries, and what
// package recovery finds out about it.
func (c *simSidecar) lose(entries int) (*group.State, ownership.Recovery) {
	c.deactivate()
	c.run(ownership.ClaimSession + simTimeout)

	recovery := ownership.Recovery{Cluster: "recovered", MayLag: c.chance(80)}
	if recovery.MayLag {
		c.replicated = entries + c.IntN(len(c.log)-entries+1)
		c.log = c.log[:c.replicated]
	}
	recovery.Denied = ownership.Denials{simGroup: {"another-topic"}, "another-group": {simTopic}}
	if c.during(c.deniedUntil) {
		recovery.Denied[simGroup] = append(recovery.Denied[simGroup], simTopic)
	}

	replica := simNewCoordinator(0).state
	for _, r := range slices.Concat(c.log...) {
		replica.Apply(r)
	}
	return replica, recovery
}

// recoverAndFailOver activates the survivor, and then a peer that knows of the recovery only from the log.
func (c *simSidecar) recoverAndFailOver(recovery ownership.Recovery) {
	if c.during(c.deniedUntil) {
		c.deniedUntil = c.now.Add(c.upTo(4 * time.Second))
	}
	for p := range c.unmirrored {
		c.unmirrored[p] = true
	}

	c.recovery = recovery
	c.activate(true)
	c.run(100*time.Millisecond + c.upTo(2*time.Second))

	c.recovery = ownership.Recovery{}
	c.failOver()
	c.run(ownership.DeniedFor + time.Minute)
}

// checkRecovered checks a partition's offset, given the replica and the upstream offset at the time of the loss.
func (s *simulation) checkRecovered(p int, replica *group.State, recovery ownership.Recovery, upstream int64) {
	got, survived := s.offset(s.sidecar.state, p), s.offset(replica, p)
	logStart := s.upstream.logStart
	if s.upstream.leaderless[p] {
		logStart = 0
	}
	base := replica.Bases(simGroup)[s.partition(p)]
	isAtBase := upstream == base.Stored || upstream == base.Sent
	isPrivate := isAtBase && slices.Contains(recovery.Denied[simGroup], simTopic)

	lowest, highest := min(survived, upstream), max(upstream, logStart)
	if isPrivate || !recovery.MayLag {
		lowest, highest = survived, survived
	} else if isAtBase {
		lowest = min(survived, highest)
	}

	mirrored := s.offset(s.upstream.state, p)
	if got < lowest || got > highest || mirrored != got {
		s.fatalf("partition %d is at %d locally and %d upstream, want %d to %d; the replica had %d with the base %+v, "+
			"upstream had %d, and the log starts at %d",
			p, got, mirrored, lowest, highest, survived, base, upstream, logStart)
	}
}
