package ownership

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// HandoverTimeout limits a handover from when its last member has left until the offsets are upstream.
	HandoverTimeout = 10 * time.Second

	pollInterval    = 200 * time.Millisecond // while an adoption waits for upstream members
	hungAfter       = 3 * time.Second        // without a response, until a migration counts as waiting for upstream
	slowMigration   = 15 * time.Second       // after which the log names the members that it waits for
	failureShownFor = time.Minute            // by Failure, unless another attempt would fail too
	justAdoptedFor  = 5 * time.Second        // for the members of an adopted group to rejoin
)

// withoutPause is the interval for a Describe that is not part of a poll.
const withoutPause time.Duration = 0

// migration is the state of a group's migration that is not replicated.
type migration struct {
	since    time.Time // when the current phase began, this activation first saw it, or an adoption's outage ended
	evicted  period    // a handover's last member has left
	polledAt time.Time
	awaited  string // the members that it waits for
	mixed    bool   // the upstream KIP-848 group has classic members
	logged   bool   // a warning about the delay has been logged

	postponed postponement // postponed.go

	failure   error // why the last migration was cancelled
	failedAt  time.Time
	adoptedAt time.Time
	// configWarning is why the last migration did not copy all of the group's configuration, and how to fix that.
	configWarning  string
	configWarnedAt time.Time

	// For a group with the reason DirectMembers.
	upstreamAt time.Time            // when this activation left it to the upstream cluster
	relayed    map[string]time.Time // by member id: when it last came through the sidecars
	relayedAt  time.Time            // the latest of those
	allRelayed period               // all members have
	someDirect period               // some member has not
	stalled    string               // the stalled members that the adoption waits for
	neededAt   time.Time            // when a join was last rejected until the group is adopted
}

// keepUntil returns until when the state of a migration that has ended is still reported, or delays an adoption.
func (s *migration) keepUntil() time.Time {
	until := later(s.failedAt, s.configWarnedAt).Add(DeniedFor)
	until = later(until, s.relayedAt.Add(ClaimSession))
	return later(until, s.upstreamAt.Add(AdoptAfter))
}

// setOwner records the next phase of a migration. It reports false if the disk is full.
func (m *Machine) setOwner(e *entry, owner Owner) bool {
	if !m.editOrRetry(e, func(ed group.Editor) {
		putOwner(ed, e.id, owner)
		if owner.Phase.IsUpstream() {
			ed.DeleteBases(e.id)
		}
	}) {
		return false
	}
	m.enterPhase(e, owner)
	return true
}

func (m *Machine) enterPhase(e *entry, owner Owner) {
	mv := &e.migration
	mv.since, mv.polledAt, mv.awaited, mv.logged, mv.allRelayed = m.now, time.Time{}, "", false, period{}
	mv.postponed.late = nil
	mv.stalled = ""
	if owner.Phase != Writing {
		mv.evicted.end()
	}
	if owner.Phase != Returning {
		m.invalidate(e)
	}
	if owner.Phase.IsUpstream() {
		m.skipChanges(e)
		e.obstacle, e.retry, e.pending, e.claim.retryAt = obstacle{}, retry{}, pending{}, time.Time{}
	}
	if owner.Phase == Upstream {
		m.unclaim(e)
		e.claim.waiting = nil
	}
	if owner == (Owner{Upstream, DirectMembers}) {
		mv.upstreamAt = m.now
	}
	m.wake(e.id)
	m.advanceAt(e, m.now)
}

// Plan returns the phase in which a migration to the sidecars, or away from them, starts or continues. Call
// AwaitRecheck first, or it may refuse a group because of an ACL that has since been granted.
func (m *Machine) Plan(now time.Time, id string, toSidecars bool) (Phase, error) {
	m.now = now
	phase, e := m.Owner(id).Phase, m.entries[id]
	switch {
	case m.Mode(id) == Off:
		return 0, errors.New("mirroring is disabled for the group (--upstream-offsets off)")
	case m.isReserved(id):
		return 0, errReservedGroup
	case phase == Local && m.isDenied(e):
		return 0, errCannotRead(e)
	case phase == Local && e != nil && e.obstacle.kind == otherSidecars && now.Sub(e.obstacle.last) < ClaimSession:
		return 0, errors.New("the group is claimed by other sidecars: " + strings.Join(e.obstacle.group.Members, ", "))
	case toSidecars && phase == Vacating:
		return 0, errors.New("the group is in the last step of a handover or of a cancelled adoption; " +
			"adopt it once that has finished")
	case toSidecars && phase == Upstream:
		return Adopting, nil
	case toSidecars && !phase.IsUpstream():
		return Local, nil
	case toSidecars:
	case phase == Local && m.state.Info(id).Controlled:
		return 0, errors.New("the group is paused or following a seek; resume it, or wait a minute for the seek")
	case phase == Local && m.isUsed(id):
		return Returning, nil
	case phase == Local, phase == Adopting:
		return Upstream, nil
	case phase == Claiming:
		return Vacating, nil
	}
	return phase, nil
}

var errReservedGroup = errors.New("the group is reserved for the sidecars' own use")

const cannotRead = "the sidecars cannot read the group in the upstream cluster"

func errCannotRead(e *entry) error {
	return fmt.Errorf("%s (%w); %s", cannotRead, e.obstacle.err, HintFor(e.obstacle.err))
}

// Migrate moves a group to a phase that Plan has returned, at an operator's request.
func (m *Machine) Migrate(now time.Time, id string, to Phase, client string) error {
	m.now = now
	from := m.Owner(id)
	next := Owner{to, from.Reason}
	if from.Transactional() {
		next.Reason = Transactions
	} else if from.Reason == DirectMembers || to == Local && from.Reason != Transactions {
		next.Reason = Requested // which also ends automatic adoption
	}
	if next == from {
		return nil
	}
	e := m.entryOf(id)
	if !m.setOwner(e, next) {
		return errDiskFull
	}
	e.migration.failure, e.migration.configWarning = nil, ""
	if to != from.Phase {
		m.log(slog.LevelInfo, "group migration started", id,
			"from", from.Phase.String(), "to", to.String(), "client", client)
	}
	return nil
}

// Failure returns why the group's last migration was cancelled, or nil if it was not or that was long ago.
func (m *Machine) Failure(now time.Time, id string) error {
	e := m.entries[id]
	if e == nil || now.Sub(e.migration.failedAt) >= failureShownFor && !isTopicDenied(e.migration.failure) {
		return nil
	}
	return e.migration.failure
}

// ConfigWarning returns why a recent migration did not copy all of the group's configuration, or "".
func (m *Machine) ConfigWarning(now time.Time, id string) string {
	if e := m.entries[id]; e != nil && now.Sub(e.migration.configWarnedAt) < DeniedFor {
		return e.migration.configWarning
	}
	return ""
}

// warnOfConfig logs that a migration did not copy all of the group's configuration, and sets its ConfigWarning.
func (m *Machine) warnOfConfig(e *entry, message string, err error, hint string) {
	m.log(slog.LevelWarn, message, e.id, "err", err, "hint", hint)
	e.migration.configWarning, e.migration.configWarnedAt = fmt.Sprintf("%s (%v); %s", message, err, hint), m.now
}

// WasJustAdopted reports whether a group was adopted so recently that its members may still be rejoining.
func (m *Machine) WasJustAdopted(now time.Time, id string) bool {
	e := m.entries[id]
	return e != nil && now.Sub(e.migration.adoptedAt) < justAdoptedFor
}

// AwaitsUpstream is what Awaited returns during an upstream outage. It is a wire constant: the CLI compares it.
const AwaitsUpstream = "the upstream cluster to respond"

// Awaited names what a group's migration waits for: members, AwaitsUpstream, or nothing.
func (m *Machine) Awaited(now time.Time, id string) string {
	m.now = now
	e := m.entries[id]
	switch phase := m.Owner(id).Phase; {
	case phase == Returning && m.state.Info(id).Members > 0:
		return phrase.Quantity(m.state.Info(id).Members, "member")
	case e == nil, phase == Local, phase == Upstream:
		return ""
	case m.isUpstreamHung(e):
		return AwaitsUpstream
	}
	return e.migration.awaited
}

// isUpstreamHung reports whether the entry's own actions have had no response for hungAfter, or a first Join for
// HandoverTimeout. It is also true if the Machine is waiting for Start and was activated at least hungAfter ago.
func (m *Machine) isUpstreamHung(e *entry) bool {
	switch {
	case m.lifecycle.awaitsStart(): // a migration's actions wait until the upstream cluster has responded once
		return m.now.Sub(m.startedAt) >= hungAfter
	case m.failing[e] && m.failedRecently(e):
		return m.now.Sub(e.retry.since) >= hungAfter
	case e.isRunning(Join) && !e.claim.isHeld(): // the brokers' initial rebalance delay may be above the default
		return m.now.Sub(e.action.waitingSince) >= HandoverTimeout
	}
	return e.action != nil && m.now.Sub(e.action.waitingSince) >= hungAfter
}

// evictsLater reports whether a request is the heartbeat of a KIP-848 member that keeps working until the classic
// members of its migrating group have left. Otherwise the group would become classic, and its new generation would
// invalidate their last commits.
func (m *Machine) evictsLater(r *Request, phase Phase) bool {
	if beat, ok := r.Body.(*kmsg.ConsumerGroupHeartbeatRequest); !ok || beat.MemberEpoch <= 0 {
		return false
	}
	if phase == Returning {
		return m.state.Info(r.Group).MixedProtocols
	}
	e := m.entries[r.Group]
	return phase == Adopting && e != nil && e.migration.mixed
}

// warnIfSlow logs, once, the members that have held up a migration for long.
func (m *Machine) warnIfSlow(e *entry) {
	awaited := m.Awaited(m.now, e.id)
	if awaited == "" || awaited == AwaitsUpstream || e.migration.logged || !m.dueOrRevisit(e, e.migration.since.Add(slowMigration)) {
		return
	}
	e.migration.logged = true
	if m.Owner(e.id).Phase == Returning {
		m.log(slog.LevelWarn, "handover is waiting for members to give up their partitions", e.id, "members", awaited,
			"hint", "members do that when they poll; stop any that are stuck, or, if no direct consumer is waiting, "+
				"cancel the handover with 'offset-sidecar adopt --execute GROUP'")
		return
	}
	m.log(slog.LevelWarn, "migration is waiting for members to rejoin through a sidecar", e.id, "members", awaited,
		"hint", "if they bypass the sidecars, stop them or connect them to one; "+
			"a member that is gone counts until its session expires")
}

// advanceHandover moves a group in the phase Returning or Writing on, or back. It returns the new owner.
func (m *Machine) advanceHandover(e *entry, owner Owner) Owner {
	switch {
	case m.lifecycle == releasing:
	case m.isDenied(e):
		m.cancelHandover(e, errCannotRead(e))
	case owner.IsAutomaticHandover() && m.state.Info(e.id).ConsumerProtocol:
		m.postponeIfLate(e)
	case owner.Phase == Returning && m.state.Info(e.id).Members > 0:
		m.warnIfSlow(e)
		m.revisitAt(e, m.now.Add(slowMigration)) // keeps the entry
	case owner.Phase == Returning:
		m.setOwner(e, Owner{Writing, owner.Reason})
	}
	return m.Owner(e.id)
}

// checkHandoverTimeout cancels a handover if the upstream cluster still holds it up HandoverTimeout after its last
// member left. It does not wait for the action in flight.
func (m *Machine) checkHandoverTimeout(e *entry) {
	phase := m.Owner(e.id).Phase
	if evicted := phase == Writing || phase == Returning && m.state.Info(e.id).Members == 0; !evicted {
		return
	}
	e.migration.evicted.begin(m.now)
	if m.lifecycle == releasing || !m.dueOrRevisit(e, e.migration.evicted.since.Add(HandoverTimeout)) {
		return
	}
	why := "no response"
	if m.lifecycle == suspended {
		why = "a newer sidecar cluster has replaced this one"
	}
	if e.retry.err != nil {
		why = cmp.Or(e.obstacle.trouble, e.retry.err.Error())
	} else if !m.isUpstreamHung(e) {
		m.revisitAt(e, m.now.Add(UrgentRetry))
		return
	}
	m.cancelHandover(e, fmt.Errorf("the handover was cancelled because the upstream cluster did not accept the "+
		"offsets within %v: %s", HandoverTimeout, why))
}

// keepLocal ends a handover. It reports false if the disk is full.
func (m *Machine) keepLocal(e *entry) bool {
	next := Owner{}
	if m.Owner(e.id).Transactional() {
		next.Reason = Transactions
	}
	return m.setOwner(e, next)
}

func (m *Machine) cancelHandover(e *entry, why error) {
	if m.keepLocal(e) {
		e.migration.failure, e.migration.failedAt = why, m.now
		m.log(slog.LevelError, "handover failed, the group stays in the sidecars", e.id, "err", why)
	}
}

// nextWriting is next for a group in the phase Writing whose offsets are all upstream.
func (m *Machine) nextWriting(e *entry) *Action {
	if m.state.Info(e.id).Exists && !e.claim.isHeld() { // otherwise others could have committed in between
		m.revisitAt(e, m.now.Add(UrgentRetry))
		return nil
	}
	config := map[string]*string{}
	for _, entry := range m.state.Config(e.id) {
		if entry.Overridden {
			config[entry.Name] = &entry.Value
		}
	}
	if m.state.Lookup(group.ConfigRecord, e.id) != nil {
		return &Action{Kind: WriteConfig, Config: config}
	}
	m.startVacating(e)
	return nil
}

func (m *Machine) finishWriteConfig(e *entry, rejected error) {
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

func (m *Machine) startVacating(e *entry) {
	next := Owner{Vacating, m.Owner(e.id).Reason}
	switch next.Reason {
	case Transactions: // they do not force a handover, so an operator asked for it
		next.Reason = Requested
	case TransactionsAndMembers:
		next.Reason = DirectMembers
	}
	m.setOwner(e, next)
}

// nextVacating removes the placeholder. If the upstream cluster refuses that, it waits for it to expire.
func (m *Machine) nextVacating(e *entry) *Action {
	if api.IsRejection(e.retry.err) && m.now.Sub(e.retry.since) >= ClaimSession {
		m.finishLeave(e)
	} else if m.dueOrRevisit(e, m.retryAt(e)) && m.acquireSlot(e) {
		return leaveAction(e)
	}
	return nil
}

// finishVacating ends a handover or a cancelled adoption. The owner record does not say which it was.
func (m *Machine) finishVacating(e *entry) {
	if m.setOwner(e, Owner{Upstream, m.Owner(e.id).Reason}) {
		m.log(slog.LevelInfo, "group is owned by the upstream cluster", e.id)
	}
}

// nextRelayed is next for a group that the upstream cluster owns.
func (m *Machine) nextRelayed(e *entry, owner Owner) *Action {
	switch {
	case (owner.Reason.upstreamOnly() || m.mayAdoptEmpty(e, owner)) && m.wantsImport(e):
		return m.nextDescribe(e, 0)
	case owner.Reason == DirectMembers && m.now.Sub(e.migration.relayedAt) < ClaimSession && m.mayAdopt(e):
		return m.nextDescribe(e, watchInterval)
	}
	return nil
}

func (m *Machine) nextDescribe(e *entry, interval time.Duration) *Action {
	m.warnIfSlow(e)
	if m.dueOrRevisit(e, m.retryAt(e)) && m.dueOrRevisit(e, e.migration.polledAt.Add(interval)) && m.acquireSlot(e) {
		return &Action{Kind: Describe}
	}
	return nil
}

func (m *Machine) finishDescribe(e *entry, g *UpstreamGroup) {
	m.succeed(e)
	afterOutage := m.now.Sub(e.migration.polledAt) >= hungAfter
	e.migration.polledAt = m.now
	switch owner := m.Owner(e.id); {
	case owner.Phase == Adopting:
		if afterOutage { // the members could not leave meanwhile
			e.migration.since = m.now
		}
		if g.Holder != "" { // a placeholder from an earlier claim counts as a member until it expires
			g.Members, g.MemberIDs = append(g.Members, g.Holder), append(g.MemberIDs, "")
		}
		if m.mayContinueAdoption(e, owner, g) {
			m.setOwner(e, Owner{Claiming, owner.Reason})
		}
	case owner.Phase != Upstream:
	case owner.Reason.upstreamOnly():
		e.demand.intent, e.demand.readEnd = noIntent, m.nextSequence()
		e.obstacle.group = g
		if !g.ExcludesClassic() { // it was deleted, and its id is free
			m.forgetGroup(e.id)
		}
	case owner.Reason == DirectMembers && g.Type == api.ConsumerGroup && m.cfg.RejectDirect:
		m.relayFromNowOn(e, ConsumerProtocol, g)
	case m.mayAdoptEmpty(e, owner) && m.wantsImport(e):
		m.adoptIfEmpty(e, g)
	case owner.Reason == DirectMembers:
		m.watchMembers(e, g)
	}
}

// mayContinueAdoption reports whether the upstream members have left. It cancels an adoption that cannot succeed, and
// an automatic one that a direct consumer would hold up.
func (m *Machine) mayContinueAdoption(e *entry, owner Owner, g *UpstreamGroup) bool {
	e.migration.awaited, e.migration.mixed = strings.Join(g.Members, ", "), g.HasClassicMembers
	switch {
	case g.Type == api.ShareGroup || g.Type == api.StreamsGroup:
		m.adoptionFailed(e, errors.New(g.conflict()))
	case len(g.Members) == 0:
		return true
	case owner.Reason == DirectMembers && m.hasDirectMember(e, g):
		m.log(slog.LevelInfo, "a member has not come through a sidecar, adoption postponed", e.id,
			"members", e.migration.awaited, "hint", "it connects directly, or has died and its session has not expired yet")
		m.cancelAdoption(e)
	default:
		e.obstacle.clear(m.now)
	}
	return false
}

func (m *Machine) cancelAdoption(e *entry) {
	owner := m.Owner(e.id)
	owner.Phase = Upstream
	if e.claim.isHeld() || e.claim.leftover {
		owner.Phase = Vacating
	}
	m.setOwner(e, owner)
}

func (m *Machine) adoptionFailed(e *entry, err error) {
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		err = fmt.Errorf("the sidecars need the Read and Describe ACLs on the group: %w", err)
	}
	m.log(slog.LevelError, "adoption failed, the group stays upstream", e.id, "err", err)
	if api.IsDenied(err) { // without the ACL, the placeholder is left to expire
		e.claim.leftover = false
	}
	m.cancelAdoption(e)
	e.migration.failure, e.migration.failedAt = err, m.now
}

// nextClaiming is next for a group in the phase Claiming. Once the placeholder is in it, no one else gets
// partitions, so the offsets that are read then are final.
func (m *Machine) nextClaiming(e *entry) *Action {
	m.warnIfSlow(e)
	switch {
	case !m.dueOrRevisit(e, m.retryAt(e)) || !m.dueOrRevisit(e, e.migration.polledAt.Add(pollInterval)) || !m.acquireSlot(e):
		return nil
	case e.sync.phase == known && !e.claim.isHeld():
		return m.joinAction(e)
	}
	return &Action{Kind: Read, Claim: e.claim.member, WithConfig: e.claim.isHeld()}
}

func (m *Machine) finishAdoptionRead(e *entry, a *Action, r *Result) {
	owner := m.Owner(e.id)
	if owner.Phase != Claiming {
		return
	}
	delete(m.failing, e)
	m.noteClaim(e, &r.Group)
	if !m.mayContinueAdoption(e, owner, &r.Group) {
		e.migration.polledAt = m.now
		return
	}
	if !e.claim.isHeld() || !a.WithConfig {
		e.sync.becomeKnown()
		return
	}
	next := Owner{}
	if owner.Reason == Transactions {
		next.Reason = Transactions
	}
	var configErr error
	if !m.editOrRetry(e, func(ed group.Editor) {
		configErr = errors.Join(r.ConfigErr, m.adoptConfig(ed, e.id, r.Config))
		m.replaceOffsets(ed, e.id, a.cluster, r.Offsets)
		putOwner(ed, e.id, next)
	}) {
		return
	}
	m.enterPhase(e, next)
	e.migration, e.retry, e.obstacle, e.claim.hadGap = migration{adoptedAt: m.now}, retry{}, obstacle{}, false
	e.claim.wantedUntil = m.now.Add(membersExpectedFor)
	e.demand.noteImport(m.now)
	if configErr != nil {
		hint := "set the missing consumer.* entries again through a sidecar"
		if api.IsDenied(configErr) {
			hint += "; reading them needs DESCRIBE_CONFIGS on the group"
		}
		m.warnOfConfig(e, "cannot copy the group's configuration from the upstream cluster", configErr, hint)
	}
	e.usage.touch(m.now)
	e.sync.phase, e.sync.readAt = known, m.now
	m.notePending(e, r)
	m.log(slog.LevelInfo, "group migrated to the sidecars", e.id, "offsets", len(r.Offsets))
}

// replaceOffsets replaces an adopted group's local offsets, which predate the handover, with its upstream offsets.
func (m *Machine) replaceOffsets(ed group.Editor, id, cluster string, offsets []group.Offset) {
	for _, o := range slices.Collect(m.state.Offsets(id, m.cfg.Topics)) {
		ed.DeleteOffset(id, o.Partition)
	}
	record := importRecord{state: imported, at: m.now.UnixMilli(), cluster: []byte(cluster)}
	for _, o := range offsets {
		if o.Offset >= 0 && ed.Import(id, o) {
			record.found++
		}
	}
	ed.DeleteBases(id)
	ed.RecordStored(id, offsets)
	m.putImport(ed, id, record)
}

// adoptConfig applies a group's upstream configuration. It returns the errors of the entries that it had to skip.
func (m *Machine) adoptConfig(ed group.Editor, id string, config map[string]*string) error {
	var skipped []error
	values, err := m.state.MergeConfig(id, config, false)
	if err != nil { // one value that is out of range must not cost the others
		accepted := map[string]*string{}
		for _, name := range group.ConfigOrder(config) {
			accepted[name] = config[name]
			if _, err := m.state.MergeConfig(id, accepted, false); err != nil {
				delete(accepted, name)
				skipped = append(skipped, err)
			}
		}
		values, err = m.state.MergeConfig(id, accepted, false)
	}
	if err == nil {
		ed.Configure(id, values)
	}
	return errors.Join(skipped...)
}

// forgetGroup deletes what is left of a group that was deleted upstream. It reports false if the disk is full.
func (m *Machine) forgetGroup(id string) bool {
	if e := m.entries[id]; e != nil {
		e.claim.readsAfter = m.nextSequence() // a Read in flight may still return its offsets
		e.migration.failure = nil
	}
	return m.edit(func(ed group.Editor) {
		ed.DeleteGroup(id)
		m.forgetImport(ed, id)
		putOwner(ed, id, Owner{})
	})
}
