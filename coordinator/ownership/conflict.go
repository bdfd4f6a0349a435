package ownership

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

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

	Waiting     bool      `json:"waiting,omitempty"`     // its requests fail until its upstream offsets are read
	Unprotected string    `json:"unprotected,omitempty"` // why it has members but no claim
	UsedBy      string    `json:"used_by,omitempty"`     // its members upstream that bypass the sidecars
	SeenAt      time.Time `json:"seen_at,omitzero"`      // when those members, or the other sidecars, were last seen

	Exclusive string `json:"exclusive,omitempty"` // why its claim keeps direct consumers out
	Parked    string `json:"parked,omitempty"`    // the direct consumers that wait for a handover

	AdoptionAwaits string `json:"adoption_awaits,omitempty"` // the stalled members that its adoption waits for
	// The partitions that have records but no offset, for which its adoption waits.
	AdoptionAwaitsOffsets string `json:"adoption_awaits_offsets,omitempty"`
	OverLimit             string `json:"over_limit,omitempty"`      // why the sidecars' limits rule its adoption out
	OverLimitHint         string `json:"over_limit_hint,omitempty"` // the fix

	Deleting       bool   `json:"deleting,omitempty"`        // it is deleted, but not yet upstream
	MigrationError string `json:"migration_error,omitempty"` // why its last migration failed, if that was recent
}

// Conflict returns the conflict of a group, or the zero value.
func (m *Machine) Conflict(now time.Time, id string) Conflict {
	m.now = now
	e := m.entries[id]
	if e == nil {
		return Conflict{}
	}

	c := Conflict{
		Occupied:              e.obstacle.isReportedAsBlocked(),
		Trouble:               e.obstacle.trouble,
		Unprotected:           e.protection.whyMissing,
		AdoptionAwaits:        e.migration.watch.stalled,
		AdoptionAwaitsOffsets: e.migration.watch.unstarted,
		Deleting:              m.importOf(id).state == deleting && m.isMirrored(id) && !m.state.Info(id).Exists,
	}
	if e.migration.failure != nil && now.Sub(e.migration.failedAt) < DeniedFor {
		c.MigrationError = e.migration.failure.Error()
	}

	if excess := cmp.Or(m.relayedExcess(e), e.migration.watch.excess); excess != nil {
		c.OverLimit = excess.Cause
		c.OverLimitHint = excess.Hint
	}

	m.explainClaim(&c, e)
	explainReaders(&c, &e.obstacle)
	m.explainObstacle(&c, e)
	return c
}

// explainClaim adds why a local group's claim keeps direct consumers out, or keeps them waiting.
func (m *Machine) explainClaim(c *Conflict, e *entry) {
	if !e.claim.isHeld() || m.Owner(e.id).Phase != Local || m.Mode(e.id) == Off {
		return
	}

	if e.claim.hasWaitingConsumers() {
		c.Exclusive = m.whyParked(e)
		c.Parked = phrase.ShortList(e.claim.waiting, ", ")
	} else {
		c.Exclusive = m.whyExclusive(e.id)
	}
}

// explainReaders adds who else reads the group's partitions, and how recent that knowledge is.
func explainReaders(c *Conflict, o *obstacle) {
	if !o.hasReaders() {
		return
	}

	c.SeenAt = o.last
	if o.kind != otherSidecars {
		c.UsedBy = phrase.ShortList(o.group.Members, ", ")
	}
	if o.err != nil {
		c.Trouble = fmt.Sprintf("the sidecars cannot check whether the group's other members have left (%v): %s",
			o.err, HintFor(o.err))
	}
}

// explainObstacle adds the main reason why a group is not imported, served or mirrored.
func (m *Machine) explainObstacle(c *Conflict, e *entry) {
	o := &e.obstacle
	owner := m.Owner(e.id)
	unwrittenFor := e.sync.behind.length(m.now)

	// A group with members counts as denied on probation too, so that the report does not change with each recheck.
	lacksAccess := o.lacksAccess() && (e.isDenied() || m.state.Info(e.id).InUse)

	switch {
	case lacksAccess:
		c.Denied = true
		c.NoLogin = api.NeedsLogin(o.err)
		if why := m.refusalOf(e, e.id); why != nil && !owner.Transactional() {
			c.Waiting = true
			c.Trouble = why.Error()
		}

	case e.isDenied() && owner.Transactional():
		c.Waiting = true
		c.Trouble = "the upstream cluster does not return the group's offsets: " + o.err.Error()

	case e.isDenied():
		c.Trouble = fmt.Sprintf("%s (%v)", topicACLHint, o.err)

	case m.isImportFailing(e) && m.canServeFromLocalOffsets(e.id):
		c.Trouble = cmp.Or(c.Trouble,
			fmt.Sprintf("the upstream cluster cannot be read (%v); the sidecars keep serving the group", o.err))

	case m.isImportFailing(e):
		c.Waiting = true
		c.Trouble = cmp.Or(c.Trouble, fmt.Sprintf("the group's offsets cannot be imported from the upstream cluster "+
			"(%v): %s", o.err, m.waitingHint(e.id)))

	case c.Occupied && o.kind == otherSidecars:
		c.Held = true
		c.HeldBy = strings.Join(o.group.Members, ", ")
		c.HeldHint = o.group.shareHint()

	case c.Occupied && o.kind == otherType:
		c.Refused = o.group.conflict()

		// In a share or streams group, the obstacle is the type rather than the members.
		c.Occupied = o.group.Type == api.ConsumerGroup
		if !c.Occupied && owner.Phase == Local {
			c.Trouble = c.Refused + ", which consumers cannot join: choose another group.id"
		}

	case c.Trouble == "" && unwrittenFor >= m.cfg.MirrorEvery+unwrittenAfter:
		c.Trouble = fmt.Sprintf("its commits have not been mirrored for %v", unwrittenFor.Round(time.Second))
		if e.retry.err != nil {
			c.Trouble += ": " + e.retry.err.Error()
		}
	}
}
