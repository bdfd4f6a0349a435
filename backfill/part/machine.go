package part

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/batch"
)

const (
	// maxDisconnection is how long an application may have no connection. kafka-go closes all of them in each rebalance.
	// The limit only saves time: a member that has died cannot end the final wait.
	maxDisconnection = 15 * time.Second
	// stallWarning is the time without progress after which the user is told why.
	stallWarning = time.Minute
	// lastChance is the most time that a stalled application gets to revoke its partitions.
	lastChance = time.Minute
)

// Options are the user's choices for a part.
type Options struct {
	Rate             int // records per second; 0 means no limit
	FinalWait        time.Duration
	JoinTimeout      time.Duration
	StallTimeout     time.Duration
	ReadPastStop     bool
	AcceptLastOffset bool
	AcceptAnyExit    bool
	TrustCommits     bool
	AnyOrder         bool     // a split by offset may deliver records with keys
	ReadGroups       []string // patterns of the other groups that are not paused
	PauseOtherGroups bool     // the remaining ones may go without the records of topics outside the file
}

// Task is what a worker has been asked to do.
type Task struct {
	Group string
	// Ranges has at most one range per partition, except by key. They must have the topics' ids, if the brokers do.
	Ranges rangefile.Ranges
	// Share is zero unless the backfill is by key. LogStarts then has the first offset of each partition's log.
	Share     Share
	LogStarts map[group.Partition]int64
	// HasTable means that the upstream cluster has the topic in which Goka would keep the group's state.
	HasTable bool
	// FileTopics has the ids of the range file's topics, by name. It need not have those of Ranges.
	FileTopics map[string]rangefile.TopicID
	// SeesExit means that the application is the worker's child, so that [Machine.Exited] is called.
	SeesExit bool
	// SkipsUnreadTopics lets the part continue without the topics that have no subscriber at the join timeout.
	SkipsUnreadTopics bool
}

// Phase is the state of a part.
type Phase string

// The phases, in order.
const (
	Joining  Phase = "joining"  // the application has not yet subscribed to all of the part's topics
	Reading  Phase = "reading"  // some range is not finished
	Waiting  Phase = "waiting"  // the application may still do work that it has committed in advance
	Revoking Phase = "revoking" // the caller pauses the whole group, and some member may still have a partition
	Stopping Phase = "stopping" // the caller stops the application, which must end cleanly
	Leaving  Phase = "leaving"  // after the last commit, the application has exited, or must do so as a member has left
	Resting  Phase = "resting"  // the caller pauses the whole group after an interruption; the part will fail
	Done     Phase = "done"
	Failed   Phase = "failed"
)

// IsFinal reports whether the part has a result, which never changes.
func (p Phase) IsFinal() bool { return p == Done || p == Failed }

// NeedsPause reports whether the caller must pause the whole group when the part enters this phase.
func (p Phase) NeedsPause() bool { return p == Revoking || p == Resting }

// Progress is a snapshot of a part. Its numbers count offsets.
type Progress struct {
	Phase     Phase    `json:"phase"`
	Joined    bool     `json:"joined"` // the part has reached Reading, so the application uses the worker
	Total     int64    `json:"total"`
	Delivered int64    `json:"delivered"`
	Committed int64    `json:"committed"`
	Warnings  []string `json:"warnings,omitempty"` // only ever appended to
	Failure   *Failure `json:"failure,omitempty"`  // set in Failed
	// Unread has the ranges that were taken out of the part, because the application does not read their topics.
	Unread rangefile.Ranges `json:"unread,omitempty"`
	// Settled has the offsets of a failed part that need not be repeated.
	Settled rangefile.Ranges `json:"settled,omitempty"`
}

// Machine is one attempt at a part. It is not safe for concurrent use.
type Machine struct {
	task        Task
	options     Options
	decoder     *batch.Decoder
	cursors     []*cursor
	byPartition map[group.Partition]*cursor
	topicNames  map[rangefile.TopicID]string
	fileTopics  map[string]bool
	unread      rangefile.Ranges
	limiter     limiter
	extras      extras
	watch       watch
	rest        rest

	phase      Phase
	failure    *Failure
	warnings   []string
	startedAt  time.Time // when the application started; zero until then
	joinedAt   time.Time // when Reading began
	finishedAt time.Time // when Waiting, Revoking or Leaving began
	revokedAt  time.Time // when all members had revoked their partitions; zero until then
	progressAt time.Time // when the stall timeout starts, which is ahead during a wait of our own
	verifiedAt time.Time // when the topics last had their ids and, by key, production stood still
	observedAt time.Time // the time of the latest snapshot
	sawStall   bool
	sawOutage  bool
	// isLastChance means that Revoking began because of a stall, in the hope of a commit.
	isLastChance bool

	exit *Exit // nil while the application runs
	// hasLostMember and isInDoubt limit what a failed part settles (end.go).
	hasLostMember bool
	isInDoubt     bool

	connections    int
	disconnectedAt time.Time       // when a connection last closed
	holders        map[string]bool // the members that have had a partition of the part, by id
	leavers        map[string]bool // the holders that have asked to leave, while snapshots still have them
	otherGroups    map[string]bool
	sawConnection  bool
	sawSASL        bool
	sawFetch       bool
	sawJoin        bool
	sawLeave       bool // of a holder
	hasDelivered   bool
}

// New returns the Machine for a task.
func New(task Task, options Options, decoder *batch.Decoder) *Machine {
	m := &Machine{
		task:        task,
		options:     options,
		decoder:     decoder,
		byPartition: map[group.Partition]*cursor{},
		topicNames:  map[rangefile.TopicID]string{},
		fileTopics:  map[string]bool{},
		limiter:     newLimiter(options.Rate),
		phase:       Joining,
		holders:     map[string]bool{},
		leavers:     map[string]bool{},
		otherGroups: map[string]bool{},
	}
	for name, id := range task.FileTopics {
		m.topicNames[id] = name
		m.fileTopics[name] = true
	}
	origins := task.Origins()
	for _, pieces := range task.Ranges.ByPartition() {
		partition := group.Partition{Topic: pieces[0].Topic, Index: pieces[0].Partition}
		c := newCursor(pieces, origins[partition])
		m.cursors = append(m.cursors, c)
		m.byPartition[partition] = c
		m.topicNames[c.TopicID] = c.Topic
		m.fileTopics[c.Topic] = true
	}
	return m
}

// Progress returns the state of the part.
func (m *Machine) Progress() Progress {
	p := Progress{
		Phase: m.phase, Joined: !m.joinedAt.IsZero(), Warnings: m.warnings, Failure: m.failure,
		Unread: m.unread, Settled: m.settled(),
	}
	for _, c := range m.cursors {
		delivered := c.next
		if c.isDelivered {
			delivered = c.limit
		}
		committed := min(max(c.committed, c.Start), delivered)
		if m.isFinished(c) {
			committed = c.Stop
		}

		p.Total += c.countBefore(c.Stop)
		p.Delivered += c.countBefore(delivered)
		p.Committed += c.countBefore(committed)
	}
	return p
}

// Fail ends the part, unless it has a result already.
func (m *Machine) Fail(failure *Failure) {
	if failure.Cause != Interrupted && failure.Cause != Stalled {
		m.isInDoubt = true
	}
	if !m.phase.IsFinal() {
		m.phase = Failed
		m.failure = failure
	}
}

func (m *Machine) failf(cause Cause, format string, args ...any) {
	m.Fail(Failuref(cause, format, args...))
}

// failHere is like failf, for a failure that the records at the committed offsets may have caused.
func (m *Machine) failHere(cause Cause, format string, args ...any) {
	failure := Failuref(cause, format, args...)
	if m.hasDelivered {
		var offsets []int64
		for _, c := range m.cursors {
			offsets = append(offsets, max(c.Start, c.lastCommit))
		}
		failure.Position = fmt.Sprint(offsets)
	}
	m.Fail(failure)
}

// Clarify replaces the failure of a part with its underlying reason.
func (m *Machine) Clarify(reason *Failure) { m.failure = reason }

func (m *Machine) warn(text string) {
	if !slices.Contains(m.warnings, text) {
		m.warnings = append(m.warnings, text)
	}
}

// Started starts the join timeout. Only the first call counts.
func (m *Machine) Started(now time.Time) {
	if m.startedAt.IsZero() {
		m.startedAt = now
	}
}

// Connected records a new client connection.
func (m *Machine) Connected() {
	m.connections++
	m.sawConnection = true
}

// Disconnected records the end of a client connection.
func (m *Machine) Disconnected(now time.Time) {
	m.connections--
	m.disconnectedAt = now
}

func (m *Machine) describePosition() string {
	if c := m.firstUnfinished(); c != nil {
		return fmt.Sprintf("%s committed up to offset %d", c.name(), max(c.Start, c.lastCommit))
	}
	return "everything committed but perhaps not processed"
}

// TopicsChecked records the result of a check that began at the given time. It covers the topics' ids and, by key, that
// production stands still. A *Failure is believed only if it has missing ranges or the cause Unordered: a broker that is
// starting can deny that a topic exists.
func (m *Machine) TopicsChecked(began time.Time, err error) {
	failure, isFailure := errors.AsType[*Failure](err)
	switch {
	case isFailure && (len(failure.Missing) > 0 || failure.Cause == Unordered || failure.Cause == NoOffset):
		m.Fail(failure)
	case err != nil:
		m.sawOutage = true
	default:
		m.verifiedAt = began
	}
}

// Observe advances the part by at most one phase, given a snapshot of its group. It must be called regularly.
func (m *Machine) Observe(now time.Time, described *group.Description) {
	m.observedAt = now
	m.observeOffsets(now, described)
	m.observeMembers(described)
	if m.connections == 0 && now.Sub(m.disconnectedAt) >= maxDisconnection {
		m.loseMember(now, "the application has disconnected")
	}

	switch m.phase {
	case Joining:
		m.awaitJoin(now, described)
		return
	case Reading:
		for _, c := range m.cursors {
			c.releaseEnd(now.Sub(m.progressAt))
		}
		if m.firstUnfinished() == nil {
			m.beginFinalWait(now)
		}
	case Waiting:
		m.awaitQuiet(now)
		return
	case Revoking:
		m.awaitEnd(now, described)
	case Leaving:
		m.awaitExit()
	case Resting:
		m.awaitRest(now, described)
		return
	default:
		return
	}
	m.checkStall(now)
}

// finish enters a phase in which nothing more is to be delivered.
func (m *Machine) finish(now time.Time, phase Phase) {
	m.phase = phase
	m.finishedAt = now
	m.progressAt = now
}

func (m *Machine) checkStall(now time.Time) {
	limit := m.options.StallTimeout
	if m.isLastChance {
		limit = min(limit, lastChance)
	}

	// Steady work on one batch brings no commit.
	isWorking := m.watch.excess != nil || now.Sub(m.watch.busyAt) < limit
	isExcused := isWorking && !m.isLastChance && !m.isOutOfPatience(now)
	stalledFor := now.Sub(m.progressAt)
	isStalled := stalledFor >= limit && !isExcused

	switch {
	case isStalled && m.phase == Reading && m.isAllDelivered():
		// Many applications commit what is left when they lose their partitions.
		m.isLastChance = true
		m.finish(now, Revoking)
	case isStalled:
		m.failStalled()
	case stalledFor >= stallWarning && !m.sawStall:
		m.sawStall = true
		m.warn(fmt.Sprintf("no progress for %v: %s", stallWarning, m.explainStall()))
	}
}

func (m *Machine) failStalled() {
	m.failHere(Stalled, "no progress for --stall-timeout (%v): %s", m.options.StallTimeout, m.explainStall())
}

func (m *Machine) observeOffsets(now time.Time, described *group.Description) {
	for _, o := range described.Offsets {
		c := m.byPartition[group.Partition{Topic: o.Topic, Index: o.Partition}]

		// Until the application commits, the offset is the worker's own.
		if c == nil || c.lastCommit == none || o.Offset == c.committed {
			continue
		}
		if o.Offset > c.committed {
			m.progressAt = latest(m.progressAt, now)
		}
		c.committed = o.Offset
		m.noteCommit(now, c)
	}
}

func (m *Machine) awaitJoin(now time.Time, described *group.Description) {
	if m.awaitsProcesses() && len(described.Members) > 0 {
		// The caller fails the part if it cannot find them.
		return
	}
	missing := m.missingTopics(described)
	if len(missing) > 0 {
		if m.startedAt.IsZero() || now.Sub(m.startedAt) < m.options.JoinTimeout {
			return
		}
		readsOthers := len(missing) < len(m.task.Ranges.Topics())
		if !m.task.SkipsUnreadTopics || !readsOthers || m.sawOutage {
			m.Fail(m.joinFailure(described))
			return
		}
		m.skipTopics(missing)
	}

	m.phase = Reading
	m.joinedAt = now
	m.progressAt = latest(m.progressAt, now)
}

// skipTopics takes topics out of the part.
func (m *Machine) skipTopics(topics []string) {
	isSkipped := func(c *cursor) bool { return slices.Contains(topics, c.Topic) }
	m.unread = m.task.Ranges.OfTopics(topics...)
	m.cursors = slices.DeleteFunc(m.cursors, isSkipped)
	maps.DeleteFunc(m.byPartition, func(_ group.Partition, c *cursor) bool { return isSkipped(c) })
}

// missingTopics returns the part's topics to which no member subscribes.
func (m *Machine) missingTopics(described *group.Description) []string {
	missing := map[string]bool{}
	for _, c := range m.cursors {
		missing[c.Topic] = true
	}
	for _, member := range described.Members {
		for _, topic := range member.Topics {
			delete(missing, topic)
		}
		// The topics that match a KIP-848 pattern show only in the assignment.
		for _, assigned := range member.Partitions {
			delete(missing, assigned.Topic)
		}
	}
	return slices.Sorted(maps.Keys(missing))
}

// hasRevokedAll reports whether the whole group is paused, and its members have followed.
func hasRevokedAll(described *group.Description) bool {
	control := described.Control
	if control == nil || slices.ContainsFunc(control.Pauses, func(p group.Pause) bool { return p.Resumed }) {
		return false
	}
	return described.State == "Stable" && !control.Reassign && len(control.Holding) == 0
}
