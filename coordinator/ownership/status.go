package ownership

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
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
	Kept                int // served without upstream offsets because there is no __consumer_offsets
	Denied              int // likewise, for lack of ACLs
	NoLogin             int // likewise, for lack of a login
	Unprotected         int // with members but no claim

	Lag             time.Duration // the age of the oldest unwritten change
	SomeUnprotected []Unprotected // the first by name; must not be modified
}

// Unprotected is a group with members in the sidecars that a direct consumer could join upstream.
type Unprotected struct {
	Group string `json:"group"`
	Why   string `json:"why"`
}

// protection tracks whether a group has members but no claim. It is updated once a second.
type protection struct {
	missing    period
	whyMissing string // "" until the group is reported as unprotected
}

// Status returns the summary of all groups. It takes constant time.
func (m *Machine) Status() Status {
	m.status.Tracked, m.status.Claimed = len(m.entries), m.claims.inPhase[held]
	return m.status
}

// IsUnprotected reports whether a group has members but no claim.
func (m *Machine) IsUnprotected(id string) bool {
	e := m.entries[id]
	return e != nil && e.protection.whyMissing != ""
}

// updateStatus updates the Health. It returns how many groups are unused and about to be released.
func (m *Machine) updateStatus() (dormant int) {
	var h Health
	var unprotected []Unprotected
	for _, e := range m.entries {
		switch o := &e.obstacle; {
		case o.isReportedAsBlocked():
			h.Blocked++
		case o.kind == denied && o.denial == probation && !m.isUsed(e.id): // a Read succeeded, and no Write will follow
		case o.kind == denied && api.NeedsLogin(o.err):
			h.NoLogin++
		case o.kind == denied && api.IsDenied(o.err):
			h.Denied++
		case o.kind == denied:
			h.Kept++
		case m.isWaiting(e) && m.canServeFromLocalOffsets(e.id):
			h.ServedWithoutImport++
		case m.isWaiting(e):
			h.Waiting++
		}
		if e.obstacle.trouble != "" {
			h.Troubled++
		} else if e.usage.phase != inUse && !e.obstacle.isLasting() {
			dormant++
		}
		h.Lag = max(h.Lag, e.sync.behind.length(m.now))
		if e.protection.whyMissing = m.whyUnprotected(e); e.protection.whyMissing != "" {
			unprotected = append(unprotected, Unprotected{e.id, e.protection.whyMissing})
		}
	}
	slices.SortFunc(unprotected, func(a, b Unprotected) int { return cmp.Compare(a.Group, b.Group) })
	h.Unprotected = len(unprotected)
	h.SomeUnprotected = slices.Clone(unprotected[:min(h.Unprotected, maxListedGroups)])
	m.status.Health = h
	m.logOverLimit(slices.DeleteFunc(unprotected, func(u Unprotected) bool { return u.Why != ClaimLimitReached }))
	return dormant
}

func (m *Machine) isWaiting(e *entry) bool {
	o := &e.obstacle
	return !o.isLasting() && o.reported && o.err != nil && m.now.Sub(o.last) < ErrorGap
}

// canServeFromLocalOffsets reports whether a group's requests go ahead while its import is failing.
func (m *Machine) canServeFromLocalOffsets(id string) bool {
	return !m.Owner(id).Transactional() && m.hasNewestOffsets(id, m.importOf(id)) && !m.fetchesTimeOut(id)
}

// lacksClaim reports whether a group has local members but no claim. While the last sidecar stops, that is intended.
func (m *Machine) lacksClaim(e *entry) bool {
	if e.claim.isHeld() || m.lifecycle == releasing {
		return false
	}
	return m.state.Info(e.id).InUse && !m.Owner(e.id).Phase.IsUpstream()
}

// whyUnprotected returns why a group with members has no claim, or "" if it needs none or is about to get it.
func (m *Machine) whyUnprotected(e *entry) string {
	c := &e.claim
	if c.isHeld() || m.lifecycle == releasing || !m.state.Info(e.id).InUse || m.Owner(e.id).Phase.IsUpstream() {
		e.protection.missing.end()
		return ""
	}
	e.protection.missing.begin(m.now)
	switch err := cmp.Or(c.rejection, e.retry.err); {
	case e.obstacle.kind == denied:
		return "the upstream cluster denies the sidecars access: " + e.obstacle.err.Error()
	case c.phase == queued && m.atClaimLimit(withMembers):
		return ClaimLimitReached
	case e.protection.missing.length(m.now) < unprotectedAfter:
		return ""
	case e.obstacle.trouble != "":
		return e.obstacle.trouble
	case err != nil:
		return err.Error()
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
	switch {
	case len(all) > MaxLoggedGroups && len(all) > 2*logged.count:
		logged.count = len(all)
		m.out.Logs = append(m.out.Logs, Log{slog.LevelError, "claim limit reached, more groups are unprotected",
			[]any{"groups", len(all), "hint", "'offset-sidecar status' and /metrics list them"}})
	case len(all) == 0 && len(logged.named) > 0:
		*logged = overLimit{}
		m.out.Logs = append(m.out.Logs, Log{slog.LevelInfo, "claim limit no longer leaves groups unprotected", nil})
	}
}

// Conflict is what keeps the sidecars from sharing a group with the upstream cluster.
type Conflict struct {
	Denied   bool   `json:"denied"`              // the sidecars lack ACLs for it
	NoLogin  bool   `json:"no_login,omitempty"`  // it is denied because the sidecar has no upstream login
	Occupied bool   `json:"occupied"`            // it has members upstream, so the sidecars do not serve it
	Held     bool   `json:"held"`                // those are other sidecars
	HeldBy   string `json:"held_by,omitempty"`   // the one that holds their claim
	HeldHint string `json:"held_hint,omitempty"` // the fix
	Refused  string `json:"refused"`             // why classic consumers cannot join it; empty if they can
	Trouble  string `json:"trouble"`             // why its offsets do not reach the upstream cluster, if they should

	Waiting     bool      `json:"waiting,omitempty"`     // its requests fail because its upstream offsets cannot be read
	Unprotected string    `json:"unprotected,omitempty"` // why it has members but no claim
	UsedBy      string    `json:"used_by,omitempty"`     // its members upstream that bypass the sidecars
	SeenAt      time.Time `json:"seen_at,omitzero"`      // when those members, or the other sidecars, were last seen

	Exclusive string `json:"exclusive,omitempty"` // why its claim keeps direct consumers out
	Parked    string `json:"parked,omitempty"`    // the direct consumers that wait for a handover

	AdoptionAwaits string `json:"adoption_awaits,omitempty"` // the stalled members that its adoption waits for

	Deleting       bool   `json:"deleting,omitempty"`        // it is deleted, but not yet upstream
	MigrationError string `json:"migration_error,omitempty"` // why its last migration failed, if that was recent
}

// Conflict returns the conflict of a group, or the zero value.
func (m *Machine) Conflict(now time.Time, id string) Conflict {
	e := m.entries[id]
	m.now = now
	if e == nil {
		return Conflict{}
	}
	o, owner := &e.obstacle, m.Owner(id)
	c := Conflict{Occupied: o.isReportedAsBlocked(), Trouble: o.trouble, Unprotected: e.protection.whyMissing}
	if e.migration.failure != nil && now.Sub(e.migration.failedAt) < DeniedFor {
		c.MigrationError = e.migration.failure.Error()
	}
	if e.claim.isHeld() && owner.Phase == Local && m.Mode(id) != Off {
		c.Exclusive = m.whyExclusive(id)
		if e.claim.hasWaitingConsumers() {
			c.Exclusive, c.Parked = m.whyParked(e), phrase.ShortList(e.claim.waiting, ", ")
		}
	}
	c.AdoptionAwaits = e.migration.watch.stalled
	c.Deleting = m.importOf(id).state == deleting && m.isMirrored(id) && !m.state.Info(id).Exists
	if o.hasReaders() {
		if c.SeenAt = o.last; o.kind != otherSidecars {
			c.UsedBy = phrase.ShortList(o.group.Members, ", ")
		}
		if o.err != nil {
			c.Trouble = fmt.Sprintf("the sidecars cannot check whether the group's other members have left (%v): %s",
				o.err, HintFor(o.err))
		}
	}
	switch unwritten := e.sync.behind.length(now); {
	case o.kind == denied && api.IsDenied(o.err) && (m.isDenied(e) || m.state.Info(id).InUse): // also during a retry
		c.Denied, c.NoLogin = true, api.NeedsLogin(o.err)
		if !c.NoLogin && m.requiresImport(id) {
			c.Waiting, c.Trouble = true, importRequired.Error()
		}
	case m.isDenied(e) && owner.Transactional():
		c.Waiting, c.Trouble = true, "the upstream cluster does not return the group's offsets: "+o.err.Error()
	case m.isDenied(e):
		c.Trouble = fmt.Sprintf("%s (%v)", unmirroredHint(o.err), o.err)
	case m.isWaiting(e) && m.canServeFromLocalOffsets(id):
		c.Trouble = cmp.Or(c.Trouble,
			fmt.Sprintf("the upstream cluster cannot be read (%v); the sidecars keep serving the group", o.err))
	case m.isWaiting(e):
		c.Waiting = true
		c.Trouble = cmp.Or(c.Trouble, fmt.Sprintf("the group's offsets cannot be imported from the upstream cluster "+
			"(%v): %s", o.err, m.waitingHint(id)))
	case c.Occupied && o.kind == otherSidecars:
		c.Held, c.HeldBy, c.HeldHint = true, strings.Join(o.group.Members, ", "), o.group.shareHint()
	case c.Occupied && o.kind == otherType:
		c.Refused, c.Occupied = o.group.conflict(), o.group.Type == api.ConsumerGroup // else members are not the obstacle
		if !c.Occupied && owner.Phase == Local {
			c.Trouble = c.Refused + ", which consumers cannot join: choose another group.id"
		}
	case c.Trouble == "" && unwritten >= m.cfg.MirrorEvery+unwrittenAfter:
		c.Trouble = fmt.Sprintf("its commits have not been mirrored for %v", unwritten.Round(time.Second))
		if e.retry.err != nil {
			c.Trouble += ": " + e.retry.err.Error()
		}
	}
	return c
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
