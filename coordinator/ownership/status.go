package ownership

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
)

const (
	unprotectedAfter = 15 * time.Second // with members and without a claim; making one takes 3 s
	unwrittenAfter   = 15 * time.Second // how long a write may be overdue before Conflict reports it
	MaxLoggedGroups  = 20               // that are unprotected because of the claim limit
	maxListedGroups  = 100              // in the status

	// ClaimLimitReached is the reason why a group is unprotected if no claim is left for it.
	ClaimLimitReached = "the limit on upstream claims is reached"
)

// Status summarizes all groups.
type Status struct {
	// Totals since the activation began.
	Imports, MirroredOffsets, ClaimsLost int64
	ChangedAt                            time.Time // when offsets last changed; zero if they have not

	Tracked int // groups that the Machine is working on
	Claimed int
	Health
}

// Health counts the groups that need attention. It is updated once a second.
type Health struct {
	Blocked             int // not served because others have them upstream
	Troubled            int // whose offsets do not reach the upstream cluster
	Waiting             int // for an import that keeps failing
	ServedWithoutImport int // likewise, but served from their local offsets meanwhile
	Kept                int // not mirrored because the upstream cluster denies access to their topics
	Denied              int // refused or not mirrored, for lack of ACLs on the group
	NoLogin             int // likewise, for lack of a login
	Unprotected         int // with members but no claim

	Lag             time.Duration // the age of the oldest unwritten change
	SomeUnprotected []Unprotected // the first by name; must not be modified
}

// Unprotected is a group with members in the sidecars that a direct consumer could join upstream.
type Unprotected struct {
	Group string `json:"group"`
	Why   string `json:"why"` // why it has no claim
}

// protection tracks whether a group has members but no claim. It is updated once a second.
type protection struct {
	missing    period
	whyMissing string // "" until the group is reported as unprotected
}

// Status returns the summary of all groups. It takes constant time.
func (m *Machine) Status() Status {
	status := m.status
	status.Tracked = len(m.entries)
	status.Claimed = m.claims.inPhase[held]
	return status
}

// IsUnprotected reports whether a group has members but no claim.
func (m *Machine) IsUnprotected(id string) bool {
	e := m.entries[id]
	return e != nil && e.protection.whyMissing != ""
}

// updateStatus updates the Health. It returns how many groups are unused and about to be released.
func (m *Machine) updateStatus() (dormant int) {
	var health Health
	var unprotected []Unprotected
	for _, e := range m.entries {
		m.countObstacle(&health, e)
		health.Lag = max(health.Lag, e.sync.behind.length(m.now))

		// A group that is stuck does not count as dormant, or such groups could keep the backlog from moving.
		if e.obstacle.trouble != "" {
			health.Troubled++
		} else if e.usage.phase != inUse && !e.obstacle.isLasting() {
			dormant++
		}

		m.updateProtection(e)
		if why := e.protection.whyMissing; why != "" {
			unprotected = append(unprotected, Unprotected{Group: e.id, Why: why})
		}
	}

	slices.SortFunc(unprotected, func(a, b Unprotected) int { return cmp.Compare(a.Group, b.Group) })
	health.Unprotected = len(unprotected)
	health.SomeUnprotected = slices.Clone(unprotected[:min(len(unprotected), maxListedGroups)])
	m.status.Health = health

	beyondLimit := slices.DeleteFunc(unprotected, func(u Unprotected) bool { return u.Why != ClaimLimitReached })
	m.logOverLimit(beyondLimit)
	return dormant
}

// countObstacle adds a group to the count for its obstacle, if it has one that needs attention.
func (m *Machine) countObstacle(health *Health, e *entry) {
	o := &e.obstacle
	switch {
	case o.isReportedAsBlocked():
		health.Blocked++
	case o.kind == denied && o.denial == probation && !m.isUsed(e.id):
		// A Read has succeeded, and no Write will follow that could end the probation.
	case o.kind == denied && api.NeedsLogin(o.err):
		health.NoLogin++
	case o.lacksAccess():
		health.Denied++
	case o.kind == denied:
		health.Kept++
	case m.isImportFailing(e) && m.canServeFromLocalOffsets(e.id):
		health.ServedWithoutImport++
	case m.isImportFailing(e):
		health.Waiting++
	}
}

// isImportFailing reports whether a group's import has failed for long enough to be logged, and has done so recently.
func (m *Machine) isImportFailing(e *entry) bool {
	o := &e.obstacle
	return !o.isLasting() && o.reported && o.err != nil && m.now.Sub(o.last) < ErrorGap
}

// canServeFromLocalOffsets reports whether a group's requests go ahead while its import is failing.
func (m *Machine) canServeFromLocalOffsets(id string) bool {
	return !m.Owner(id).Transactional() && m.mayServeUnread(id, m.importOf(id)) && !m.fetchesTimeOut(id)
}

// lacksClaim reports whether a group has local members but no claim. While the last sidecar stops, that is intended.
func (m *Machine) lacksClaim(e *entry) bool {
	if e.claim.isHeld() || m.lifecycle == releasing {
		return false
	}
	return m.state.Info(e.id).InUse && !m.Owner(e.id).Phase.IsUpstream()
}

func (m *Machine) updateProtection(e *entry) {
	if !m.lacksClaim(e) {
		e.protection = protection{}
		return
	}

	e.protection.missing.begin(m.now)
	e.protection.whyMissing = m.whyUnprotected(e)
}

// whyUnprotected returns why a group with members has no claim, or "" if it may be about to get it.
func (m *Machine) whyUnprotected(e *entry) string {
	switch {
	case e.obstacle.kind == denied:
		return "the upstream cluster denies the sidecars access: " + e.obstacle.err.Error()
	case e.claim.phase == queued && m.atClaimLimit(withMembers):
		return ClaimLimitReached
	case e.protection.missing.length(m.now) < unprotectedAfter:
		return ""
	case e.obstacle.trouble != "":
		return e.obstacle.trouble
	case e.claim.rejection != nil:
		return e.claim.rejection.Error()
	case e.retry.err != nil:
		return e.retry.err.Error()
	}
	return "its claim is pending"
}

// overLimit is what has been logged about the groups beyond the claim limit.
type overLimit struct {
	named []string
	count int
}

// logOverLimit logs the groups that are unprotected because of the claim limit. Other reasons are logged where they
// arise.
func (m *Machine) logOverLimit(all []Unprotected) {
	logged := &m.overLimit
	for _, u := range all {
		if len(logged.named) < MaxLoggedGroups && !slices.Contains(logged.named, u.Group) {
			logged.named = append(logged.named, u.Group)
			m.log(slog.LevelError, "claim limit reached, group is unprotected", u.Group, "held", m.cfg.MaxClaims,
				"hint", "a consumer that bypasses the sidecars could join the group upstream "+
					"and read the same partitions")
		}
	}

	// Further groups are only counted, each time that their number has doubled.
	if len(all) > MaxLoggedGroups && len(all) > 2*logged.count {
		logged.count = len(all)
		m.logWithoutGroup(slog.LevelError, "claim limit reached, more groups are unprotected",
			"groups", len(all), "hint", "'offset-sidecar status' and /metrics list them")
	}

	if len(all) == 0 && len(logged.named) > 0 {
		*logged = overLimit{}
		m.logWithoutGroup(slog.LevelInfo, "claim limit no longer leaves groups unprotected")
	}
}

// IsReleased reports whether the sidecars have released a group, so that its local offsets may be outdated.
func (m *Machine) IsReleased(id string) bool { return m.importOf(id).isReleased() }

// AnyTopic returns an upstream topic, other than the given one, in which some group has offsets, or "".
func (m *Machine) AnyTopic(except string) string {
	for id := range m.entries {
		committed, _ := m.state.GroupTopics(id)
		for _, name := range committed {
			if _, partitions, _ := m.cfg.Topics.Topic(name); partitions > 0 && name != except {
				return name
			}
		}
	}
	return ""
}
