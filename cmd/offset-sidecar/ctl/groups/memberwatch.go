package groups

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A command can take effect and still end the application, for example if that rejects its new assignment. So the
// command waits until each member has been heard from after its assignment, and for those that have left to return.

// rejoinGrace is how long a command waits for a member that has left, unless it was the last one.
const rejoinGrace = 30 * time.Second

// memberWatch follows the members of a group through a seek, pause or resume.
type memberWatch struct {
	action group.Action
	// stalled has the ids of the members that were not healthy before the command.
	stalled []string
	// deadAfter is how long a member may have been silent, and still be taken for alive.
	deadAfter time.Duration

	// members has every member that was seen, in the order of their appearance.
	members []*watchedMember
	byID    map[string]*watchedMember
}

type watchedMember struct {
	// last is the member's most recent description.
	last group.MemberDescription
	// isNew means that it has joined during the command.
	isNew bool
	// wasHeard means that it has sent a request during the command.
	wasHeard bool
	// survivedEpoch is the last epoch or generation whose assignment it is known to have accepted.
	survivedEpoch int32
	// leftAt is zero while it is in the group.
	leftAt time.Time
}

// newMemberWatch starts from the state of a group before a command.
func newMemberWatch(d *group.Description, cmd *group.Command) *memberWatch {
	w := &memberWatch{
		action:    cmd.Action,
		stalled:   cmd.Stalled,
		deadAfter: removalHintAfter,
		byID:      map[string]*watchedMember{},
	}
	if cmd.DeadlineMillis > 0 {
		w.deadAfter = min(w.deadAfter, cmd.Removal().Deadline())
	}

	for _, m := range presentMembers(d) {
		w.add(&watchedMember{last: m, survivedEpoch: m.Epoch})
	}
	return w
}

// presentMembers leaves out the static members that have left, and whose assignments are kept.
func presentMembers(d *group.Description) []group.MemberDescription {
	isAway := func(m group.MemberDescription) bool { return m.Activity == group.Away }
	return slices.DeleteFunc(slices.Clone(d.Members), isAway)
}

func (w *memberWatch) add(m *watchedMember) {
	w.members = append(w.members, m)
	w.byID[m.last.ID] = m
}

// observe takes in a newer state of the group.
func (w *memberWatch) observe(d *group.Description) {
	// Such a group has no members by design.
	if d.Control.KeepsOut {
		w.stop()
		return
	}

	isPresent := map[string]bool{}
	for _, now := range presentMembers(d) {
		isPresent[now.ID] = true
		if known := w.byID[now.ID]; known != nil {
			known.update(now)
		} else {
			w.add(&watchedMember{last: now, isNew: true, survivedEpoch: -1})
		}
	}

	for _, m := range w.members {
		if !isPresent[m.last.ID] && m.isPresent() {
			m.leftAt = time.Now()
		}
	}
}

// stop forgets the members, so that none is waited for or missed.
func (w *memberWatch) stop() {
	w.members = nil
	clear(w.byID)
}

func (m *watchedMember) update(now group.MemberDescription) {
	hasSentRequest := now.LastSeen.After(m.last.LastSeen)
	hasRejoined := now.Activity == group.Waiting
	if hasSentRequest || hasRejoined {
		m.wasHeard = true
	}

	awaitedAssignment := slices.Contains(
		[]group.Activity{group.Waiting, group.Assigning, group.Synced, group.Unsynced}, m.last.Activity)
	hadAssignment := m.last.Epoch == now.Epoch && !awaitedAssignment
	if (hadAssignment && hasSentRequest) || hasRejoined {
		m.survivedEpoch = now.Epoch
	}

	m.last = now
	m.leftAt = time.Time{}
}

func (m *watchedMember) isPresent() bool { return m.leftAt.IsZero() }

// wasHealthy reports whether a member that has left was working before the command.
func (w *memberWatch) wasHealthy(m *watchedMember) bool {
	wasDead := !m.wasHeard && m.leftAt.Sub(m.last.LastSeen) >= w.deadAfter
	return !m.isNew && !wasDead && !slices.Contains(w.stalled, m.last.ID)
}

// missing returns the healthy members that have left, and that no new member has replaced. A member that returns has a
// new id, and may have a new host.
func (w *memberWatch) missing() []*watchedMember {
	var left, joined []*watchedMember
	for _, m := range w.members {
		if m.isPresent() && m.isNew {
			joined = append(joined, m)
		} else if !m.isPresent() && w.wasHealthy(m) {
			left = append(left, m)
		}
	}

	for _, newcomer := range joined {
		if len(left) == 0 {
			break
		}
		looksAlike := func(m *watchedMember) bool {
			return m.last.Client == newcomer.last.Client && m.last.Host == newcomer.last.Host
		}
		replaced := max(0, slices.IndexFunc(left, looksAlike))
		left = slices.Delete(left, replaced, replaced+1)
	}
	return left
}

// unconfirmed returns the members that have not been heard from since their last assignment.
func (w *memberWatch) unconfirmed() (members []*watchedMember) {
	for _, m := range w.members {
		if m.isPresent() && m.survivedEpoch != m.last.Epoch && !slices.Contains(w.stalled, m.last.ID) {
			members = append(members, m)
		}
	}
	return members
}

// silent returns the unconfirmed members that have missed a heartbeat. They may have ended without leaving.
func (w *memberWatch) silent() []*watchedMember {
	return slices.DeleteFunc(w.unconfirmed(), func(m *watchedMember) bool {
		// Clients send at least three heartbeats in a session.
		interval := time.Duration(m.last.SessionTimeout) * time.Millisecond / 3
		return m.last.LastSeen.IsZero() || time.Since(m.last.LastSeen) < max(interval, removalHintAfter)
	})
}

// hasLostAll reports whether a healthy member has left or fallen silent, and no other remains.
func (w *memberWatch) hasLostAll() bool {
	silent := w.silent()
	remains := func(m *watchedMember) bool { return m.isPresent() && !slices.Contains(silent, m) }
	hasLostAny := len(silent) > 0 || len(w.missing()) > 0
	return hasLostAny && !slices.ContainsFunc(w.members, remains)
}

// isSettled reports whether nothing about the members is worth waiting for.
func (w *memberWatch) isSettled() bool {
	mayReturn := func(m *watchedMember) bool { return time.Since(m.leftAt) < rejoinGrace }
	return len(w.unconfirmed()) == 0 && !w.hasLostAll() && !slices.ContainsFunc(w.missing(), mayReturn)
}

func namesOf(members []*watchedMember) string {
	var names []group.MemberName
	for _, m := range members {
		names = append(names, m.last.MemberName)
	}
	return memberNames(names)
}

// announceMissing prints which members a command waits for after it has taken effect.
func (p *progress) announceMissing(w *memberWatch) {
	if silent := w.silent(); len(silent) > 0 {
		p.announce("silent", "waiting for a heartbeat from "+namesOf(silent))
	}
	if missing := w.missing(); len(missing) > 0 {
		p.announce("missing", "waiting for "+namesOf(missing)+" to rejoin; restart any that has stopped")
	}
}

// printMissing starts a command's result with the members that it has lost, if any.
func (p *progress) printMissing(w *memberWatch) {
	const advice = "Check the application's log, and restart it if it has stopped."
	for _, m := range slices.Concat(w.missing(), w.silent()) {
		p.impact.Lost = append(p.impact.Lost, m.last.MemberName)
	}

	out := p.invocation.Stdout
	if missing := w.missing(); len(missing) > 0 {
		phrase.Fprintf(out, "%s left the group during the %s, and has not returned. %s\n", namesOf(missing), w.action, advice)
	}
	if silent := w.silent(); len(silent) > 0 {
		phrase.Fprintf(out, "%s has sent no heartbeat since the %s. %s\n", namesOf(silent), w.action, advice)
	}
}

// lostAllError is the result of a command for which hasLostAll is true.
func (w *memberWatch) lostAllError() error {
	return fmt.Errorf("no member is left; restart the application, which then follows the %s", w.action)
}
