package ownership

import (
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The sidecars' limits are the brokers', unless the operator has set others, or the login may not read them. A group
// whose joins or commits Kafka accepts and the sidecars would refuse is not adopted, and stays with Kafka.
//
// The Machine learns of that from the requests that it relays, and from the group's offsets. An activation may have
// relayed no join at all, so each member's next one is checked too, and can still cancel the adoption.

// excessiveMember is the last member of a relayed group whose request exceeded a limit.
type excessiveMember struct {
	id      string // "" for a commit without a member
	needs   group.Needs
	heardAt time.Time
}

// keepUntil returns when the member counts as gone.
func (x *excessiveMember) keepUntil() time.Time { return x.heardAt.Add(ClaimSession) }

// senderOf returns the member id in a request, including a commit.
func senderOf(req kmsg.Request) string {
	if commit, isCommit := req.(*kmsg.OffsetCommitRequest); isCommit {
		return commit.MemberID
	}
	return api.MemberOf(req)
}

// noteAccepted records a request that the upstream cluster has accepted, if the sidecars would not have.
func (m *Machine) noteAccepted(r *Request, resp kmsg.Response) {
	member := senderOf(r.Body)
	if joined, isJoin := resp.(*kmsg.JoinGroupResponse); isJoin {
		member = joined.MemberID
	}

	if needs := group.NeedsOf(r.Body); m.state.ExcessOf(needs) != nil {
		m.entryOf(r.Group).migration.excessive = excessiveMember{id: member, needs: needs, heardAt: m.now}
	} else if e := m.entries[r.Group]; e != nil && member != "" && member == e.migration.excessive.id {
		e.migration.excessive.heardAt = m.now
	}
}

// relayedExcess returns what the sidecars would refuse of a group's relayed requests, or nil. The entry may be nil.
func (m *Machine) relayedExcess(e *entry) *group.Excess {
	if e == nil || !m.now.Before(e.migration.excessive.keepUntil()) {
		return nil
	}
	return m.state.ExcessOf(e.migration.excessive.needs)
}

// excessOf is like relayedExcess, but also goes by the result of a Describe or Read.
func (m *Machine) excessOf(e *entry, r *Result) *group.Excess {
	size := group.Needs{ClassicMembers: len(r.Group.MemberIDs)}
	if r.Group.Type == api.ConsumerGroup {
		size = group.Needs{ConsumerMembers: len(r.Group.MemberIDs)}
	}
	if excess := m.state.ExcessOf(size); excess != nil {
		return excess
	}
	if excess := m.relayedExcess(e); excess != nil {
		return excess
	}

	// Old commits say nothing against a limit that someone has chosen since.
	return m.assumedExcess(group.NeedsOfOffsets(r.Offsets))
}

// assumedExcess returns a limit that the needs exceed, if the brokers may have a wider one. Otherwise it returns nil.
func (m *Machine) assumedExcess(needs group.Needs) *group.Excess {
	if excess := m.state.ExcessOf(needs); excess != nil && excess.IsAssumed {
		return excess
	}
	return nil
}

// failAdoptionIfExcessive ends an adoption if there is an excess, and reports whether it has.
func (m *Machine) failAdoptionIfExcessive(e *entry, excess *group.Excess) bool {
	if excess != nil {
		m.adoptionFailed(e, &excess.Problem)
	}
	return excess != nil
}

// checkRejoin ends an adoption if the sidecars would refuse a request with which a member rejoins. It returns the
// group's owner.
func (m *Machine) checkRejoin(r *Request, owner Owner) Owner {
	if owner.Phase != Adopting || api.MemberOf(r.Body) == "" {
		return owner
	}
	m.failAdoptionIfExcessive(m.entryOf(r.Group), m.state.ExcessOf(group.NeedsOf(r.Body)))
	return m.Owner(r.Group)
}

// noteExcess records the excess, if any, for which an automatic adoption waits.
func (m *Machine) noteExcess(e *entry, excess *group.Excess) {
	watch := &e.migration.watch
	if excess != nil && watch.excess == nil {
		m.log(slog.LevelWarn, "group exceeds a limit of the sidecars, adoption postponed", e.id,
			"why", excess.Cause, "hint", excess.Hint)
	}
	watch.excess = excess
}

// relayIfExcessive leaves a group that the sidecars are not serving to the upstream cluster, if the join that waits for
// it or its offsets exceed a limit that is only assumed. It reports whether it has.
func (m *Machine) relayIfExcessive(e *entry, r *Result) bool {
	excess := m.assumedExcess(e.demand.needs)
	if excess == nil {
		excess = m.assumedExcess(group.NeedsOfOffsets(r.Offsets))
	}
	if excess == nil || !m.mayRelay(e.id) || r.Group.HasOwnPlaceholder() {
		return false
	}

	if !m.setOwner(e, Owner{Upstream, DirectMembers}) {
		return false
	}
	m.log(slog.LevelWarn, "group exceeds a limit of the sidecars, relaying its requests", e.id,
		"why", excess.Cause, "hint", excess.Hint)
	return true
}
