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
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const (
	// maxDisconnection is how long an application may have no connection. kafka-go closes all of them in each rebalance.
	// The limit only saves time: a member that has died cannot end the final wait.
	maxDisconnection = 15 * time.Second
	// stallWarning is the time without progress after which the user is told why.
	stallWarning = time.Minute
)

// Options are the user's choices for a part.
type Options struct {
	Rate             int // records per second; 0 means no limit
	FinalWait        time.Duration
	JoinTimeout      time.Duration
	StallTimeout     time.Duration
	ReadPastStop     bool
	AcceptLastOffset bool
}

// Phase is the state of a part.
type Phase string

// The phases, in order.
const (
	Joining  Phase = "joining"  // the application has not yet subscribed to all of the part's topics
	Reading  Phase = "reading"  // some range is not finished
	Revoking Phase = "revoking" // the caller pauses the whole group, and some member may still have a partition
	Waiting  Phase = "waiting"  // the application gets time for the work that it has committed in advance
	Done     Phase = "done"
	Failed   Phase = "failed"
)

// IsFinal reports whether the part has a result, which never changes.
func (p Phase) IsFinal() bool { return p == Done || p == Failed }

// Progress is a snapshot of a part. Its numbers count offsets.
type Progress struct {
	Phase     Phase    `json:"phase"`
	Joined    bool     `json:"joined"` // the part has reached Reading, so the application uses the worker
	Total     int64    `json:"total"`
	Delivered int64    `json:"delivered"`
	Committed int64    `json:"committed"`
	Warnings  []string `json:"warnings,omitempty"` // only ever appended to
	Failure   *Failure `json:"failure,omitempty"`  // set in Failed
}

// Machine is one attempt at a part. It is not safe for concurrent use.
type Machine struct {
	group       string
	options     Options
	decoder     *batch.Decoder
	cursors     []*cursor
	byPartition map[group.Partition]*cursor
	topicNames  map[rangefile.TopicID]string
	limiter     limiter

	phase      Phase
	failure    *Failure
	warnings   []string
	startedAt  time.Time // when the application started; zero until then
	joinedAt   time.Time // when Reading began
	finishedAt time.Time // when Revoking began
	waitUntil  time.Time // when the final wait ends
	progressAt time.Time // when the stall timeout starts, which is ahead during a wait of our own
	verifiedAt time.Time // when the topics last had their ids
	sawStall   bool
	sawOutage  bool

	connections    int
	disconnectedAt time.Time // when a connection last closed
	members        []string  // in the latest snapshot
	otherGroups    map[string]bool
	sawJoin        bool
	hasDelivered   bool
}

// New returns the Machine for some ranges, at most one per partition. They must have the topics' ids, if the brokers do.
func New(id string, ranges rangefile.Ranges, options Options, decoder *batch.Decoder) *Machine {
	m := &Machine{
		group:       id,
		options:     options,
		decoder:     decoder,
		byPartition: map[group.Partition]*cursor{},
		topicNames:  map[rangefile.TopicID]string{},
		limiter:     limiter{rate: options.Rate},
		phase:       Joining,
		otherGroups: map[string]bool{},
	}
	for _, r := range ranges {
		c := newCursor(r)
		m.cursors = append(m.cursors, c)
		m.byPartition[group.Partition{Topic: r.Topic, Index: r.Partition}] = c
		m.topicNames[r.TopicID] = r.Topic
	}
	return m
}

// Progress returns the state of the part.
func (m *Machine) Progress() Progress {
	p := Progress{Phase: m.phase, Joined: !m.joinedAt.IsZero(), Warnings: m.warnings, Failure: m.failure}
	for _, c := range m.cursors {
		delivered := c.next
		if c.isDelivered {
			delivered = c.limit
		}
		committed := min(max(c.committed, c.Start), delivered)
		if m.isFinished(c) {
			committed = c.Stop
		}

		p.Total += c.Count()
		p.Delivered += delivered - c.Start
		p.Committed += committed - c.Start
	}
	return p
}

// Fail ends the part, unless it has a result already.
func (m *Machine) Fail(failure *Failure) {
	if !m.phase.IsFinal() {
		m.phase = Failed
		m.failure = failure
	}
}

func (m *Machine) failf(cause Cause, format string, args ...any) {
	m.Fail(Failuref(cause, format, args...))
}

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

// Exited records that the application has exited. status is how, as in "exit status 1".
func (m *Machine) Exited(status string) {
	if m.sawJoin {
		m.failf(Interrupted, "the application exited (%s), with %s", status, m.describePosition())
		return
	}
	m.failf(Interrupted, "the application exited (%s) before it joined group %s through the worker. %s",
		status, phrase.Group(m.group), bypassWarning)
}

// Connected records a new client connection.
func (m *Machine) Connected() { m.connections++ }

// Disconnected records the end of a client connection.
func (m *Machine) Disconnected(now time.Time) {
	m.connections--
	m.disconnectedAt = now
}

// loseMember fails the part if a member may have taken records with it that it has committed but not processed.
func (m *Machine) loseMember(what string) {
	if m.hasDelivered {
		m.failf(Interrupted, "%s, with %s", what, m.describePosition())
	}
}

func (m *Machine) describePosition() string {
	if c := m.firstUnfinished(); c != nil {
		return fmt.Sprintf("%s committed up to offset %d", c.name(), max(c.Start, c.lastCommit))
	}
	return "everything committed but perhaps not processed"
}

// TopicsChecked records the result of a check of the topics' ids that began at the given time. An error other than a
// *Failure means that the upstream cluster has not responded.
func (m *Machine) TopicsChecked(began time.Time, err error) {
	failure, isFailure := errors.AsType[*Failure](err)
	switch {
	case isFailure:
		m.Fail(failure)
	case err != nil:
		m.sawOutage = true
	default:
		m.verifiedAt = began
	}
}

// Observe advances the part by at most one phase, given a snapshot of its group. It must be called regularly.
func (m *Machine) Observe(now time.Time, described *group.Description) {
	m.observeOffsets(now, described)
	m.observeMembers(described)
	if m.connections == 0 && now.Sub(m.disconnectedAt) >= maxDisconnection {
		m.loseMember("the application has disconnected")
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
			m.phase = Revoking
			m.finishedAt = now
			m.progressAt = now
		}
	case Revoking:
		if hasRevokedAll(described) {
			m.phase = Waiting
			m.waitUntil = now.Add(m.options.FinalWait)
			m.progressAt = m.waitUntil
		}
	case Waiting:
		m.awaitEnd(described)
	}
	m.checkStall(now.Sub(m.progressAt))
}

func (m *Machine) checkStall(stalledFor time.Duration) {
	switch {
	case stalledFor >= m.options.StallTimeout:
		m.failf(Stalled, "no progress for --stall-timeout (%v): %s", m.options.StallTimeout, m.explainStall())
	case stalledFor >= stallWarning && !m.sawStall:
		m.sawStall = true
		m.warn(fmt.Sprintf("no progress for %v: %s", stallWarning, m.explainStall()))
	}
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
		c.committedAt = now
	}
}

func (m *Machine) observeMembers(described *group.Description) {
	var present []string
	for _, member := range described.Members {
		present = append(present, member.ID)
	}
	for _, id := range m.members {
		if !slices.Contains(present, id) {
			m.loseMember("a consumer timed out or was replaced")
		}
	}
	m.members = present
}

func (m *Machine) awaitJoin(now time.Time, described *group.Description) {
	switch {
	case len(m.missingTopics(described)) == 0:
		m.phase = Reading
		m.joinedAt = now
		m.progressAt = latest(m.progressAt, now)
	case !m.startedAt.IsZero() && now.Sub(m.startedAt) >= m.options.JoinTimeout:
		m.Fail(m.joinFailure(described))
	}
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

// awaitEnd ends the final wait. A session can outlast that wait, so each member must show that it has survived.
func (m *Machine) awaitEnd(described *group.Description) {
	isSilent := func(member group.MemberDescription) bool { return member.LastSeen.Before(m.waitUntil) }
	if slices.ContainsFunc(described.Members, isSilent) || m.verifiedAt.Before(m.finishedAt) {
		return
	}

	if c := m.firstUnfinished(); c != nil {
		m.failf(Interrupted, "the application moved its offset in %s back to %d", c.name(), c.committed)
		return
	}
	m.phase = Done
}
