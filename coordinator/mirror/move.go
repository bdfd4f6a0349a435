package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/phrase"
)

const (
	MovesEvery  = 200 * time.Millisecond // between two checks whether a move can continue
	moveIsSlow  = 15 * time.Second       // after which the log names the members that a move waits for
	WriteMoved  = 10 * time.Second       // limit for writing a group's offsets to the upstream: meanwhile nobody can commit
	untoldAfter = time.Minute            // until the reason for a failed handover is forgotten, unless it would fail again
)

var (
	errUntaken = errors.New("the upstream cluster rejects some of the group's offsets: " +
		"the sidecars lack the READ ACL on their topics")
)

// follow finds the groups that are not at home here: those at the upstream are left alone, and moving ones continue.
func (d *dispatcher) follow() {
	if !d.look(func(s *group.State) {
		d.homes = s.Homes()
		d.takeovers.expire(time.Now())
	}) {
		return
	}
	for id, home := range d.homes {
		j := d.jobs[id]
		switch {
		case home == group.Upstream:
			if j != nil && !j.busy {
				d.dismiss(j)
			}
		case j == nil: // also without a right to it: then the move ends
			d.jobs[id] = newJob(id, min(d.Config.Modes.Of(id), MirrorOffsets))
		case j != nil && !j.busy:
			j.due = time.Time{}
		}
	}
}

// move takes a group through the steps to its new home. Each is noted before the next begins. Steps may be repeated if a
// sidecar ended in between, which does no harm.
func (t *activation) move(ctx context.Context, g *remoteGroup) {
	home, members := group.Here, 0
	g.moves = true
	defer func() { // its changes are written, or not for the upstream; if it stays, a comparison finds them
		g.moves, g.failures, g.compare = false, 0, home == group.Here
		g.drop()
		t.waitFor(g.group, nil)
	}()
	var writing time.Time // since when writing is tried
	for before := group.Here; ; before = home {
		if !t.look(func(s *group.State) { home, members = s.Home(g.group), s.Members(g.group) }) {
			return
		}
		if home == before { // else there is more to do
			if !pause(ctx, MovesEvery) {
				return
			}
			if !t.look(func(s *group.State) { home, members = s.Home(g.group), s.Members(g.group) }) {
				return
			}
		}
		var err error
		switch home {
		case group.Here, group.Upstream:
			return
		case group.Returning:
			t.waitFor(g.group, make([]string, members))
			ahead := false
			t.look(func(*group.State) { ahead = t.loop.IsAwaited(g.group) })
			switch now := time.Now(); { // until they have left, the claim keeps others out
			case members == 0:
				err = t.arrive(g, group.Writing)
			case ahead:
				writing = since(writing)
				if err = t.writeAhead(ctx, g); err == nil {
					writing = time.Time{}
				}
			case g.vacant(now):
				t.join(ctx, g)
			case g.held() && !g.beatAt.After(now):
				err = t.beat(ctx, g)
			}
		case group.Writing:
			writing = since(writing)
			if err = t.write(ctx, g); err == nil {
				err = t.arrive(g, group.Vacating)
			}
		case group.Vacating:
			if err = t.vacate(ctx, g); err == nil {
				err = t.arrive(g, group.Upstream)
			}
		case group.Adopting:
			err = t.empty(ctx, g)
		case group.Claiming:
			err = t.takeOver(ctx, g)
		}
		var stays error
		switch {
		case errors.Is(err, errUntaken):
			stays = err
		case err != nil && !writing.IsZero() && time.Since(writing) >= WriteMoved:
			stays = fmt.Errorf("the handover failed: %s", cmp.Or(g.trouble, err.Error()))
		}
		t.stay(g.group, stays)
		if home >= group.Adopting && t.isFinal(g.group, err) {
			back := group.Upstream
			if home == group.Claiming && t.vacate(ctx, g) != nil { // the placeholder may be in it
				back = group.Vacating
			}
			t.logger.Error("adoption failed, the group stays upstream", "group", g.group, "err", err)
			t.stay(g.group, err)
			_ = t.change(func(now time.Time, s *group.State) group.Effects { return s.Move(now, g.group, back) })
			return
		}
		noRight := errors.Is(err, errNoRight)
		if noRight {
			t.deny(g.group, err)
		}
		if stays != nil || noRight {
			if home == group.Returning || home == group.Writing { // all offsets committed here still are
				_ = t.change(func(now time.Time, s *group.State) group.Effects { return s.Move(now, g.group, group.Here) })
				home = group.Here
			}
			return
		}
		if err != nil {
			t.logger.Debug("migration step not finished", "group", g.group, "home", home, "err", err)
		}
	}
}

// since is the time at which something began, or now.
func since(began time.Time) time.Time {
	if began.IsZero() {
		return time.Now()
	}
	return began
}

// isFinal says whether a group can never be taken over: it is of another kind, there is no right to it, or the upstream repeats
// an error.
func (m *Mirror) isFinal(id string, err error) bool {
	insisted := m.insist(id, err) // the first missing answer resets it
	return errors.As(err, new(OtherTypeError)) || errors.Is(err, errNoRight) || isAnswer(err) && insisted >= insists
}

// writeAhead updates the upstream while the group still has members here: a transaction is about to commit there, and if it is
// aborted, the earlier offsets count.
func (t *activation) writeAhead(ctx context.Context, g *remoteGroup) error {
	var before []group.Record
	t.look(func(s *group.State) { before = s.Offsets(g.group) })
	if err := t.write(ctx, g); err != nil {
		return err
	}
	return t.change(func(now time.Time, s *group.State) group.Effects {
		if s.Home(g.group) != group.Returning {
			return group.Effects{} // somebody has changed the destination
		}
		return s.Entrust(now, g.group, before)
	})
}

// write updates the upstream while the placeholder keeps others from committing there.
func (t *activation) write(ctx context.Context, g *remoteGroup) error {
	if !g.held() {
		if t.join(ctx, g); !g.held() {
			return cmp.Or(g.unjoined, errors.New("the group is not claimed yet"))
		}
	}
	// This ignores the group's mode and its pending changes: those may be older than commits since the move began.
	all := newRemoteGroup(g.group, MirrorOffsets, g.session)
	all.claim, all.trouble, all.compare = g.claim, g.trouble, true
	err := t.update(ctx, &all)
	if g.claim, g.trouble = all.claim, all.trouble; err != nil {
		return err
	}
	if all.untaken != nil {
		return errUntaken
	}
	if all.compare || len(all.pending) > 0 {
		return errors.New("some offsets are not mirrored yet")
	}
	return nil
}

// empty waits until a group has no members at the upstream. A placeholder there is not ours yet: sidecars outside this
// cluster hold the group, or it ends within ClaimSession.
func (t *activation) empty(ctx context.Context, g *remoteGroup) error {
	who, err := t.occupantsOf(ctx, g.group, "")
	if who.Type == ShareGroup || who.Type == StreamsGroup {
		return OtherTypeError{who}
	}
	if t.waitFor(g.group, who.Members); err != nil || len(who.Members) > 0 {
		return err
	}
	return t.arrive(g, group.Claiming)
}

// takeOver takes over a group without members at the upstream. Once the placeholder is in it, Kafka refuses all other
// joins and commits, so its offsets there are final.
func (t *activation) takeOver(ctx context.Context, g *remoteGroup) error {
	who, err := t.occupantsOf(ctx, g.group, t.Instance())
	if t.waitFor(g.group, who.Members); err != nil || len(who.Members) > 0 {
		return err
	}
	if !g.held() {
		if t.join(ctx, g); !g.held() {
			return cmp.Or(g.unjoined, errors.New("the group is not claimed yet"))
		}
	} else if err := t.beat(ctx, g); err != nil || !g.held() {
		return err
	}
	found, err := t.fetchWhole(ctx, g.group, nil, nil)
	if err != nil {
		return err
	}
	err = t.change(func(now time.Time, s *group.State) group.Effects {
		if s.Home(g.group) != group.Claiming {
			return group.Effects{} // somebody has changed the destination
		}
		t.takeovers.forget(g.group) // that was from its earlier time here
		t.takeovers.settle(now, g.group, &found)
		return s.TakeOver(now, g.group, t.Config.KafkaID(), found.Offsets)
	})
	if err == nil {
		t.took(g.group, false)
		t.logger.Info("group migrated to the sidecars", "group", g.group, "offsets", len(found.Offsets))
	}
	return err
}

// arrive notes the next home of a moving group.
func (t *activation) arrive(g *remoteGroup, home group.Home) error {
	err := t.change(func(now time.Time, s *group.State) group.Effects {
		if s.Home(g.group) != home-1 {
			return group.Effects{} // somebody has changed the destination
		}
		return s.Move(now, g.group, home)
	})
	if err == nil && home == group.Upstream {
		t.logger.Info("group migrated to the upstream cluster", "group", g.group)
	}
	return err
}

// change is Loop.Change in this activation.
func (t *activation) change(f func(now time.Time, s *group.State) group.Effects) error {
	return t.loop.Change(t.term, f)
}

// wait is the reason why a move cannot continue yet.
type wait struct {
	since   time.Time
	members []string // their names, "" for those here
	told    bool
}

// waitFor notes the members that a move waits for, and logs them when that takes long.
func (m *Mirror) waitFor(id string, members []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w := m.waits[id]
	if len(members) == 0 {
		delete(m.waits, id)
		return
	}
	if w == nil {
		w = &wait{since: time.Now()}
		m.waits[id] = w
	}
	w.members = members
	if !w.told && time.Since(w.since) >= moveIsSlow {
		w.told = true
		m.logger.Warn("migration is waiting for members to rejoin through a sidecar", "group", id, "members", w.String(),
			"hint", "stop the members that bypass the sidecars, or connect them to one")
	}
}

func (w *wait) String() string {
	if names := strings.Join(w.members, ", "); strings.Trim(names, ", ") != "" {
		return names
	}
	return phrase.Quantity(len(w.members), "member")
}

// untaken is the reason why a group was not handed over. A passing reason only interests the client that asked for the handover.
type untaken struct {
	why error
	at  time.Time
}

// stay notes why a handover has failed; nil: the group may move.
func (m *Mirror) stay(id string, why error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if delete(m.untaken, id); why != nil {
		m.untaken[id] = untaken{why, time.Now()}
	}
}

// cannotLeave gives the reason why a group cannot be handed over, if a new attempt would fail too.
func (m *Mirror) cannotLeave(id string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if u := m.untaken[id]; errors.Is(u.why, errUntaken) && time.Since(u.at) < privateFor {
		return u.why
	}
	return nil
}

func (m *Mirror) stays(id string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	u := m.untaken[id]
	if !errors.Is(u.why, errUntaken) && time.Since(u.at) >= untoldAfter {
		return nil
	}
	return u.why
}

// Awaited names the members that a group's move waits for.
func (m *Mirror) Awaited(id string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w := m.waits[id]; w != nil {
		return w.String()
	}
	return ""
}
