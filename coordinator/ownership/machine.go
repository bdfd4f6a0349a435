package ownership

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/google/btree"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
)

// changeDelay is how long changes to a group are collected before the Machine acts on them.
const changeDelay = 10 * time.Millisecond

// Config configures a Machine. Its functions must not block.
type Config struct {
	Modes Modes
	// Transactions allows transactional commits in every mode.
	Transactions bool
	// RequireImport rejects the clients of a denied group that has no local offsets, instead of serving them.
	RequireImport bool
	// RejectDirect makes every claim exclusive.
	RejectDirect bool
	// MirrorEvery is the interval between writes of a group's offsets.
	MirrorEvery time.Duration
	// MirrorPromptly shortens that interval as far as the load allows.
	MirrorPromptly bool
	// RequestTimeout limits how long a request waits.
	RequestTimeout time.Duration
	// InitialRebalanceDelay is [group.Config.InitialRebalanceDelay].
	InitialRebalanceDelay time.Duration
	// ReservedGroup is the sidecars' own upstream group, which never migrates. Nor do its scoped forms.
	ReservedGroup string
	// LocalOffsetsTopic is [group.Config.LocalOffsetsTopic].
	LocalOffsetsTopic bool
	// These replace DefaultMaxClaims, DefaultMaxBacklog and DefaultIdleAfter unless they are 0.
	MaxClaims, MaxBacklog int
	IdleAfter             time.Duration

	Topics     group.Topics
	UpstreamID func() string   // the upstream cluster id; "" while it is unknown
	Recovery   func() Recovery // may be nil
	DiskFull   func() bool     // whether no record may be written
	LogBusy    func() bool     // whether bulk changes should wait for the log
	// StalledMembers returns the ids of a group's members that are known to have stopped. It may be nil.
	StalledMembers func(group string) []string
}

// Enabled reports whether any group may have offsets in both coordinators.
func (c *Config) Enabled() bool { return c.Modes.Any() || c.Transactions }

// Output is what the caller must do after calling a Machine's methods.
type Output struct {
	group.Effects           // records, already applied to the State, and responses to removed members
	Actions       []*Action // to start
	Wake          []string  // groups whose waiting requests must be routed again
	Logs          []Log
}

// Log is a message for the operator.
type Log struct {
	Level   slog.Level
	Message string
	Fields  []any
}

// lifecycle is the state of the Machine as a whole.
type lifecycle uint8

const (
	inactive  lifecycle = iota
	starting            // only imports run, until Start is called
	suspended           // likewise, because a newer sidecar cluster has replaced this one
	running
	releasing // the last sidecar is releasing all groups
)

func (l lifecycle) awaitsStart() bool { return l == starting || l == suspended }

// Machine decides who owns each group, and what must be done upstream for it. It is not safe for concurrent use.
type Machine struct {
	cfg   Config
	state *group.State
	now   time.Time
	out   Output
	activation
}

// activation is the state that lasts while this sidecar is active.
type activation struct {
	lifecycle  lifecycle
	startedAt  time.Time
	sequence   uint64 // orders requests, commits and actions
	entries    map[string]*entry
	timers     *btree.BTreeG[*entry] // the entries that have a dueAt
	timerCount uint64
	last       *entry // the entry that Observe last used

	urgent, background pool // schedule.go
	pacing             pacing
	load               load
	claims             claimBudget // claim.go
	pendingChecks      pendingChecks
	changedOffsets     int                 // the size of all entries' changes
	failing            map[*entry]bool     // entries whose last action did not reach the group's coordinator
	topicIDs           map[string][16]byte // of the topics with mirrored offsets
	flushedAt          time.Time
	releaseStart       uint64    // the sequence number of ReleaseAll
	assignAfter        time.Time // recovery.go
	scan               scan      // scan.go
	status             Status    // status.go
	overLimit          overLimit
}

// entry is the state of a group that the Machine is working on. Most groups have none.
type entry struct {
	id     string
	action *Action // in flight; nil if there is none

	claim      claim     // claim.go
	sync       syncState // sync.go
	obstacle   obstacle  // obstacle.go
	retry      retry     // retry.go
	demand     demand    // imports.go
	pending    pending   // pending.go
	migration  migration // migration.go
	usage      usage     // idle.go
	pauses     pauseCopy // pauses.go
	protection protection

	dueAt    time.Time // when to advance it again; zero if only an event can
	dueOrder uint64    // orders the entries that have the same dueAt
	slot     slot      // schedule.go
}

// isBlocked reports whether others have the group upstream. The entry may be nil.
func (e *entry) isBlocked() bool { return e != nil && e.obstacle.blocks() }

// isRunning reports whether the entry has an action of this kind in flight.
func (e *entry) isRunning(kind ActionKind) bool { return e.action != nil && e.action.Kind == kind }

// New returns an inactive Machine for the groups in state.
func New(cfg Config, state *group.State) *Machine {
	cfg.MaxClaims, cfg.MaxBacklog = cmp.Or(cfg.MaxClaims, DefaultMaxClaims), cmp.Or(cfg.MaxBacklog, DefaultMaxBacklog)
	cfg.IdleAfter = cmp.Or(cfg.IdleAfter, DefaultIdleAfter)
	m := &Machine{cfg: cfg, state: state, activation: activation{timers: newTimers()}}
	state.SetDeleteHook(m.beforeDelete)
	return m
}

// Activate is called after the State's Activate. lapsed says that no sidecar was active for so long that the claims
// may have expired.
func (m *Machine) Activate(now time.Time, lapsed bool) {
	m.now = now
	m.activation = activation{
		lifecycle: starting,
		startedAt: now,
		timers:    newTimers(),
		entries:   map[string]*entry{},
		failing:   map[*entry]bool{},
		topicIDs:  map[string][16]byte{},
	}
	if m.cfg.Enabled() {
		m.startScan(lapsed)
		m.recordRecovery()
	}
}

// Start allows actions other than imports. Call it once it is certain that no newer sidecar cluster replaces this one.
func (m *Machine) Start(now time.Time) {
	m.now = now
	if m.lifecycle.awaitsStart() {
		m.lifecycle = running
		m.advanceAll()
	}
}

// Suspend is called when a newer sidecar cluster has replaced this one. Until the next Start, only imports and the
// heartbeats of held claims continue.
func (m *Machine) Suspend() {
	if m.lifecycle == starting || m.lifecycle == running {
		m.lifecycle = suspended
	}
}

// Deactivate drops all state that is not replicated. The results of actions in flight must be discarded.
func (m *Machine) Deactivate() { m.activation, m.out = activation{timers: newTimers()}, Output{} }

// HasOutput reports whether TakeOutput would return anything.
func (m *Machine) HasOutput() bool {
	o := &m.out
	return len(o.Records)+len(o.Replies)+len(o.Actions)+len(o.Wake)+len(o.Logs) > 0
}

// TakeOutput returns the output of all calls since the last one. The State must not change between those calls and TakeOutput.
func (m *Machine) TakeOutput() Output {
	out := m.out
	m.out = Output{}
	return out
}

// Deadline returns when Tick is due, or the zero time.
func (m *Machine) Deadline() time.Time {
	if m.timers == nil {
		return time.Time{}
	}
	at := earlier(m.scan.dueAt, m.pacing.dueAt)
	if e, ok := m.timers.Min(); ok {
		at = earlier(at, e.dueAt)
	}
	return at
}

// maxTickEntries limits the work of one Tick, so that requests get a turn.
const maxTickEntries = 256

// Tick does the work that is due.
func (m *Machine) Tick(now time.Time) {
	m.now = now
	for range maxTickEntries {
		e, ok := m.timers.Min()
		if !ok || e.dueAt.After(now) {
			break
		}
		m.advance(e)
		if e.action == nil && m.isAwaited(e) {
			m.wake(e.id)
		}
	}
	if at := m.scan.dueAt; !at.IsZero() && !at.After(now) {
		m.tickScan()
	}
	m.dispatch()
}

// Observe must be called with all records that do not come from the Machine itself, as soon as they are applied. It
// has no output.
func (m *Machine) Observe(now time.Time, records []group.Record) {
	m.now = now
	if m.lifecycle == inactive || !m.cfg.Enabled() {
		return
	}
	for _, r := range records {
		c, ok := group.ChangeOf(r)
		if !ok || m.isLocalTopic(string(c.Topic)) {
			continue
		}
		e := m.last
		if e == nil || e.id != string(c.Group) {
			if e = m.entries[string(c.Group)]; e == nil {
				if e = m.track(string(c.Group)); e == nil {
					continue
				}
			}
			m.last = e
		}
		e.usage.touch(now)
		if c.Topic == nil {
			m.advanceSoon(e)
		} else {
			m.noteCommit(e, c)
		}
	}
}

// Finish reports the result of an action.
func (m *Machine) Finish(now time.Time, a *Action, r *Result) {
	m.now = now
	if a.Kind == ReadPending {
		m.pendingChecks.noteEnded()
	}
	e := m.entries[a.Group]
	switch {
	case e == nil:
		return
	case e.pending.action == a:
		m.finishReadPending(e, r)
		return
	case e.action != a:
		return
	}
	e.action = nil
	m.finish(e, a, r)
	if m.isAwaited(e) {
		m.wake(e.id)
	}
	m.advance(e)
	m.dispatch()
}

func (m *Machine) finish(e *entry, a *Action, r *Result) {
	if a.Kind == Join && a.Claim == (Claim{}) && !r.TookOver && !api.IsCoordinatorMoving(r.Err) {
		m.noteGap(e)
	}
	if a.Kind == Write && r.Err == nil {
		m.confirmWrite(e, a, r)
	}
	sessionExpired := a.Kind != Describe && m.elapsed(a.startedAt) >= ClaimSession
	expiredDuringJoin := a.Claim == Claim{} && IsNotMember(r.Err) // suspended between JoinGroup and SyncGroup
	switch {
	case a.Kind == Describe && e.usage.phase == checkingExistence:
		m.finishExistenceCheck(e, a, r)
	case a.Kind == Describe && r.Group.ReadDenied && m.Owner(e.id).awaitsAdoption():
		m.actionFailed(e, a, &Result{Err: kerr.GroupAuthorizationFailed}) // its members could not be removed
	case a.Kind == Read && r.Group.ReadDenied && e.demand.intent > toFetch && m.requiresImport(e.id):
		m.actionFailed(e, a, &Result{Err: kerr.GroupAuthorizationFailed}) // the Read itself needed only the Describe ACL
	case sessionExpired && (r.Err == nil || expiredDuringJoin):
		m.lapse(e)
	case a.Kind == Check && errors.Is(r.Err, kerr.RebalanceInProgress):
		m.noteRebalance(e, a)
	case r.Err != nil:
		m.actionFailed(e, a, r)
	default:
		m.actionSucceeded(e, a, r)
	}
}

func (m *Machine) actionSucceeded(e *entry, a *Action, r *Result) {
	switch a.Kind {
	case Describe:
		m.finishDescribe(e, &r.Group)
	case Read:
		m.finishRead(e, a, r)
	case Check:
		m.finishCheck(e, a)
	case Join:
		m.finishJoin(e, a, r)
	case Write:
		m.finishWrite(e, a, r)
	case Leave:
		m.finishLeave(e)
	case DeleteOffsets, DeleteGroup:
		m.finishDelete(e, a, r)
	case WriteConfig:
		m.finishWriteConfig(e, r.ConfigErr)
	case WritePauses:
		m.finishWritePauses(e, a, r.ConfigErr)
	}
}

// actionFailed handles an error for a whole action.
func (m *Machine) actionFailed(e *entry, a *Action, r *Result) {
	if a.Claim != (Claim{}) && a.Kind != Read && IsNotMember(r.Err) {
		m.claimRejected(e, r.Err)
		return
	}
	switch {
	case a.Kind == Join, a.Kind == Write, a.Kind == WritePauses,
		(a.Kind == Check || a.Kind == Leave) && api.IsRejection(r.Err):
		m.loseClaim(e) // the request may still arrive; the next Join fences it
	case a.Kind == Check:
		e.claim.heartbeatAt = m.now.Add(heartbeatRetry)
	case a.Kind == DeleteGroup, a.Kind == DeleteOffsets:
		m.invalidate(e) // others may use the group before the next attempt
	}
	joinRejected := a.Kind == Join && api.IsRejection(r.Err) && !api.IsDenied(r.Err) && !IsNotMember(r.Err)
	switch {
	case errors.Is(r.Err, context.Canceled):
	case joinRejected && m.Owner(e.id).Phase == Local:
		m.joinRejected(e, r.Err)
	default:
		m.fail(e, a, r.Err)
		m.classifyFailure(e, a, r)
	}
}

// advance starts the entry's next action if one is due, and otherwise sets its timer or forgets it. It derives what to
// do from the state alone, so calling it too often does no harm.
func (m *Machine) advance(e *entry) {
	m.setTimer(e, time.Time{})
	m.checkLapse(e)
	m.checkHandoverTimeout(e)
	if e.action == nil {
		if a := m.next(e); a != nil {
			e.action = m.start(e, a)
		} else {
			m.freeSlot(e)
		}
	}
	if e.action == nil && e.dueAt.IsZero() && e.slot.queuedIn == nil && !m.isNeeded(e) {
		if m.hasGivenUp(e) && m.isMirrored(e.id) && m.hasUnwrittenOffsets(e) {
			m.log(slog.LevelWarn, "could not mirror the final offsets", e.id,
				"hint", "keep the data directory: it has the only copy of these offsets")
		}
		m.forget(e)
	}
}

// next returns the action that is due for an entry, or nil. It may change the group's records.
func (m *Machine) next(e *entry) *Action {
	owner := m.Owner(e.id)
	switch migrates := owner.Phase.IsUpstream() && owner.Phase != Upstream; {
	case migrates && m.lifecycle.awaitsStart():
		m.revisitAt(e, m.now.Add(FirstRetry))
		return nil
	case migrates && m.lifecycle == releasing, m.hasGivenUp(e):
		return m.nextRelease(e, importRecord{})
	}
	switch owner.Phase {
	case Vacating:
		return m.nextVacating(e)
	case Upstream:
		return m.nextRelayed(e, owner)
	case Adopting:
		return m.nextDescribe(e, pollInterval)
	case Claiming:
		return m.nextClaiming(e)
	case Local:
		owner = m.handOverIfAwaited(e)
	case Returning, Writing:
		owner = m.advanceHandover(e, owner)
	}
	return m.nextLocal(e, owner)
}

// nextLocal is next for a group whose members, if it has any, are in the sidecars.
func (m *Machine) nextLocal(e *entry, owner Owner) *Action {
	if e.claim.isHeld() && m.dueOrRevisit(e, e.claim.heartbeatAt) {
		return &Action{Kind: Check, Claim: e.claim.member}
	}
	m.reimportDaily(e)
	record := m.importOf(e.id)
	m.scheduleRecheck(e, record)
	if m.isDenied(e) && !m.isRechecking(e) || !m.dueOrRevisit(e, m.retryAt(e)) {
		return nil
	}
	if !m.isCurrent(e.id, record) || m.wantsImport(e) {
		return m.nextImport(e, owner, record)
	}
	if m.lifecycle.awaitsStart() {
		m.revisitAt(e, m.now.Add(FirstRetry))
		return nil
	}
	m.requestClaim(e, owner)
	if a, busy := m.nextSync(e, owner, record); busy {
		return a
	}
	if a := m.nextClaim(e, owner); a != nil {
		return a
	}
	switch {
	case m.lifecycle == releasing:
		return m.nextRelease(e, record)
	case owner.Phase == Writing:
		return m.nextWriting(e)
	case owner.Phase == Local:
		return m.nextIdle(e, record)
	}
	return nil
}

func (m *Machine) start(e *entry, a *Action) *Action {
	a.Group, a.startedAt, a.sequence, a.cluster = e.id, m.now, m.nextSequence(), m.cfg.UpstreamID()
	a.waitingSince = m.now
	m.out.Actions = append(m.out.Actions, a)
	return a
}

func (m *Machine) nextSequence() uint64 {
	m.sequence++
	return m.sequence
}

// entryOf returns a group's entry, creating it if needed.
func (m *Machine) entryOf(id string) *entry {
	e := m.entries[id]
	if e == nil {
		e = &entry{id: id}
		e.claim.confirmedAt, e.usage.at, e.migration.since = m.startedAt, m.now, m.now
		e.claim.hadGap = m.state.Lookup(group.GapRecord, id) != nil
		if m.hasInheritedClaim(id) { // so that checkLapse notices if it expires before the first Read
			e.claim.leftover, e.claim.confirmedAt = true, m.startedAt.Add(-heartbeatInterval)
		}
		m.entries[id] = e
		delete(m.scan.untracked, id)
		m.advanceSoon(e)
	}
	return e
}

// track is like entryOf for a local group that has been imported, and advances it soon. For others it returns nil.
func (m *Machine) track(id string) *entry {
	if m.state.Lookup(group.ImportRecord, id) == nil || m.modeOf(id) == Off || m.Owner(id).Phase.IsUpstream() {
		return nil
	}
	e := m.entryOf(id)
	m.advanceSoon(e)
	return e
}

// isNeeded reports whether an entry without work must be kept. If that is only for a time, it calls revisitAt.
func (m *Machine) isNeeded(e *entry) bool {
	if m.lifecycle != releasing && m.state.Info(e.id).InUse && !e.claim.isHeld() && !m.Owner(e.id).Phase.IsUpstream() {
		m.revisitAt(e, m.now.Add(unprotectedAfter/3)) // it is reported as unprotected until its members leave
		return true
	}
	return e.claim.phase != unclaimed || e.pending.action != nil || !m.dueOrRevisit(e, m.keepUntil(e))
}

func (m *Machine) forget(e *entry) {
	if e.isBlocked() && m.isMirrored(e.id) && m.importOf(e.id).state == stale {
		m.scan.untracked[e.id] = true
	}
	m.skipChanges(e)
	delete(m.failing, e)
	delete(m.entries, e.id)
	m.last = nil
}

// edit changes the State, and reports false if the disk is full.
func (m *Machine) edit(f func(group.Editor)) bool {
	if m.cfg.DiskFull() {
		return false
	}
	m.emit(m.state.Edit(m.now, f))
	return true
}

func (m *Machine) emit(effects group.Effects) {
	o := &m.out
	o.Records, o.Previous = append(o.Records, effects.Records...), append(o.Previous, effects.Previous...)
	o.Replies, o.Rebalances = append(o.Replies, effects.Replies...), append(o.Rebalances, effects.Rebalances...)
}

func (m *Machine) wake(id string) { m.out.Wake = append(m.out.Wake, id) }

func (m *Machine) log(level slog.Level, message, id string, fields ...any) {
	m.out.Logs = append(m.out.Logs, Log{level, message, append([]any{"group", id}, fields...)})
}

// Owner returns who coordinates a group: according to its record, or else to the configuration.
func (m *Machine) Owner(id string) Owner {
	owner := StoredOwner(m.state, id)
	switch {
	case owner == Owner{}:
		if id != "" && m.cfg.Modes.Of(id) == Passthrough && !m.isUsed(id) {
			return Owner{Phase: Upstream}
		}
	case m.cfg.Enabled():
	case owner.Phase.IsUpstream() && owner.Reason.upstreamOnly():
		owner.Phase = Upstream
	default:
		return Owner{}
	}
	return owner
}

// MayHaveUpstreamGroups reports whether the upstream cluster may own any group.
func (m *Machine) MayHaveUpstreamGroups() bool {
	for range m.state.Names(group.OwnerRecord) {
		return true
	}
	return m.cfg.Modes.atLeast(Passthrough)
}

// Mode returns the configured mode of a group.
func (m *Machine) Mode(id string) Mode { return m.cfg.Modes.Of(id) }

// modeOf returns how a local group is treated now. Transactions and a handover need its offsets upstream in any mode.
func (m *Machine) modeOf(id string) Mode {
	if owner := m.Owner(id); owner.Transactional() || owner.Phase == Writing {
		return MirrorOffsets
	}
	if m.isReserved(id) {
		return Off
	}
	return min(m.cfg.Modes.Of(id), MirrorOffsets)
}

func (m *Machine) isMirrored(id string) bool { return m.modeOf(id) == MirrorOffsets }

// isUsed reports whether the sidecars serve a group, or have served it.
func (m *Machine) isUsed(id string) bool {
	return m.state.Lookup(group.ImportRecord, id) != nil || m.state.Info(id).Exists
}

// isLocalTopic reports whether the sidecars serve a topic themselves, so that its offsets mean nothing upstream.
func (m *Machine) isLocalTopic(topic string) bool {
	return m.cfg.LocalOffsetsTopic && topic == group.OffsetsTopic
}

// hasLocalTopicOffset reports whether a group has committed an offset in the local offsets topic.
func (m *Machine) hasLocalTopicOffset(id string) bool {
	for i := range int32(group.LogPartitions) {
		if _, found := m.state.Offset(id, group.Partition{Topic: group.OffsetsTopic, Index: i}, m.cfg.Topics); found {
			return true
		}
	}
	return false
}

func (m *Machine) isUnknownTopic(name string) bool {
	_, _, known := m.cfg.Topics.Topic(name)
	return !known
}

// isReserved reports whether id is Config.ReservedGroup, with or without a scope.
func (m *Machine) isReserved(id string) bool {
	scope, ok := strings.CutPrefix(id, m.cfg.ReservedGroup)
	return ok && (scope == "" || scope[0] == '.' && m.cfg.ReservedGroup != "")
}
