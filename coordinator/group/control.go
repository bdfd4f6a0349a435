package group

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// An operator can pause a running group (pause.go) and change its offsets (seek.go, seek_guard.go). Both work by
// withholding partitions from the members' assignments. The type control holds the state of both. A group has one only
// while it has a pause or a recent seek, so other groups pay nothing for this.

const (
	// DefaultSeekDeadline is how long a member gets to respond to a seek before it is removed.
	DefaultSeekDeadline = 15 * time.Second

	outsideCommitWindow = 30 * time.Second   // how long a non-member's commit suggests that assign() is in use
	maxSeekBytes        = maxRecordBytes / 2 // for a new command; the record grows as its seeks progress
	maxPauseBytes       = 64 << 10
	largeSeek           = 64 // partitions
	busyControlTick     = 250 * time.Millisecond
	idleControlTick     = 10 * time.Second // bounds the delay that Rearm adds to the end of a pause
)

// Action is what a Command does.
type Action string

// The actions.
const (
	SeekAction   Action = "seek"
	PauseAction  Action = "pause"
	ResumeAction Action = "resume"

	// OverwriteAction is only found in events: local commits have replaced upstream offsets. See [Editor.Overwrite].
	OverwriteAction Action = "overwrite"
)

// Target names what a Command applies to. For a pause or resume, an empty Topic means all topics, and the Partition
// AllPartitions all of a topic's.
type Target struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset,omitempty"`   // for a seek
	Metadata  string `json:"metadata,omitempty"` // for a seek
}

// AllPartitions is the Partition of a Target that covers a topic or the whole group.
const AllPartitions = -1

func (t *Target) partition() Partition { return Partition{t.Topic, t.Partition} }

// Command is an operator's request to seek, pause or resume.
type Command struct {
	ID      string    `json:"id"` // unique; a command that is sent twice is executed once
	Action  Action    `json:"action"`
	Targets []Target  `json:"targets"`
	Until   time.Time `json:"until,omitzero"` // when a pause ends by itself
	// DeadlineMillis replaces DefaultSeekDeadline unless it is 0. It also lets a pause or resume remove any late member.
	DeadlineMillis int32 `json:"deadline_ms,omitempty"`
	// Stalled has the ids of the members that a pause or resume removes if they are late.
	Stalled []string `json:"stalled,omitempty"`
}

// Control is the state of a group's pauses and seeks. It is the value of the control record.
type Control struct {
	Pauses  Pauses `json:"pauses,omitempty"`
	Streams bool   `json:"streams,omitempty"` // the paused group is a Kafka Streams application
	Seeks   []Seek `json:"seeks,omitempty"`   // at most one per partition
	// Reassign is true until the members' assignments reflect which partitions are withheld.
	Reassign       bool         `json:"reassign,omitempty"`
	DeadlineMillis int32        `json:"deadline_ms,omitempty"` // of the last seek
	Removed        []MemberName `json:"removed,omitempty"`     // members that missed that deadline
	Removal        *Removal     `json:"removal,omitempty"`     // of the last pause or resume
	// AssignAfter is the earliest time at which the group assigns partitions again, or zero. See quirks.StreamsRejoinWait.
	AssignAfter time.Time `json:"assign_after,omitzero"`
	// Holding lists the members that may still be reading a withheld partition. Only a Description has it.
	Holding []MemberName `json:"holding,omitempty"`
}

// control is the runtime state of a Control.
type control struct {
	Control
	group      *group
	seekOf     map[Partition]*Seek // indexes Seeks
	changed    bool                // the record must be written at the end of this Step or Tick
	unsaved    bool                // the record must be written at the next tick
	timer      timer
	revocation // seek.go

	removalSince time.Time // when the deadline of Removal began; it starts again after a failover
}

// Run executes a command. With dryRun it only validates it. An error is a *Problem.
func (e Editor) Run(id string, cmd *Command, topics Topics, dryRun bool) error {
	s, g := e.s, e.s.findAndLoad(id)
	c, events := cmp.Or(s.controls[id], &control{group: g}), DecodeEvents(s.Lookup(EventsRecord, id))
	// Skip a command that was already executed. If its event is the newest, a failover may have lost the records that
	// followed the event, so execute it again unless its seeks exist. Repeating a pause or resume is harmless.
	repeated := slices.IndexFunc(events, func(ev Event) bool { return ev.ID == cmd.ID })
	seeks := slices.ContainsFunc(c.Seeks, func(seek Seek) bool { return seek.Command == cmd.ID })
	if seeks || repeated >= 0 && repeated < len(events)-1 {
		return nil
	}
	if p := s.checkCommand(g, cmd, repeated >= 0); p != nil {
		return p
	}
	next, p := c.after(s, cmd, topics)
	if p != nil {
		return p
	}
	if dryRun {
		return nil
	}
	c.Control = next
	c.start(s)
	if repeated < 0 {
		s.addEvent(id, events, cmd)
	}
	// An earlier attempt may have removed Streams members that are still reading. An empty group does not show whether
	// it used Streams, so assume that it did.
	maybeRemoved := repeated >= 0 && g.machine().info().empty
	if (isStreams(g.machine()) || maybeRemoved) && cmd.Action != ResumeAction {
		// Streams exits if its partitions differ from the tasks in its user data, whose format is private.
		e.RemoveMembers(id, fmt.Sprintf("an operator's %s removes the members of a Kafka Streams group", cmd.Action))
		c.AssignAfter = s.now.Add(quirks.StreamsRejoinWait)
	}
	if cmd.Action == SeekAction {
		c.DeadlineMillis, c.Removed = cmd.DeadlineMillis, nil
		c.startRevocation(s, false)
	} else {
		c.Reassign = true
		c.Removal = cmd.Removal()
		c.removalSince = s.now
	}
	c.markChanged(s)
	c.advance(s)
	return nil
}

// after returns the Control with a command added, or why that does not fit.
func (c *control) after(s *State, cmd *Command, topics Topics) (Control, *Problem) {
	next := c.Control
	if cmd.Action == SeekAction {
		next.Seeks = withSeeks(c.Seeks, s.newSeeks(c.group, cmd, topics))
		if len(encodeJSON(next.Seeks)) > maxSeekBytes { // make space by forgetting those that have ended
			next.Seeks = slices.DeleteFunc(next.Seeks, func(seek Seek) bool {
				return seek.Phase != Withheld && seek.Deferred == 0 && !seek.isGuarded(s.now)
			})
		}
		if len(encodeJSON(next.Seeks)) > maxSeekBytes {
			return next, &Problem{
				Cause: "too many partitions would be following a seek at once",
				Hint:  "seek one topic at a time, and wait a minute after each has been followed",
			}
		}
		return next, nil
	}
	next.Pauses = c.Pauses.with(cmd, s.now)
	next.Streams = len(next.Pauses) > 0 && (c.Streams || isStreams(c.group.machine()))
	switch {
	case next.Streams && slices.ContainsFunc(cmd.Targets, func(t Target) bool { return t.Topic != "" }):
		return next, &Problem{"a Kafka Streams group can only be paused and resumed as a whole", "remove --topic"}
	case len(encodeJSON(cmd)) > maxPauseBytes, len(encodeJSON(next.Pauses)) > maxPauseBytes:
		return next, &Problem{"too many single partitions would be paused or resumed", "name whole topics instead"}
	}
	return next, nil
}

// checkCommand returns why a command must be refused, or nil. g may be nil.
func (s *State) checkCommand(g *group, cmd *Command, repeated bool) *Problem {
	seeks, info := cmd.Action == SeekAction, g.machine().info()
	invalid := func(t Target) bool {
		if seeks {
			return t.Topic == "" || t.Partition < 0 || t.Offset < 0 || len(t.Topic) > maxTopicNameLength ||
				utf16Longer(t.Metadata, s.cfg.OffsetMetadataMaxSize)
		}
		return t.Partition < AllPartitions || t.Topic == "" && t.Partition != AllPartitions
	}
	switch {
	case !seeks && cmd.Action != PauseAction && cmd.Action != ResumeAction, cmd.ID == "", len(cmd.ID) > maxReasonBytes,
		len(cmd.Targets) == 0, cmd.DeadlineMillis < 0, slices.ContainsFunc(cmd.Targets, invalid):
		return &Problem{Cause: "the command is malformed", Hint: "use the CLI of the same version as the sidecars"}
	case g == nil:
		return &Problem{Cause: "the sidecars have no such group", Hint: "see 'offset-sidecar groups list'"}
	case cmd.Action == ResumeAction:
	case !cmd.Until.IsZero() && !cmd.Until.After(s.now):
		return &Problem{Cause: "the pause would end in the past", Hint: "set --until to a later time"}
	case !info.empty && info.protocolType != consumerType:
		return &Problem{
			Cause: fmt.Sprintf("its members use the protocol type %q, whose assignments the sidecars cannot read",
				displayName(info.protocolType)),
			Hint: "stop its members instead",
		}
	case info.empty && !repeated && s.hasOutsideCommit(g):
		return &Problem{
			Cause: fmt.Sprintf("a client that is not a member has committed in the last %v; "+
				"consumers that use assign() follow neither a seek nor a pause", outsideCommitWindow),
			Hint: "stop those consumers instead, or try again later if it was an admin tool",
		}
	}
	return nil
}

// hasOutsideCommit reports whether an empty group has a recent commit that neither a member nor a seek has made.
func (s *State) hasOutsideCommit(g *group) bool {
	after := max(s.now.Add(-outsideCommitWindow).UnixMilli(), g.machine().info().stateTimestamp)
	for t, p := range g.allOffsets() {
		if o, ok := decodeOffset(p.value); ok && !o.imported && o.committedAt > after {
			seek := s.controls[g.id].seekIn(Partition{t.name(), p.partition})
			if seek == nil || seek.Phase == Replaced {
				return true
			}
		}
	}
	return false
}

func isStreams(m machine) bool {
	c, ok := m.(*classicGroup)
	return ok && c.protocolCounts[quirks.StreamsAssignor] > 0
}

// start registers the control, and indexes its seeks.
func (c *control) start(s *State) {
	if s.controls == nil {
		s.controls = map[string]*control{}
	}
	s.controls[c.group.id], c.timer.handler, c.seekOf = c, c, map[Partition]*Seek{}
	for i := range c.Seeks {
		c.seekOf[c.Seeks[i].partition()] = &c.Seeks[i]
	}
}

// loadControls builds the controls from their records. It runs after the groups are loaded.
func (s *State) loadControls() {
	for _, id := range slices.Sorted(maps.Keys(s.table(ControlRecord))) {
		c := &control{group: s.findAndLoad(id), removalSince: s.now}
		if c.group == nil { // an older version has deleted it
			s.deleteControl(id)
			continue
		}
		decodeJSON(s.table(ControlRecord)[id], &c.Control)
		c.start(s)
		c.dropOldSeeks(s)
		if c.isRevoking() {
			c.startRevocation(s, true)
		}
		if !c.AssignAfter.IsZero() { // the removed members had no coordinator during the failover
			c.AssignAfter = s.now.Add(quirks.StreamsRejoinWait)
		}
		c.expire(s)
	}
}

// deleteControl deletes a group's pauses, seeks and events.
func (s *State) deleteControl(id string) {
	if c := s.controls[id]; c != nil {
		s.timers.cancel(&c.timer)
		delete(s.controls, id)
	}
	Editor{s}.Put(ControlRecord, id, nil)
	Editor{s}.Put(EventsRecord, id, nil)
}

// seekIn returns the seek in a partition, or nil. c may be nil.
func (c *control) seekIn(p Partition) *Seek {
	if c == nil {
		return nil
	}
	return c.seekOf[p]
}

// withholds reports whether a partition must not be assigned.
func (c *control) withholds(p Partition) bool { return c.revokes(p) || c.Pauses.Has(p) }

// assignmentDelay returns how much longer a classic group must stay in its join phase, or 0. c may be nil.
func (c *control) assignmentDelay(s *State) time.Duration {
	if c == nil || !c.AssignAfter.After(s.now) {
		return 0
	}
	return c.AssignAfter.Sub(s.now)
}

// isBusy reports whether the control waits for members. c may be nil.
func (c *control) isBusy() bool { return c != nil && (c.Reassign || c.isRevoking()) }

// isPending reports whether there is a pause, an unwritten seek, a deferred commit, or a wait for removed
// members. c may be nil.
func (c *control) isPending() bool {
	return c != nil && (len(c.Pauses) > 0 || !c.AssignAfter.IsZero() ||
		slices.ContainsFunc(c.Seeks, func(seek Seek) bool { return seek.Phase == Withheld || seek.Deferred != 0 }))
}

// controlsMayWrite reports whether a request may make a seek or pause progress.
func (s *State) controlsMayWrite(req kmsg.Request) bool {
	traits := api.TraitsOf(req)
	return slices.ContainsFunc(api.GroupsOf(req), func(id string) bool {
		c := s.controls[id]
		return (traits.Heartbeat || traits.Waits) && c.isBusy() || traits.Fetches && c != nil && len(c.Seeks) > 0
	})
}

// advanceControl lets the control of a request's group react to what the request has changed.
func (s *State) advanceControl(req kmsg.Request) {
	traits := api.TraitsOf(req)
	byMember := traits.Heartbeat || traits.Waits || req.Key() == int16(kmsg.LeaveGroup)
	if id, _ := api.SingleGroup(req); byMember && !s.duplicate && s.controls[id].isBusy() {
		s.controls[id].advance(s)
	}
}

// advance writes the offsets of revoked partitions, and starts a rebalance if one is needed.
func (c *control) advance(s *State) {
	switch m := c.group.machine().(type) {
	case *classicGroup:
		c.advanceClassic(s, m)
	case *consumerGroup:
		c.writeRevoked(s, m)
		if c.Reassign && len(m.byID) > 0 {
			m.addCause(s, SeekOrPause, nil, 0, nil)
			m.bumpEpoch(s)
		}
		c.reassigned(s)
	}
}

// reassigned clears Reassign, once the assignments reflect the partitions that are now withheld.
func (c *control) reassigned(s *State) {
	if c.Reassign {
		c.Reassign = false
		c.markChanged(s)
	}
}

// expire handles the control's timer: it ends pauses and guards, removes late members and drops old seeks.
func (c *control) expire(s *State) {
	if pauses, ended := c.Pauses.expire(s.now); ended {
		c.Pauses, c.Reassign = pauses, true
		c.markChanged(s)
	}
	if !c.AssignAfter.IsZero() && c.assignmentDelay(s) == 0 {
		c.AssignAfter = time.Time{}
		c.markChanged(s)
	}
	if c.unsaved {
		c.markChanged(s)
	}
	c.removeLateMembers(s)
	c.applyRemoval(s)
	c.endGuards(s)
	c.dropOldSeeks(s)
	c.advance(s)
	c.arm(s)
}

func (c *control) arm(s *State) {
	wait := idleControlTick
	if c.isBusy() || c.Removal != nil || c.unsaved || !c.AssignAfter.IsZero() {
		wait = busyControlTick
	}
	for _, p := range c.Pauses {
		if !p.Until.IsZero() {
			wait = min(wait, p.Until.Sub(s.now))
		}
	}
	s.timers.arm(&c.timer, s.now, wait)
}

// markChanged schedules the control record for the end of the Step or Tick, after the change's other records. If a
// failover loses the end of that batch, the next active sidecar then repeats a step rather than skipping it.
func (c *control) markChanged(s *State) {
	if !c.changed {
		c.changed, s.changedControls = true, append(s.changedControls, c)
	}
}

func (c *control) isLarge() bool { return len(c.Seeks) > largeSeek }

// markProgress is markChanged for a member's fetch or commit. A large record is written only once per tick. If a
// failover loses such a change, the guard drops more commits than it must, or the seek is reported as ignored.
func (c *control) markProgress(s *State) {
	if !c.isLarge() {
		c.markChanged(s)
	} else if !c.unsaved {
		c.unsaved = true
		c.arm(s)
	}
}

// isFinished reports whether the control has nothing left to do or to report.
func (c *control) isFinished() bool {
	waitsForMembers := c.Reassign || c.Removal != nil || !c.AssignAfter.IsZero()
	return len(c.Pauses) == 0 && len(c.Seeks) == 0 && !waitsForMembers
}

// flushControls writes the records of the controls that have changed, and drops those that have nothing left to do.
func (s *State) flushControls() {
	for _, c := range s.changedControls {
		switch c.changed, c.unsaved = false, false; {
		case s.controls[c.group.id] != c: // its group was deleted
		case c.isFinished():
			s.timers.cancel(&c.timer)
			delete(s.controls, c.group.id)
			Editor{s}.Put(ControlRecord, c.group.id, nil)
		default:
			Editor{s}.Put(ControlRecord, c.group.id, encodeJSON(c.Control))
			c.arm(s)
		}
	}
	s.changedControls = nil
}

// describe returns a snapshot for a Description. c may be nil.
func (c *control) describe() *Control {
	if c == nil {
		return nil
	}
	d := c.Control
	d.Seeks = slices.Clone(c.Seeks) // the other lists are only ever replaced or appended to
	for m := range c.group.machine().eachMember() {
		if _, holds := c.holders[m.id]; holds || c.mayOwn(m.id, c.withholds) || c.keepsPaused(m.id) {
			d.Holding = append(d.Holding, m.name())
		}
	}
	return &d
}

func (c *control) deadline() time.Duration {
	return cmp.Or(duration(c.DeadlineMillis), DefaultSeekDeadline)
}

// controlVersion starts the values of the control and events records. JSON follows it.
const controlVersion int16 = 1

func encodeJSON(v any) []byte {
	text, _ := json.Marshal(v) // it fails only for a year beyond 9999, which Unmarshal has rejected
	return append([]byte{0, byte(controlVersion)}, text...)
}

// decodeJSON leaves v empty if the value is from a newer version.
func decodeJSON(value []byte, v any) {
	if r := (kbin.Reader{Src: value}); r.Int16() == controlVersion {
		_ = json.Unmarshal(r.Src, v)
	}
}
