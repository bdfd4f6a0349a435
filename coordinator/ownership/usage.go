package ownership

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// usePhase is how a group without members is being released.
type usePhase uint8

const (
	inUse             usePhase = iota // it is released after IdleAfter
	longUnused                        // that time had passed before this activation
	refreshing                        // it was idle, and the placeholder joins it to keep its offsets from expiring
	usedByOthers                      // direct consumers or other sidecars keep its upstream offsets current
	checkingExistence                 // it was released before this activation, and may have been deleted upstream
)

// usage decides when an unused group is released. Any use puts the group back in the phase inUse.
type usage struct {
	at    time.Time // when it last had members or a commit
	phase usePhase
}

// touch records that the group was used at the given time.
func (u *usage) touch(at time.Time) { *u = usage{at: at, phase: inUse} }

// isUnused reports whether a group without members is due to be released. If not, the entry is revisited when it is.
func (m *Machine) isUnused(e *entry) bool {
	if e.usage.phase != inUse {
		return true
	}

	if e.claim.phase == queued {
		if m.atClaimLimit(withoutMembers) {
			return m.dueOrRevisit(e, e.usage.at.Add(unclaimedIdleAfter))
		}

		// The limit may be reached while the group waits.
		m.revisitAt(e, m.now.Add(unclaimedIdleAfter/2))
	}
	return m.dueOrRevisit(e, e.usage.at.Add(m.cfg.IdleAfter))
}

// isUnusedImport reports whether a group whose offsets are not mirrored can do without its claim.
func (m *Machine) isUnusedImport(e *entry, info group.Info) bool {
	if m.isMirrored(e.id) || info.InUse || info.Controlled {
		return false
	}
	return m.Owner(e.id).Phase == Local && m.isUnused(e)
}
