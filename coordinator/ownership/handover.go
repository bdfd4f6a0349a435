package ownership

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A handover evicts the local members (Returning), writes their last offsets under the claim (Writing), and removes the
// placeholder (Vacating). Until that last step, it can go back to Local.

// advanceHandover moves a group in the phase Returning or Writing on, or back. It returns the new owner.
func (m *Machine) advanceHandover(e *entry, owner Owner) Owner {
	info := m.state.Info(e.id)
	switch {
	case m.lifecycle == releasing:
		// The next activation continues from the owner record.
	case e.isDenied():
		m.cancelHandover(e, errCannotRead(e))
	case owner.IsAutomaticHandover() && info.ConsumerProtocol:
		m.postponeIfLate(e)
	case owner.Phase == Returning && info.Members > 0:
		m.warnIfSlow(e)

		// An entry without a timer could be forgotten.
		m.revisitAt(e, m.now.Add(slowMigration))
	case owner.Phase == Returning:
		m.setOwner(e, Owner{Writing, owner.Reason})
	}
	return m.Owner(e.id)
}

// checkHandoverTimeout cancels a handover if the upstream cluster still holds it up HandoverTimeout after its last
// member left. It does not wait for the action in flight.
func (m *Machine) checkHandoverTimeout(e *entry) {
	phase := m.Owner(e.id).Phase
	hasJustEmptied := phase == Returning && m.state.Info(e.id).Members == 0
	if phase != Writing && !hasJustEmptied {
		return
	}

	e.migration.noteEvicted(m.now)
	if m.lifecycle == releasing || !m.dueOrRevisit(e, e.migration.evicted.since.Add(HandoverTimeout)) {
		return
	}

	var why string
	switch {
	case e.retry.err != nil:
		why = cmp.Or(e.obstacle.trouble, e.retry.err.Error())
	case !m.isUpstreamHung(e):
		// A handover that is slow, but making progress, may continue.
		m.revisitAt(e, m.now.Add(UrgentRetry))
		return
	case m.lifecycle == suspended:
		why = "a newer sidecar cluster has superseded this one"
	default:
		why = "no response"
	}
	m.cancelHandover(e, fmt.Errorf("the handover was cancelled because the upstream cluster did not accept the "+
		"offsets within %v: %s", HandoverTimeout, why))
}

// keepLocal ends a handover. It reports false if the disk is full.
func (m *Machine) keepLocal(e *entry) bool {
	next := Owner{Phase: Local}
	if m.Owner(e.id).Transactional() {
		next.Reason = Transactions
	}
	return m.setOwner(e, next)
}

// cancelHandover is like keepLocal, and reports the failure.
func (m *Machine) cancelHandover(e *entry, why error) {
	if !m.keepLocal(e) {
		return
	}
	e.migration.noteFailure(why, m.now)
	m.log(slog.LevelError, "handover failed, the group stays in the sidecars", e.id, "err", why)
}

// nextWriting is next for a group in the phase Writing whose offsets are all upstream.
func (m *Machine) nextWriting(e *entry) *Action {
	// Without the claim, others could have committed since the offsets were written.
	if m.state.Info(e.id).Exists && !e.claim.isHeld() {
		m.revisitAt(e, m.now.Add(UrgentRetry))
		return nil
	}

	if m.state.Lookup(group.ConfigRecord, e.id) == nil {
		m.startVacating(e)
		return nil
	}

	config := map[string]*string{}
	for _, setting := range m.state.Config(e.id) {
		if setting.Overridden {
			config[setting.Name] = &setting.Value
		}
	}
	return &Action{Kind: WriteConfig, Config: config}
}

// finishWriteConfig continues a handover, even if the upstream cluster has rejected the group's configuration.
func (m *Machine) finishWriteConfig(e *entry, rejected error) {
	// The handover may have been cancelled meanwhile.
	if m.Owner(e.id).Phase != Writing {
		return
	}

	if rejected != nil {
		m.warnOfConfig(e, "cannot copy the group's configuration to the upstream cluster", rejected,
			"set the missing consumer.* entries with kafka-configs.sh; "+
				"copying them needs ALTER_CONFIGS on the group, and values that the brokers allow")
	}

	// Keep the settings if the copy has failed for another reason, so that an adoption restores them.
	if rejected == nil || errors.Is(rejected, kerr.InvalidConfig) {
		m.edit(func(ed group.Editor) { ed.Put(group.ConfigRecord, e.id, nil) })
	}
	m.startVacating(e)
}

// startVacating enters the last phase of a handover. From now on, the reason says only who asked for it.
func (m *Machine) startVacating(e *entry) {
	next := Owner{Vacating, m.Owner(e.id).Reason}
	switch next.Reason {
	case Transactions:
		// Transactions do not force a handover, so an operator asked for it.
		next.Reason = Requested
	case TransactionsAndMembers:
		next.Reason = DirectMembers
	}
	m.setOwner(e, next)
}

// nextVacating removes the placeholder. If the upstream cluster refuses that, it waits for it to expire.
func (m *Machine) nextVacating(e *entry) *Action {
	if e.retry.isRejectedFor(ClaimSession, m.now) {
		m.finishLeave(e)
		return nil
	}

	if !m.dueOrRevisit(e, m.retryAt(e)) || !m.acquireSlot(e) {
		return nil
	}
	return leaveAction(e)
}

// finishVacating ends a handover or a cancelled adoption. The owner record does not say which it was.
func (m *Machine) finishVacating(e *entry) {
	if !m.setOwner(e, Owner{Upstream, m.Owner(e.id).Reason}) {
		return
	}
	m.log(slog.LevelInfo, "group is owned by the upstream cluster", e.id)
}
