package ownership

import (
	"maps"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// migration is the state of a group's migration that is not replicated.
type migration struct {
	// The current phase.
	since    time.Time // when it began, this activation first saw it, or an adoption's outage ended
	evicted  period    // a handover's last member has left
	polledAt time.Time // when the upstream members were last listed
	awaited  string    // the upstream members that an adoption waits for
	mixed    bool      // the upstream KIP-848 group has classic members
	warned   bool      // a warning about the delay has been logged

	hasStarts bool // a handover has looked up its starts (starts.go)

	postponed postponement // postponed.go
	watch     memberWatch
	excessive excessiveMember // limits.go

	// The outcome of the last migration.
	failure          error // why it was cancelled
	failedAt         time.Time
	adoptedAt        time.Time
	configWarning    string    // why it did not copy all of the group's configuration, and how to fix that
	unstartedWarning string    // where it may have skipped records
	warnedAt         time.Time // of either
}

// keepUntil returns until when the state of a migration that has ended is still reported, or delays an adoption.
func (s *migration) keepUntil() time.Time {
	until := later(s.failedAt, s.warnedAt).Add(DeniedFor)
	until = later(until, s.watch.relayedAt.Add(ClaimSession))
	until = later(until, s.excessive.keepUntil())
	return later(until, s.watch.upstreamAt.Add(AdoptAfter))
}

// enterPhase forgets what the previous phase was waiting for.
func (s *migration) enterPhase(owner Owner, now time.Time) {
	s.since = now
	s.polledAt = time.Time{}
	s.awaited = ""
	s.warned = false
	s.hasStarts = false
	s.postponed.late = nil
	s.watch.restart()

	// HandoverTimeout starts in the phase Returning, and continues in Writing.
	if owner.Phase != Writing {
		s.evicted.end()
	}
	if owner == (Owner{Upstream, DirectMembers}) {
		s.watch.upstreamAt = now
	}
}

// completeAdoption forgets all about earlier migrations.
func (s *migration) completeAdoption(now time.Time) {
	*s = migration{adoptedAt: now, unstartedWarning: s.unstartedWarning, warnedAt: s.warnedAt}
}

func (s *migration) noteEvicted(now time.Time) { s.evicted.begin(now) }

// noteUpstreamMembers records who an adoption waits for.
func (s *migration) noteUpstreamMembers(g *UpstreamGroup) {
	s.awaited = strings.Join(g.Members, ", ")
	s.mixed = g.HasClassicMembers
}

func (s *migration) noteFailure(err error, now time.Time) {
	s.failure = err
	s.failedAt = now
}

func (s *migration) noteConfigWarning(warning string, now time.Time) {
	s.configWarning = warning
	s.warnedAt = now
}

func (s *migration) noteUnstarted(warning string, now time.Time) {
	s.unstartedWarning = warning
	s.warnedAt = now
}

// clearOutcome keeps an operator from taking the last migration's outcome for that of a new one.
func (s *migration) clearOutcome() {
	s.failure = nil
	s.configWarning = ""
	s.unstartedWarning = ""
}

// memberWatch tracks which members of a group with the reason DirectMembers connect through the sidecars.
type memberWatch struct {
	upstreamAt time.Time            // when this activation left the group to the upstream cluster
	relayed    map[string]time.Time // by member id: when it last came through the sidecars
	relayedAt  time.Time            // the latest of those
	allRelayed period               // all members have, and the group is stable
	someDirect period               // some member has not
	stalled    string               // the stalled members that the adoption waits for
	unstarted  string               // the partitions in which it waits for an offset
	excess     *group.Excess        // the limit that keeps it from starting
	neededAt   time.Time            // when a join was last rejected until the group is adopted
}

// noteRelayed records a member's request. Clients choose the ids, so their number and size are limited.
func (w *memberWatch) noteRelayed(member string, now time.Time) {
	w.relayedAt = now

	if w.relayed == nil {
		w.relayed = map[string]time.Time{}
	}
	if len(w.relayed) < maxRelayedMembers && len(member) <= maxImportedID {
		w.relayed[member] = now
	}
}

// noteMembers compares the group's members with the relayed ones, and forgets those that have left.
func (w *memberWatch) noteMembers(g *UpstreamGroup, now time.Time) {
	relayedMembers := map[string]bool{}
	for _, id := range g.MemberIDs {
		if _, isRelayed := w.relayed[id]; isRelayed {
			relayedMembers[id] = true
		}
	}

	// The description may be older than a member's join, after which it sends nothing for a while.
	maps.DeleteFunc(w.relayed, func(id string, heardAt time.Time) bool {
		return !relayedMembers[id] && now.Sub(heardAt) >= DirectMemberGrace
	})

	if len(relayedMembers) == len(g.Members) {
		w.someDirect.end()
	} else {
		w.someDirect.begin(now)
	}
}

// startCountdown starts the wait of AdoptAfter, unless it is running.
func (w *memberWatch) startCountdown(now time.Time) { w.allRelayed.begin(now) }

func (w *memberWatch) stopCountdown() { w.allRelayed.end() }

// restart goes back to waiting for all members to use the sidecars.
func (w *memberWatch) restart() {
	w.stopCountdown()
	w.stalled = ""
	w.unstarted = ""
	w.excess = nil
}

func (w *memberWatch) noteStalled(names []string) { w.stalled = phrase.ShortList(names, ", ") }

// hasDirectMember reports whether some member has had time to come through a sidecar, and has not.
func (w *memberWatch) hasDirectMember(now time.Time) bool {
	return w.someDirect.length(now) >= DirectMemberGrace
}

// hasSilentMember reports whether some member has sent nothing since DirectMemberGrace before the adoption became due.
// That member may be dead, and adopting would leave all partitions unread until its session expires. A member that dies
// after that point is not detected.
func (w *memberWatch) hasSilentMember() bool {
	since := w.allRelayed.since.Add(AdoptAfter - DirectMemberGrace)
	for _, heardAt := range w.relayed {
		if heardAt.Before(since) {
			return true
		}
	}
	return false
}
