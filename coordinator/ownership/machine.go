package ownership

import (
	"cmp"
	"log/slog"
	"strings"
	"time"

	"github.com/google/btree"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// changeDelay is how long changes to a group are collected before the Machine acts on them.
const changeDelay = 10 * time.Millisecond

// Config configures a Machine. Its functions must not block.
type Config struct {
	Modes Modes
	// EmbeddedBroker means that the upstream cluster is the one inside 'dev'. Nothing else uses its groups, so
	// transactional commits work in every mode. Its data is lost with the sidecar's, so pauses need no copy there.
	EmbeddedBroker bool
	// RequireImport refuses a group whose ACL is missing, instead of serving it from its local offsets.
	RequireImport bool
	// RejectDirect makes every claim exclusive.
	RejectDirect bool
	// MirrorEvery is the interval between writes of a group's offsets.
	MirrorEvery time.Duration
	// MirrorPromptly shortens that interval as far as the load allows.
	MirrorPromptly bool
	// RequestTimeout limits how long a request waits.
	RequestTimeout time.Duration
	// ExtraWait is added to that. It is a few of the upstream cluster's round trips. It may be nil.
	ExtraWait func() time.Duration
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
func (c *Config) Enabled() bool { return c.Modes.Any() || c.EmbeddedBroker }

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
	suspended           // likewise, because a newer sidecar cluster has superseded this one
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
	lifecycle lifecycle
	startedAt time.Time
	servingAt time.Time // likewise, or when Start was called: a new cluster serves no request before that
	sequence  uint64    // orders requests, commits and actions

	entries      map[string]*entry
	lastObserved *entry                // saves Observe a lookup for each offset of a commit
	failing      map[*entry]bool       // entries whose last action did not reach the group's coordinator
	timers       *btree.BTreeG[*entry] // the entries that have a dueAt
	timerCount   uint64

	// Limits on the work for all groups together.
	urgent         pool
	background     pool
	pacing         pacing
	load           load
	claims         claimBudget
	pendingChecks  pendingChecks
	changedOffsets int // the size of all entries' changes

	topicIDs     map[string][16]byte // of the topics with mirrored offsets
	flushedAt    time.Time           // when Flush was last called
	releaseStart uint64              // the sequence number of ReleaseAll
	assignAfter  time.Time           // see DelayJoins
	scan         scan
	status       Status
	overLimit    overLimit
}

// New returns an inactive Machine for the groups in state.
func New(cfg Config, state *group.State) *Machine {
	cfg.MaxClaims = cmp.Or(cfg.MaxClaims, DefaultMaxClaims)
	cfg.MaxBacklog = cmp.Or(cfg.MaxBacklog, DefaultMaxBacklog)
	cfg.IdleAfter = cmp.Or(cfg.IdleAfter, DefaultIdleAfter)
	if cfg.ExtraWait == nil {
		cfg.ExtraWait = func() time.Duration { return 0 }
	}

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
		servingAt: now,
		timers:    newTimers(),
		entries:   map[string]*entry{},
		failing:   map[*entry]bool{},
		topicIDs:  map[string][16]byte{},
	}
	if !m.cfg.Enabled() {
		return
	}

	if lapsed {
		m.recordLapse()
	}
	m.startScan()
	m.recordRecovery()
}

// Start allows actions other than imports. Call it once it is certain that this sidecar cluster is not superseded.
func (m *Machine) Start(now time.Time) {
	m.now = now
	if m.lifecycle.awaitsStart() {
		m.lifecycle = running
		m.servingAt = now
		m.advanceAll()
	}
}

// Suspend is called when a newer sidecar cluster has superseded this one. Until the next Start, only imports and the
// heartbeats of held claims continue.
func (m *Machine) Suspend() {
	if m.lifecycle == starting || m.lifecycle == running {
		m.lifecycle = suspended
	}
}

// Deactivate drops all state that is not replicated. The results of actions in flight must be discarded.
func (m *Machine) Deactivate() {
	m.activation = activation{timers: newTimers()}
	m.out = Output{}
}

// HasOutput reports whether TakeOutput would return anything.
func (m *Machine) HasOutput() bool {
	o := &m.out
	return len(o.Records)+len(o.Replies)+len(o.Actions)+len(o.Wake)+len(o.Logs) > 0
}

// TakeOutput returns the output of all calls since the last one. The State must not change between those calls and
// TakeOutput.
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

		// Without an action, there will be no Finish to wake the group's requests.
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
	// An inactive Machine cannot track a group, because its maps are nil. A disabled one has nothing to mirror.
	if m.lifecycle == inactive || !m.cfg.Enabled() {
		return
	}

	for _, r := range records {
		c, ok := group.ChangeOf(r)
		if !ok || m.isLocalTopic(string(c.Topic)) {
			continue
		}
		e := m.trackObserved(c.Group)
		if e == nil {
			continue
		}

		e.usage.touch(now)
		if isCommit := c.Topic != nil; isCommit {
			m.noteCommit(e, c)
		} else {
			m.advanceSoon(e)
		}
	}
}

// trackObserved returns a group's entry, or else calls track. It is on the path of every commit, and does not allocate
// if the entry exists.
func (m *Machine) trackObserved(id []byte) *entry {
	if e := m.lastObserved; e != nil && e.id == string(id) {
		return e
	}

	e := m.entries[string(id)]
	if e == nil {
		e = m.track(string(id))
	}
	if e != nil {
		m.lastObserved = e
	}
	return e
}

func (m *Machine) nextSequence() uint64 {
	m.sequence++
	return m.sequence
}

// edit changes the State, and reports false if the disk is full.
func (m *Machine) edit(f func(group.Editor)) bool {
	if m.cfg.DiskFull() {
		return false
	}
	m.forceEdit(f)
	return true
}

// forceEdit changes the State even if the disk is full.
func (m *Machine) forceEdit(f func(group.Editor)) {
	effects := m.state.Edit(m.now, f)

	m.out.Records = append(m.out.Records, effects.Records...)
	m.out.Previous = append(m.out.Previous, effects.Previous...)
	m.out.Replies = append(m.out.Replies, effects.Replies...)
	m.out.Rebalances = append(m.out.Rebalances, effects.Rebalances...)
}

func (m *Machine) wake(id string) { m.out.Wake = append(m.out.Wake, id) }

func (m *Machine) log(level slog.Level, message, id string, fields ...any) {
	m.logWithoutGroup(level, message, append([]any{"group", id}, fields...)...)
}

func (m *Machine) logWithoutGroup(level slog.Level, message string, fields ...any) {
	m.out.Logs = append(m.out.Logs, Log{Level: level, Message: message, Fields: fields})
}

// Owner returns who coordinates a group: according to its record, or else to the configuration.
func (m *Machine) Owner(id string) Owner {
	owner := StoredOwner(m.state, id)
	if owner.isPlainLocal() {
		// The mode Passthrough does not take a group away from the sidecars.
		if id != "" && m.cfg.Modes.Of(id) == Passthrough && !m.isUsed(id) {
			return Owner{Phase: Upstream}
		}
		return owner
	}
	if m.cfg.Enabled() {
		return owner
	}

	// The record is from another configuration. Now the sidecars own every group that they can coordinate.
	if owner.Phase.IsUpstream() && owner.Reason.upstreamOnly() {
		return Owner{Upstream, owner.Reason}
	}
	return Owner{Phase: Local}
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

// topicName returns the name of a topic that a request identifies by name or by id, or "" if the id is unknown.
func (m *Machine) topicName(name string, id [16]byte) string {
	if name == "" {
		name, _ = m.cfg.Topics.TopicName(id)
	}
	return name
}

// isReserved reports whether id is Config.ReservedGroup, with or without a scope.
func (m *Machine) isReserved(id string) bool {
	scope, hasPrefix := strings.CutPrefix(id, m.cfg.ReservedGroup)
	isScoped := m.cfg.ReservedGroup != "" && strings.HasPrefix(scope, ".")
	return hasPrefix && (scope == "" || isScoped)
}
