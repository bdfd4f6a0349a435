package group

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
)

// The releases record says when each release of a group's application first joined and last left. Requests only note
// their member's release. A timer then updates the record and starts the spans (span.go), so that a heartbeat never waits
// for replication.

const (
	maxReleases       = 32  // per group
	maxReleaseUpdates = 256 // groups per Tick
)

// ReleasesRecord holds the releases of the group that it is named after.
const ReleasesRecord = RecordKind(keyReleases)

// ReleaseSource is where the name of a release comes from.
type ReleaseSource string

// The sources of a release's name.
const (
	FromRevision ReleaseSource = "revision"  // the --revision of the members' sidecars
	FromClientID ReleaseSource = "client_id" // without one, their client ids, with a * for each part that varies
)

// ReleaseID identifies a release within its group.
type ReleaseID struct {
	Name   string        `json:"name"`   // its --revision, or else its members' client id with a * for each part that varies
	Source ReleaseSource `json:"source"` // revision or client_id
}

// Release is a version of the application whose members have been in a group.
type Release struct {
	ReleaseID
	// Joined is when its first member joined. None of its commits has an earlier time.
	Joined time.Time `json:"joined"`
	// Left is when its last member was found gone. It is unset while the release has members.
	Left time.Time `json:"left,omitzero"`
	// JoinedEarlier is set if it may have run before the sidecars first saw it.
	JoinedEarlier bool `json:"joined_earlier,omitempty"`
	// IncludesOthers is set if the entry also stands for later releases, which did not fit into the list.
	IncludesOthers bool `json:"includes_others,omitempty"`
	// Complete is set while the sidecars have recorded the offsets of all its work.
	Complete bool `json:"complete,omitempty"`
}

// decodeReleases returns the releases in the value of a ReleasesRecord, in the order in which they first joined.
//
// A release is Complete only if the value says so. Version 0.9.0, which records no spans, drops that key when it is active.
func decodeReleases(value []byte) (releases []Release) {
	decodeJSON(value, &releases)
	return releases
}

// memberRelease is what this activation knows about a member's release.
type memberRelease struct {
	id    ReleaseID // zero until the member has sent a request through a sidecar whose revision is known
	since time.Time // of its first request from this origin
	from  origin
	mark  uint32 // see committer

	isAssignmentRecorded bool // its partitions have been given to its release
	hasUnseenCommits     bool // it has committed before its release was known
	isInherited          bool // it was consuming before this activation could see it
	isFirst              bool // its release was added to the record because of this member
}

// origin is a client together with one run of its sidecar.
type origin struct {
	sender
	sidecarStarted int64
}

// note updates a member's release from the request of the current Step.
func (m *memberRelease) note(s *State) {
	if s.cfg.Revision == nil {
		return
	}

	client := &s.in.Client
	if from := (origin{senderOf(client), client.Session.started()}); m.since.IsZero() || m.from != from {
		_, isNew := api.Joins(s.in.Request)
		wasUnseen := m.isInherited && m.since.IsZero() && !isNew
		*m = memberRelease{since: s.now, from: from, isInherited: wasUnseen || s.in.JustAdopted}
	}

	// Gossip can be slower than a request, so each one asks again.
	revision, isKnown := s.cfg.Revision(client.Via)
	id := m.id
	switch {
	case revision != "":
		id = ReleaseID{revision, FromRevision}
	case isKnown && id.Source != FromClientID:
		id = ReleaseID{releaseOfClient(client.ID), FromClientID}
	}

	if id != m.id {
		m.id = id
		m.mark = s.newWriterMark()
		m.noteAssignment(s, api.GroupsOf(s.in.Request)[0])
	}
}

// releaseChecks holds the groups whose releases record may be out of date.
type releaseChecks struct {
	groups map[string]bool
	timer  timer
}

// checkReleases makes the next Tick compare a group's releases record with its members.
func (s *State) checkReleases(id string) {
	if s.cfg.Revision == nil {
		return
	}

	checks := &s.releaseChecks
	if len(checks.groups) == 0 {
		checks.groups = map[string]bool{}
		checks.timer.handler = checks
		s.timers.arm(&checks.timer, s.now, 0)
	}
	checks.groups[id] = true
}

func (c *releaseChecks) expire(s *State) {
	updated := 0
	for id := range c.groups {
		if updated == maxReleaseUpdates {
			s.timers.arm(&c.timer, s.now, 0)
			return
		}
		s.updateReleases(id)
		delete(c.groups, id)
		updated++
	}
}

// inheritReleases is called for each group that an activation loads.
func (s *State) inheritReleases(g *group) {
	for _, m := range g.memberReleases() {
		m.isInherited = true
	}
	if s.Lookup(ReleasesRecord, g.id) != nil {
		s.checkReleases(g.id)
	}
}

// memberReleases iterates over the ids and releases of a group's members, in no particular order. g may be nil.
func (g *group) memberReleases() iter.Seq2[string, *memberRelease] {
	return func(yield func(string, *memberRelease) bool) {
		switch machine := g.machine().(type) {
		case *classicGroup:
			for _, m := range machine.members {
				if !yield(m.id, &m.release) {
					return
				}
			}
		case *consumerGroup:
			for _, m := range machine.byID {
				if !yield(m.id, &m.release) {
					return
				}
			}
		}
	}
}

// releaseOf returns a member's release, or nil if there is no such member. g may be nil.
func (g *group) releaseOf(member string) *memberRelease {
	switch machine := g.machine().(type) {
	case *classicGroup:
		if m := machine.byID[member]; m != nil {
			return &m.release
		}
	case *consumerGroup:
		if m := machine.byID[member]; m != nil {
			return &m.release
		}
	}
	return nil
}

// updateReleases brings a group's releases record, and its spans, up to date with its members.
func (s *State) updateReleases(id string) {
	g := s.groups[id]
	releases := decodeReleases(s.Lookup(ReleasesRecord, id))
	now := storedTime(s.now)

	// Nothing says who committed the offsets that a group had before the first partition was given to a release.
	hasKnownStart := slices.ContainsFunc(releases, func(r Release) bool { return !r.JoinedEarlier })
	hasUnrecordedPast := g != nil && !g.offsets.empty() && s.spans[id] == nil && !hasKnownStart

	running := map[ReleaseID][]*memberRelease{}
	for member, m := range g.memberReleases() {
		running[m.id] = append(running[m.id], m)
		if !m.isAssignmentRecorded && m.id != (ReleaseID{}) {
			s.startSpans(g, member, m.id)
			m.isAssignmentRecorded = true
		}
	}

	// A member whose release is still unknown may be the last of any release.
	_, hasUnknown := running[ReleaseID{}]
	delete(running, ReleaseID{})

	for i := range releases {
		r := &releases[i]
		if members := running[r.ReleaseID]; len(members) > 0 {
			r.updateFrom(members)
		} else if r.Left.IsZero() && !hasUnknown {
			r.Left = now
		}
		delete(running, r.ReleaseID)

		// After a failover to a sidecar with a slower clock, the release's commits would seem to precede it.
		if r.Joined.After(now) {
			r.Joined = now
		}
	}

	var added []Release
	for _, members := range running {
		first := slices.MinFunc(members, func(a, b *memberRelease) int { return a.since.Compare(b.since) })
		first.isFirst = true
		r := Release{ReleaseID: first.id, Joined: storedTime(first.since), JoinedEarlier: hasUnrecordedPast, Complete: true}
		r.updateFrom(members)
		added = append(added, r)
	}
	slices.SortFunc(added, func(a, b Release) int { return cmp.Or(a.Joined.Compare(b.Joined), cmp.Compare(a.Name, b.Name)) })

	releases, successors := trimReleases(append(releases, added...), now)
	if len(successors) > 0 {
		s.replaceWriters(id, successors)
	}
	s.putReleases(id, releases)
}

// updateFrom applies what a running release's members show.
func (r *Release) updateFrom(members []*memberRelease) {
	r.Left = time.Time{}

	// An inherited member may be heard only after a new one has added their release.
	if slices.ContainsFunc(members, isFirst) && slices.ContainsFunc(members, isInherited) {
		r.JoinedEarlier = true
	}
	if r.JoinedEarlier || slices.ContainsFunc(members, hasUnseenCommits) {
		r.Complete = false
	}
}

func isFirst(m *memberRelease) bool          { return m.isFirst }
func isInherited(m *memberRelease) bool      { return m.isInherited }
func hasUnseenCommits(m *memberRelease) bool { return m.hasUnseenCommits }

func (s *State) putReleases(id string, releases []Release) {
	var value []byte
	if len(releases) > 0 {
		value = encodeJSON(releases)
	}
	Editor{s}.Put(ReleasesRecord, id, value)
}

// noteUnseenCommits records that any of a group's releases may have committed offsets that its spans lack.
func (s *State) noteUnseenCommits(id string) {
	s.markIncomplete(id, func(ReleaseID) bool { return true })
}

func (s *State) markIncomplete(id string, matches func(ReleaseID) bool) {
	// An import calls this for each partition, so the record is decoded only if that can change it.
	value := s.Lookup(ReleasesRecord, id)
	if !bytes.Contains(value, []byte(`"complete":`)) {
		return
	}

	releases := decodeReleases(value)
	for i := range releases {
		if matches(releases[i].ReleaseID) {
			releases[i].Complete = false
		}
	}
	s.putReleases(id, releases)
}

// storedTime returns a time with the precision of a commit's, in a form that encodes the same on every sidecar.
func storedTime(t time.Time) time.Time { return time.UnixMilli(t.UnixMilli()).UTC() }

// trimReleases drops the releases that left before the commit history starts. While too many remain, it merges one into
// its predecessor, so that a crash loop with ever new names cannot push out its own start.
//
// successors has the release into which each removed one is merged, or zero.
func trimReleases(releases []Release, now time.Time) (_ []Release, successors map[ReleaseID]ReleaseID) {
	successors = map[ReleaseID]ReleaseID{}
	releases = slices.DeleteFunc(releases, func(r Release) bool {
		isExpired := !r.Left.IsZero() && now.Sub(r.Left) > keepEventsFor
		if isExpired {
			successors[r.ReleaseID] = ReleaseID{}
		}
		return isExpired
	})

	for len(releases) > maxReleases {
		i := releaseToMerge(releases, now)
		merged, into := releases[i], &releases[i-1]
		into.IncludesOthers = true
		into.Complete = into.Complete && merged.Complete
		if !into.Left.IsZero() && merged.Left.After(into.Left) {
			into.Left = merged.Left
		}

		successors[merged.ReleaseID] = into.ReleaseID
		for earlier, successor := range successors {
			if successor == merged.ReleaseID {
				successors[earlier] = into.ReleaseID
			}
		}
		releases = slices.Delete(releases, i, i+1)
	}
	return releases, successors
}

// releaseToMerge returns the index of the release that had joined soonest after its predecessor. It prefers those that left
// over a day ago, which are unlikely to be repaired now, and then any that has left. If all are running, it is the newest.
func releaseToMerge(releases []Release, now time.Time) int {
	gap := func(i int) time.Duration { return releases[i].Joined.Sub(releases[i-1].Joined) }
	for _, leftBy := range []time.Time{now.Add(-24 * time.Hour), now} {
		best := 0
		for i := len(releases) - 1; i > 0; i-- {
			hasLeft := !releases[i].Left.IsZero() && !releases[i].Left.After(leftBy)
			if hasLeft && (best == 0 || gap(i) < gap(best)) {
				best = i
			}
		}
		if best > 0 {
			return best
		}
	}
	return len(releases) - 1
}

// expireReleases deletes the releases of groups that no longer exist, and the spans that are of no more use.
func (s *State) expireReleases() {
	hasBudget := func() bool { return len(s.effects.Records)+len(s.spanEdits) < maxSweepRecords }
	for id := range s.table(ReleasesRecord) {
		if g := s.groups[id]; (g == nil || !g.exists()) && hasBudget() {
			s.putReleases(id, nil)
		}
	}
	for id := range s.spans {
		if hasBudget() {
			s.expireSpans(id)
		}
	}
}
