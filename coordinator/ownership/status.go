package ownership

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"
)

const (
	unprotectedAfter = 15 * time.Second // with members and without a claim; making one takes 3 s
	MaxLoggedGroups  = 20               // that are unprotected because of the claim limit
	maxListedGroups  = 100              // in the status

	// ClaimLimitReached is the reason why a group is unprotected if no claim is left for it.
	ClaimLimitReached = "the limit on upstream claims is reached"
)

// category is a set of the conditions below, by which groups are counted.
type category uint16

const (
	blocked = iota
	troubled
	waiting
	kept
	unauthorized
	noLogin
	dormant // unused, and about to be released
	categories
)

// tally keeps the Status up to date as entries change.
type tally struct {
	Counters
	groups      [categories]int
	unprotected map[string]Unprotected
	listed      []Unprotected // the first of them by name, as of the last periodic work
	listStale   bool
	logged      map[string]bool // groups that were logged as beyond the claim limit
	loggedCount int
}

// Counters are totals since the activation began.
type Counters struct {
	Imports, MirroredOffsets, ClaimsLost int64
	ChangedAt                            time.Time // when offsets last changed; zero if they have not
}

// Status summarizes all groups.
type Status struct {
	Counters
	Tracked     int // groups that the Machine is working on
	Claimed     int
	Blocked     int // not served because others have them upstream
	Troubled    int // whose offsets do not reach the upstream cluster
	Waiting     int // for an import that keeps failing
	Kept        int // served without their upstream offsets because of an error
	Denied      int // likewise, for lack of ACLs
	NoLogin     int // likewise, for lack of a login
	Unprotected int // with members but no claim

	BehindSince     time.Time     // of the oldest unwritten change; zero if there is none
	SomeUnprotected []Unprotected // must not be modified
}

// Unprotected is a group with members in the sidecars that a direct consumer could join upstream.
type Unprotected struct {
	Group string `json:"group"`
	Why   string `json:"why"`
}

// Status returns the summary of all groups. It takes constant time.
func (m *Machine) Status() Status {
	t := &m.tally
	s := Status{
		Counters: t.Counters, Tracked: len(m.entries), Claimed: m.claims.inPhase[held],
		Blocked: t.groups[blocked], Troubled: t.groups[troubled], Waiting: t.groups[waiting], Kept: t.groups[kept],
		Denied: t.groups[unauthorized], NoLogin: t.groups[noLogin],
		Unprotected: len(t.unprotected), SomeUnprotected: t.listed,
	}
	if oldest := m.behind.Front(); oldest != nil {
		s.BehindSince = oldest.Value.(*entry).sync.changedAt
	}
	return s
}

// IsUnprotected reports whether a group has members but no claim.
func (m *Machine) IsUnprotected(id string) bool {
	_, found := m.tally.unprotected[id]
	return found
}

// recount updates the tally after an entry has changed.
func (m *Machine) recount(e *entry) {
	o, c := &e.obstacle, category(0)
	for i, is := range [categories]bool{
		blocked:      o.blocks() && o.reported,
		troubled:     o.trouble != "",
		waiting:      m.isWaiting(e),
		kept:         o.kind == denied && !IsDenied(o.err),
		unauthorized: o.kind == denied && IsDenied(o.err) && !NeedsLogin(o.err),
		noLogin:      o.kind == denied && NeedsLogin(o.err),
		dormant:      m.now.Sub(e.use.at) >= IdleAfter && o.trouble == "" && o.kind < denied,
	} {
		if is {
			c |= 1 << i
		}
	}
	m.setCategory(e, c)
	m.setUnprotected(e.id, m.whyUnprotected(e))
}

func (m *Machine) setCategory(e *entry, c category) {
	for i := range m.tally.groups {
		m.tally.groups[i] += int(c>>i&1) - int(e.counted>>i&1)
	}
	e.counted = c
}

func (m *Machine) isWaiting(e *entry) bool {
	o := &e.obstacle
	return o.kind < denied && o.reported && o.err != nil && !m.isDue(e, o.last.Add(ErrorGap))
}

// whyUnprotected returns why a group with members has no claim, or "" if it needs none or is about to get it.
func (m *Machine) whyUnprotected(e *entry) string {
	c := &e.claim
	if c.isHeld() || m.lifecycle == releasing || !m.state.Info(e.id).InUse || m.Owner(e.id).Phase.IsUpstream() {
		c.missingSince = time.Time{}
		return ""
	}
	if c.missingSince.IsZero() {
		c.missingSince = m.now
	}
	m.revisitAt(e, m.now.Add(unprotectedAfter/3)) // its members may leave
	switch err := cmp.Or(c.err, e.retry.err); {
	case e.obstacle.kind == denied:
		return "the upstream cluster denies the sidecars access: " + e.obstacle.err.Error()
	case c.phase == queued && m.atClaimLimit(true):
		return ClaimLimitReached
	case m.now.Sub(c.missingSince) < unprotectedAfter:
		return ""
	case e.obstacle.trouble != "":
		return e.obstacle.trouble
	case err != nil:
		return err.Error()
	}
	return "its claim is pending"
}

func (m *Machine) setUnprotected(id, why string) {
	t := &m.tally
	if t.unprotected[id].Why == why {
		return
	}
	t.listStale = true
	if why == "" {
		delete(t.unprotected, id)
		return
	}
	if t.unprotected == nil {
		t.unprotected, t.logged = map[string]Unprotected{}, map[string]bool{}
	}
	t.unprotected[id] = Unprotected{id, why}
}

// logUnprotected updates the list of unprotected groups, and logs those beyond the claim limit. The other reasons are
// logged where they arise.
func (m *Machine) logUnprotected() {
	t := &m.tally
	if !t.listStale {
		return
	}
	byGroup := func(a, b Unprotected) int { return cmp.Compare(a.Group, b.Group) }
	all := slices.SortedFunc(maps.Values(t.unprotected), byGroup)
	t.listed, t.listStale = slices.Clone(all[:min(len(all), maxListedGroups)]), false
	all = slices.DeleteFunc(all, func(u Unprotected) bool { return u.Why != ClaimLimitReached })
	for _, u := range all {
		if !t.logged[u.Group] && len(t.logged) < MaxLoggedGroups {
			t.logged[u.Group] = true
			m.log(slog.LevelError, "claim limit reached, group is unprotected", u.Group, "held", m.cfg.MaxClaims,
				"hint", "a consumer that bypasses the sidecars could join the group upstream "+
					"and read the same partitions")
		}
	}
	switch {
	case len(all) > MaxLoggedGroups && len(all) > 2*t.loggedCount:
		t.loggedCount = len(all)
		m.out.Logs = append(m.out.Logs, Log{slog.LevelError, "claim limit reached, more groups are unprotected",
			[]any{"groups", len(all), "hint", "'offset-sidecar status' and /metrics list them"}})
	case len(all) == 0 && len(t.logged) > 0:
		clear(t.logged)
		t.loggedCount = 0
		m.out.Logs = append(m.out.Logs, Log{slog.LevelInfo, "claim limit no longer leaves groups unprotected", nil})
	}
}

// Conflict is what keeps the sidecars from sharing a group with the upstream cluster.
type Conflict struct {
	Denied   bool   `json:"denied"`             // the sidecars lack ACLs for it
	NoLogin  bool   `json:"no_login,omitempty"` // it is denied because the sidecar has no upstream login
	Occupied bool   `json:"occupied"`           // it has members upstream, so the sidecars do not serve it
	Held     bool   `json:"held"`               // those are other sidecars
	Refused  string `json:"refused"`            // why classic consumers cannot join it; empty if they can
	Trouble  string `json:"trouble"`            // why its offsets do not reach the upstream cluster, if they should
}

// Conflict returns the conflict of a group, or the zero value.
func (m *Machine) Conflict(now time.Time, id string) Conflict {
	e := m.entries[id]
	m.now = now
	if e == nil {
		return Conflict{}
	}
	o := &e.obstacle
	c := Conflict{Occupied: o.blocks() && o.reported, Trouble: o.trouble}
	switch {
	case m.isDenied(e) && IsDenied(o.err):
		c.Denied, c.NoLogin = true, NeedsLogin(o.err)
	case m.isDenied(e):
		c.Trouble = "the upstream cluster does not return the group's offsets, " +
			"so they are kept only in the sidecars: " + o.err.Error()
	case e.counted&(1<<waiting) != 0 && c.Trouble == "":
		c.Trouble = fmt.Sprintf("the group's offsets cannot be imported from the upstream cluster (%v): %s",
			o.err, waitingHint)
	case !c.Occupied:
	case o.kind == otherSidecars:
		c.Held = true
	case o.kind == otherType:
		c.Refused = o.group.conflict()
		if o.group.Type != ConsumerGroup { // its members are not the obstacle
			c.Occupied, c.Trouble = false, c.Refused+", which consumers cannot join: choose another group.id"
		}
	}
	return c
}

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
