package mirror

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A group's claim at the upstream keeps consumers from joining there beside its members here. Groups without members need no
// claim, and there may be any number of them: programs that take a new group id at each start leave thousands a week. So groups
// with members are claimed first, and groups that nobody has used for a while come to rest: the upstream has all their offsets,
// their claim is given up, and the mirror keeps only their names.
//
// A resting group was given back, as when the last sidecar ends (group.State.Rest). Its next use here waits for the offsets that
// others have left there, which count. Requests for its offsets alone get the upstream's answer. The upstream keeps them for its
// retention time. That ends before they expire here if it is shorter, or if somebody asks for them here. So each resting group is
// woken once a day: the placeholder joins it, and leaves.
const (
	claimIdle   = 2 * time.Hour    // without members and commits until it rests: groups used every hour stay claimed
	restsAfter  = 10 * time.Second // the same if others need its claim: its commits are at the upstream by then
	tidiesEvery = 5 * time.Second  // between two searches for unused groups
	wakesAtOnce = mirrorJoins / 4
	weighAtOnce = 1000             // groups, while the loop does nothing else
	unheldFor   = 15 * time.Second // until a group with members counts as unprotected; a claim takes three
	toldLimit   = 20               // unprotected groups named in the log, in one activation; and
	maxTold     = 100              // in the status
)

// Tests lower both.
var (
	maxClaims   = 4096 // groups held at a time; each takes a heartbeat every 10 s
	laterAtOnce = 1024 // groups that rest, or should, handled at a time
)

// claimsUnused is how many of them may have no members: the rest is free for new members.
func claimsUnused() int { return maxClaims * 3 / 4 }

// rested is a resting group, and the start of its rest (Unix ms).
type rested struct {
	group string
	since int64
}

// surveyed is a survey's data on a group that was taken over, or rests.
type surveyed struct {
	group   string
	live    bool
	used    int64
	resting int64
	offsets int
}

// survey goes through all groups, in turns. It gives up if the state is replaced before the end.
func (d *dispatcher) survey(each func(*surveyed)) bool {
	var found []surveyed
	kafka := d.Config.KafkaID()
	return d.loop.LookAtEach(context.Background(), func(s *group.State, id string) {
		if g := (surveyed{group: id, resting: s.Resting(id)}); g.resting > 0 || s.IsImported(id, kafka) || s.Unguarded(id) {
			g.live, g.offsets = s.Usage(id)
			g.used = s.LastUse(id)
			found = append(found, g)
		}
	}, func() {
		for i := range found {
			each(&found[i])
		}
		found = found[:0]
	})
}

// weigh finds out which groups are in use, and their sizes.
func (d *dispatcher) weigh(jobs []*job) {
	now := time.Now()
	for piece := range slices.Chunk(jobs, weighAtOnce) {
		d.look(func(s *group.State) {
			for _, j := range piece {
				j.exists, _ = s.Exists(j.group)
				if j.live, j.offsets = s.Usage(j.group); j.live {
					j.used, j.woken = now, false
				} else if j.used.IsZero() {
					j.used = time.UnixMilli(s.LastUse(j.group))
				}
			}
		})
	}
}

// claims is the number of groups that are held, or will be in a moment.
func (d *dispatcher) claims() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.held + d.joining
}

// claimAll lets the placeholder join vacant groups: those with members first, then the most recently used.
func (d *dispatcher) claimAll(ctx context.Context, vacant []*job) {
	d.await = false
	if len(vacant) == 0 {
		return
	}
	d.weigh(vacant)
	slices.SortFunc(vacant, func(a, b *job) int {
		switch {
		case a.live && !b.live:
			return -1
		case b.live && !a.live:
			return 1
		}
		return b.used.Compare(a.used)
	})
	short := 0
	for _, j := range vacant {
		most, joins := maxClaims, mirrorJoins
		if !j.live {
			most, joins = claimsUnused(), mirrorJoins/2
		}
		switch j.short = d.claims() >= most; {
		case j.short && j.live:
			short++
		case j.short: // it will rest soon
		case d.joining < joins:
			j.joining = true
			d.joining++
			d.begin(ctx, j, d.join)
		default:
			d.await = d.await || j.live
		}
	}
	if short > 0 {
		d.makeRoom(ctx, short)
	}
}

// makeRoom lets n unused groups give up their claims, the least recently used first.
func (d *dispatcher) makeRoom(ctx context.Context, n int) {
	var unused []*job
	for _, j := range d.jobs {
		if !j.busy && j.held() && d.mayRest(j) {
			unused = append(unused, j)
		}
	}
	d.weigh(unused)
	unused = slices.DeleteFunc(unused, func(j *job) bool { return j.live || time.Since(j.used) < restsAfter })
	slices.SortFunc(unused, func(a, b *job) int { return a.used.Compare(b.used) })
	for _, j := range unused[:min(n, len(unused))] {
		d.begin(ctx, j, d.rest)
	}
}

// mayRest says whether the upstream has all of a group's offsets, as far as is known. The job is not busy.
func (d *dispatcher) mayRest(j *job) bool {
	return j.group != d.OwnGroup() && d.homes[j.group] == group.Here && !j.compare && !j.crowded && len(j.pending) == 0 && j.deleted == 0 && !j.unguarded &&
		!j.lapsed && (j.mode == MirrorOffsets || j.held()) && j.failures == 0 && j.trouble == "" && j.untaken == nil && !j.fenced && j.exists
}

// tidy handles unused groups: those that should rest, and those that have rested for a day. It follows take.
func (d *dispatcher) tidy(ctx context.Context) {
	now := time.Now()
	if !d.greeted || now.Sub(d.tidied) < tidiesEvery && len(d.later) == 0 {
		return
	}
	d.tidied = now
	jobs := make([]*job, 0, len(d.jobs))
	for _, j := range d.jobs {
		if j.group != d.OwnGroup() {
			jobs = append(jobs, j)
		}
	}
	d.weigh(jobs)
	passing := 0 // groups without members that have yet to come to rest
	for _, j := range jobs {
		idle := now.Sub(j.used)
		if j.live || idle < restsAfter {
			continue
		}
		if idle >= claimIdle && j.mode == MirrorOffsets && (j.busy || j.trouble == "") { // groups with trouble may never rest
			passing++
		}
		if j.busy || idle < claimIdle && (!j.short || j.held()) || !d.mayRest(j) {
			continue
		}
		if d.working-d.joining-d.moving >= d.mostSettles() {
			d.tidied = time.Time{} // go on soon
			continue
		}
		d.begin(ctx, j, d.rest)
	}
	for ; len(d.later) > 0 && passing < laterAtOnce; d.later = d.later[1:] {
		if _, listed := d.jobs[d.later[0]]; !listed && d.lateJob(d.later[0]) != nil {
			passing++
		}
	}
	d.wakeSome(ctx, now, passing)
	d.tellUnprotected(now, jobs)
}

// rest gives up the claim of an unused group.
func (t *activation) rest(ctx context.Context, g *remoteGroup) {
	began := time.Now()
	if g.mode != MirrorOffsets { // its offsets are only here, and it is claimed again when it has members
		if err := t.vacate(ctx, g); err != nil {
			t.failed(g, err)
		}
		g.joinAt = never
		return
	}
	who, err := t.occupantsOf(ctx, g.group, t.Instance())
	if err != nil {
		t.failed(g, err)
		return
	}
	others := who.Bars() || len(who.Members) > 0 // they have come after our offsets were written
	quiet := false
	err = t.change(func(now time.Time, s *group.State) group.Effects {
		if quiet = t.isQuiet(s, g.group, began.Add(-restsAfter)); !quiet {
			return group.Effects{}
		}
		t.takeovers.forget(g.group)
		return s.Rest(now, g.group, !others && (!g.wasWoken || s.WasTaken(g.group) == 0))
	})
	if err != nil || !quiet {
		return
	}
	t.look(func(s *group.State) { g.rests = s.Resting(g.group); _, quiet = s.Exists(g.group) })
	if quiet { // else somebody has just begun to use it
		g.gone = true
		_ = t.vacate(ctx, g) // or the placeholder ends by itself
	}
}

// isQuiet says whether nobody uses a group, and all its commits were replicated by then.
func (m *Mirror) isQuiet(s *group.State, id string, then time.Time) bool {
	used, _ := s.Usage(id)
	return !used && m.takeovers.unstable[id] == nil && s.LastUse(id) < then.UnixMilli() && m.loop.IsReplicated(then)
}

// wakeSome lets the placeholder join groups that have rested for long: their offsets there expire some time after the last member
// left. Passing groups without members take room, too.
func (d *dispatcher) wakeSome(ctx context.Context, now time.Time, passing int) {
	for ; len(d.resting) > 0 && passing < laterAtOnce && d.joining < wakesAtOnce; d.resting = d.resting[1:] {
		r := d.resting[0]
		if now.UnixMilli()-r.since < refreshEvery.Milliseconds() {
			return
		}
		since := int64(0)
		d.look(func(s *group.State) { since = s.Resting(r.group) })
		if _, listed := d.jobs[r.group]; listed || since == 0 || since > r.since {
			continue // it has been used since
		}
		if j := d.job(r.group); j != nil {
			j.compare, j.woken, j.joining = false, true, true
			d.joining++
			d.begin(ctx, j, d.wake)
		}
	}
}

// wake claims a resting group, and takes over the offsets that others have left there: nobody else can change them then. The
// group is compared next, and rests again.
func (t *activation) wake(ctx context.Context, g *remoteGroup) {
	who, err := t.occupantsOf(ctx, g.group, t.Instance())
	if err == nil && (who.Bars() || len(who.Members) > 0) { // the group is theirs
		err = t.change(func(now time.Time, s *group.State) group.Effects {
			if s.Resting(g.group) == 0 {
				return group.Effects{}
			}
			return s.Rest(now, g.group, false)
		})
		g.gone = err == nil
		return
	}
	if err == nil {
		var topics []string
		t.look(func(s *group.State) { topics = s.CommittedTopics(g.group) })
		var code int16
		if code, err = t.enter(ctx, g, topics); code != 0 {
			err = kerr.ErrorForCode(code)
		}
	}
	if err == nil {
		_, err = t.own(ctx, g.group)
	}
	if err != nil { // tomorrow is soon enough
		t.logger.Debug("failed to refresh idle group upstream", "group", g.group, "err", err)
		g.gone, g.rests = true, time.Now().UnixMilli()
		if g.held() {
			_ = t.vacate(ctx, g)
		}
		return
	}
	g.compare = true
}

// Unprotected is a group with members here that consumers could still join past the sidecars.
type Unprotected struct {
	Group string `json:"group"`
	Why   string `json:"why"`

	overLimit bool // it has no claim because maxClaims is reached
}

// privates are the groups with members that the sidecars have no right to.
func (d *dispatcher) privates() (all []Unprotected) {
	d.mu.Lock()
	for id, denied := range d.denied {
		if id != d.OwnGroup() {
			why := "the upstream cluster denies the sidecars access: " + denied.err.Error()
			all = append(all, Unprotected{Group: id, Why: why})
		}
	}
	d.mu.Unlock()
	if len(all) > 0 {
		d.look(func(s *group.State) {
			all = slices.DeleteFunc(all, func(u Unprotected) bool { live, _ := s.Usage(u.Group); return !live })
		})
	}
	return all
}

const noRoom = "the limit on upstream claims is reached"

// tellUnprotected names the groups with members but no claim.
func (d *dispatcher) tellUnprotected(now time.Time, jobs []*job) {
	all := d.privates()
	for _, j := range jobs {
		if j.live && j.mode != MirrorOffsets && !j.busy && j.joinAt.Equal(never) {
			j.joinAt, j.due = now, now
		}
		switch {
		case j.busy && !j.joining: // unchanged
		case !j.live || !j.joining && j.held():
			j.unheld = time.Time{}
		case j.unheld.IsZero():
			j.unheld = now
		}
		if j.unheld.IsZero() || now.Sub(j.unheld) < unheldFor && !j.short {
			continue
		}
		why := "its claim is pending"
		switch {
		case j.short:
			why = noRoom
		case j.busy:
		case j.trouble != "":
			why = j.trouble
		case j.unjoined != nil:
			why = j.unjoined.Error()
		}
		all = append(all, Unprotected{Group: j.group, Why: why, overLimit: j.short})
	}
	slices.SortFunc(all, func(a, b Unprotected) int { return cmp.Compare(a.Group, b.Group) })
	short := 0
	for _, u := range all {
		if !u.overLimit { // the log has other reasons already
			continue
		}
		if short++; d.told[u.Group] || len(d.told) >= toldLimit {
			continue
		}
		d.told[u.Group] = true
		d.logger.Error("claim limit reached, group is unprotected", "group", u.Group, "held", maxClaims,
			"hint", "a consumer that bypasses the sidecars could join the group upstream and read the same partitions")
	}
	switch {
	case short > toldLimit && short > 2*d.toldShort:
		d.toldShort = short
		d.logger.Error("claim limit reached, more groups are unprotected", "groups", short,
			"hint", "'offset-sidecar status' and /metrics list them")
	case short == 0 && len(d.told) > 0:
		clear(d.told)
		d.toldShort = 0
		d.logger.Info("claim limit no longer leaves groups unprotected")
	}
	d.publishUnprotected(all)
}

func (m *Mirror) publishUnprotected(all []Unprotected) {
	m.mu.Lock()
	m.unprotected = all
	m.mu.Unlock()
	m.metrics.Set(tracing.GroupsUnprotected, int64(len(all)))
}

// Unprotected gives the names of some groups that have members here and are not held at the upstream, and the number of all. On
// an inactive sidecar there are none.
func (m *Mirror) Unprotected() (some []Unprotected, n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.unprotected[:min(maxTold, len(m.unprotected))]), len(m.unprotected)
}

func (m *Mirror) IsUnprotected(id string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, found := slices.BinarySearchFunc(m.unprotected, id, func(u Unprotected, id string) int { return cmp.Compare(u.Group, id) })
	return found
}
