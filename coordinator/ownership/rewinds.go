package ownership

import (
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Most commits that are lost before they reach the upstream cluster make a group repeat records. But it skips records
// if it loses a partition's first offset, an offset below the upstream one, or a deletion. Such a change is executed at
// once, and acknowledged only when the upstream cluster has it. The sidecars' own commands check that themselves.

// NeedsMirror reports whether a request that is about to be executed makes such a change in a mirrored group. The
// response must then wait for AwaitMirror.
func (m *Machine) NeedsMirror(r *Request) bool {
	traits := api.TraitsOf(r.Body)
	if !traits.WritesOffsets || !m.isMirrored(r.Group) || strings.HasPrefix(r.ClientID, api.CommandClientID) {
		return false
	}

	commit, isCommit := r.Body.(*kmsg.OffsetCommitRequest)
	if !isCommit {
		return !traits.Commits
	}
	bases := m.state.ReadBases(r.Group)
	for p, offset := range m.mirroredOffsetsOf(commit) {
		if isUnsafeToLose(offset, bases.Base(p)) {
			return true
		}
	}
	return false
}

// isUnsafeToLose reports whether a group could start beyond an offset if only the upstream cluster's survived.
func isUnsafeToLose(offset int64, base group.Base) bool {
	// Most clients take every negative offset for none.
	isFirst := base.Stored < 0 && offset != none && offset != base.Stored
	return isFirst || offset < max(base.Stored, base.Sent)
}

// mirroredOffsetsOf iterates over a commit's offsets in upstream topics.
func (m *Machine) mirroredOffsetsOf(commit *kmsg.OffsetCommitRequest) iter.Seq2[group.Partition, int64] {
	return func(yield func(group.Partition, int64) bool) {
		for i := range commit.Topics {
			t := &commit.Topics[i]
			topic := m.topicName(t.Topic, t.TopicID)
			if m.isLocalTopic(topic) {
				continue
			}
			for j := range t.Partitions {
				p := &t.Partitions[j]
				if !yield(group.Partition{Topic: topic, Index: p.Partition}, p.Offset) {
					return
				}
			}
		}
	}
}

// AwaitMirror decides on the response to a request for which NeedsMirror was true. Serve means that it may be sent.
func (m *Machine) AwaitMirror(now time.Time, r *Request) Decision {
	m.now = now
	e := m.track(r.Group)

	// Without Config.RequireImport, a denied group's offsets are private.
	isPrivate := e.isDenied() && m.refusalOf(e, r.Group) == nil
	if e == nil || isPrivate || !m.isMirrored(r.Group) || !m.lacksChange(e, r) {
		return Decision{Verdict: Serve}
	}

	if e.isDenied() {
		return m.refuse(e, r.Group)
	}
	e.sync.hurry()
	return m.awaitOrTimeout(e, r)
}

// lacksChange reports whether the upstream cluster may yet lack what an executed request waits for.
func (m *Machine) lacksChange(e *entry, r *Request) bool {
	commit, isCommit := r.Body.(*kmsg.OffsetCommitRequest)
	if !isCommit {
		return m.importOf(e.id).state == deleting
	}

	bases := m.state.ReadBases(e.id)
	for p, asked := range m.mirroredOffsetsOf(commit) {
		// No write will come for such an offset. The router turns a denial into the commit's error.
		local, exists := m.state.Offset(e.id, p, m.cfg.Topics)
		if !exists || local.Replaced || local.Imported || slices.Contains(e.sync.denied, p.Topic) {
			continue
		}

		// A later commit that is higher has replaced this one. One that is lower waits for itself.
		if isUnsafeToLose(max(asked, local.Offset), bases.Base(p)) && !e.sync.hasSkipped(p) {
			return true
		}
	}
	return false
}

// writeHasTurn reports whether a Write that a response waits for goes before a Read that a request waits for. They
// alternate, so that neither a stream of fetches nor one of commits holds the other up.
func (m *Machine) writeHasTurn(e *entry) bool {
	isNext := e.sync.phase == known && !e.claim.leftover && e.claim.phase != granted && m.lifecycle == running
	return e.sync.awaited && e.lastKind == Read && isNext && !e.isBlocked()
}
