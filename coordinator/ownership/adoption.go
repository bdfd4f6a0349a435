package ownership

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
)

// An adoption polls the upstream group until its members have been evicted (Adopting). It then reads the group to check
// that it is still empty, joins it, and reads it again for the final offsets (Claiming).

// claimIfEmpty ends the phase Adopting if a description shows that the last upstream member has left.
func (m *Machine) claimIfEmpty(e *entry, owner Owner, g *UpstreamGroup) {
	// A placeholder from an earlier claim counts as a member until it expires.
	if g.HasOwnPlaceholder() {
		g.Members = append(g.Members, g.Holder)
		g.MemberIDs = append(g.MemberIDs, "")
	}

	isEmpty := m.reviewAdoption(e, owner, g)
	if isEmpty {
		m.setOwner(e, Owner{Claiming, owner.Reason})
	}
}

// reviewAdoption cancels an adoption that cannot succeed, and an automatic one that a direct consumer would hold up. It
// reports whether the adoption can take its next step, because the upstream members have left.
func (m *Machine) reviewAdoption(e *entry, owner Owner, g *UpstreamGroup) bool {
	e.migration.noteUpstreamMembers(g)

	if g.Type == api.ShareGroup || g.Type == api.StreamsGroup {
		m.adoptionFailed(e, errors.New(g.conflict()))
		return false
	}
	if len(g.Members) == 0 {
		return true
	}

	if owner.Reason == DirectMembers {
		e.migration.watch.noteMembers(g, m.now)
		if e.migration.watch.hasDirectMember(m.now) {
			m.log(slog.LevelInfo, "a member has not come through a sidecar, adoption postponed", e.id,
				"members", e.migration.awaited,
				"hint", "it connects directly, or has died and its session has not expired yet")
			m.cancelAdoption(e)
			return false
		}
	}

	// While members are in the group, earlier rejections do not count toward failing the adoption.
	e.obstacle.clear(m.now)
	return false
}

// cancelAdoption leaves the group to the upstream cluster, after removing the placeholder if it may have joined.
func (m *Machine) cancelAdoption(e *entry) {
	next := Owner{Upstream, m.Owner(e.id).Reason}
	if e.claim.mayBeInGroup() {
		next.Phase = Vacating
	}
	m.setOwner(e, next)
}

// adoptionFailed is like cancelAdoption, and reports the failure.
func (m *Machine) adoptionFailed(e *entry, err error) {
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		err = fmt.Errorf("the sidecars need the Read and Describe ACLs on the group: %w", err)
	}
	m.log(slog.LevelError, "adoption failed, the group stays upstream", e.id, "err", err)

	// A Leave would be denied too, and the group's requests would wait for it.
	if api.IsDenied(err) {
		e.claim.leftover = false
	}
	m.cancelAdoption(e)
	e.migration.noteFailure(err, m.now)
}

// nextClaiming is next for a group in the phase Claiming. Once the placeholder is in it, no one else gets
// partitions, so the offsets that are read then are final.
func (m *Machine) nextClaiming(e *entry) *Action {
	m.warnIfSlow(e)
	if !m.acquirePollSlot(e, pollInterval) {
		return nil
	}

	switch {
	case e.claim.isHeld():
		return &Action{Kind: Read, Claim: e.claim.member, WithConfig: true}
	case e.sync.phase == known:
		// The first Read has found the group empty.
		return m.joinAction(e)
	}
	return &Action{Kind: Read}
}

// finishAdoptionRead handles either of the Reads in the phase Claiming.
func (m *Machine) finishAdoptionRead(e *entry, a *Action, r *Result) {
	// The adoption may have been cancelled meanwhile.
	owner := m.Owner(e.id)
	if owner.Phase != Claiming {
		return
	}

	delete(m.failing, e)
	m.noteClaim(e, &r.Group)
	if m.failAdoptionIfExcessive(e, m.excessOf(e, r)) {
		return
	}

	isEmpty := m.reviewAdoption(e, owner, &r.Group)
	if !isEmpty {
		e.migration.polledAt = m.now
		return
	}

	// The offsets are final only if the claim was held throughout. Only a Read that began under it has WithConfig.
	if !a.WithConfig || !e.claim.isHeld() {
		e.sync.phase = known
		return
	}
	m.completeAdoption(e, owner, a, r)
}

// completeAdoption stores the result of the final Read, and makes the group local.
func (m *Machine) completeAdoption(e *entry, owner Owner, a *Action, r *Result) {
	next := Owner{Phase: Local}
	if owner.Reason == Transactions {
		next.Reason = Transactions
	}

	// The outcome of an open transaction takes precedence over a start.
	starts := m.recordedStarts(e.id)
	for _, p := range r.Pending {
		delete(starts, p)
	}

	// The owner comes last, so that a failover cannot leave a local group with only some of its offsets.
	var configErr error
	stored := m.editOrRetry(e, func(ed group.Editor) {
		configErr = m.adoptConfig(ed, e.id, r.Config)
		m.replaceOffsets(ed, e.id, a.cluster, r.Offsets)
		m.storeStarts(ed, e, starts)
		putOwner(ed, e.id, next)
	})
	if !stored {
		return
	}

	m.enterPhase(e, next)
	e.migration.completeAdoption(m.now)
	e.retry.reset()
	e.obstacle.reset()

	// The group is imported, claimed and equal on both sides, and its members are about to rejoin.
	e.demand.noteImport(m.now)
	e.claim.hadGap = false
	e.claim.expectMembers(m.now)
	e.sync.noteAdopted(m.now)
	e.usage.touch(m.now)

	if err := errors.Join(r.ConfigErr, configErr); err != nil {
		hint := "set the missing consumer.* entries again through a sidecar"
		if api.IsDenied(err) {
			hint += "; reading them needs DESCRIBE_CONFIGS on the group"
		}
		m.warnOfConfig(e, "cannot copy the group's configuration from the upstream cluster", err, hint)
	}
	m.notePending(e, r)
	m.log(slog.LevelInfo, "group migrated to the sidecars", e.id, "offsets", len(r.Offsets))
}

// replaceOffsets replaces an adopted group's local offsets, which predate the handover, with its upstream offsets.
func (m *Machine) replaceOffsets(ed group.Editor, id, cluster string, offsets []group.Offset) {
	for _, o := range slices.Collect(m.state.Offsets(id, m.cfg.Topics)) {
		ed.DeleteOffset(id, o.Partition)
	}

	var found int32
	for _, o := range offsets {
		if o.Offset == none {
			continue
		}
		stored := ed.Import(id, o)
		if stored {
			found++
		}
	}

	ed.DeleteBases(id)
	ed.RecordStored(id, offsets)
	m.putImport(ed, id, importRecord{state: imported, at: m.now.UnixMilli(), found: found, cluster: []byte(cluster)})
}

// adoptConfig applies a group's upstream configuration. It returns the errors of the entries that it had to skip.
func (m *Machine) adoptConfig(ed group.Editor, id string, config map[string]*string) error {
	values, err := m.state.MergeConfig(id, config, false)
	if err == nil {
		ed.Configure(id, values)
		return nil
	}

	// One value that is out of range must not cost the others, so they are tried one at a time.
	var skipped []error
	accepted := map[string]*string{}
	for _, name := range group.ConfigOrder(config) {
		accepted[name] = config[name]
		if _, err := m.state.MergeConfig(id, accepted, false); err != nil {
			delete(accepted, name)
			skipped = append(skipped, err)
		}
	}

	values, err = m.state.MergeConfig(id, accepted, false)
	if err == nil {
		ed.Configure(id, values)
	}
	return errors.Join(skipped...)
}
