package ownership

import (
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A commit that is lost before it reaches the upstream cluster makes a group repeat records, but a lost rewind or
// deletion makes it skip them. So a tool's rewind or deletion is executed at once, and acknowledged only when the
// upstream cluster has it. The sidecars' own commands check that themselves.

// MayRewind reports whether a request that is about to be executed deletes offsets of a mirrored group, or moves one
// back without being a member's. The response must then wait for AwaitMirror.
func (m *Machine) MayRewind(r *Request) bool {
	traits := api.TraitsOf(r.Body)
	commit, isCommit := r.Body.(*kmsg.OffsetCommitRequest)
	isDeletion := traits.WritesOffsets && !traits.Commits
	isToolsCommit := isCommit && commit.MemberID == ""

	if !isDeletion && !isToolsCommit {
		return false
	}
	if !m.isMirrored(r.Group) || strings.HasPrefix(r.ClientID, api.CommandClientID) {
		return false
	}
	return isDeletion || m.commitMayRewind(commit)
}

// commitMayRewind reports whether a commit lowers an offset, or may be the retry of one that has.
func (m *Machine) commitMayRewind(req *kmsg.OffsetCommitRequest) bool {
	e := m.entries[req.Group]
	mayBeUnwritten := e == nil || !e.sync.isUpToDate()

	for _, t := range req.Topics {
		topic := m.topicName(t.Topic, t.TopicID)
		for _, p := range t.Partitions {
			local, exists := m.state.Offset(req.Group, group.Partition{Topic: topic, Index: p.Partition}, m.cfg.Topics)
			isRepeat := p.Offset == local.Offset && mayBeUnwritten
			if exists && (p.Offset < local.Offset || isRepeat) {
				return true
			}
		}
	}
	return false
}

// AwaitMirror decides on the response to a request for which MayRewind was true. Serve means that it may be sent.
func (m *Machine) AwaitMirror(now time.Time, r *Request) Decision {
	m.now = now
	e := m.track(r.Group)

	// Without Config.RequireImport, a denied group's offsets are private.
	isPrivate := e.isDenied() && m.refusalOf(e, r.Group) == nil
	if e == nil || isPrivate || !m.isMirrored(r.Group) || !m.isUpstreamAhead(r) {
		return Decision{Verdict: Serve}
	}

	if len(e.sync.changes) > 0 || e.sync.phase == overflowed {
		e.sync.overdue = true
	}
	return m.awaitOrTimeout(e, r)
}

// isUpstreamAhead reports whether the upstream cluster may still have offsets that a request has lowered or deleted.
func (m *Machine) isUpstreamAhead(r *Request) bool {
	commit, isCommit := r.Body.(*kmsg.OffsetCommitRequest)
	if !isCommit {
		return m.importOf(r.Group).state == deleting
	}

	bases := m.state.Bases(r.Group)
	for _, t := range commit.Topics {
		topic := m.topicName(t.Topic, t.TopicID)
		for _, asked := range t.Partitions {
			p := group.Partition{Topic: topic, Index: asked.Partition}
			local, exists := m.state.Offset(r.Group, p, m.cfg.Topics)
			base, isRecorded := bases[p]
			if exists && isRecorded && local.Offset < max(base.Stored, base.Sent) {
				return true
			}
		}
	}
	return false
}
