package report

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// UnknownGeneration is the generation of a group whose broker does not reveal it.
const UnknownGeneration = -1

// The activities of a member that a broker describes. It does not reveal whether the member consumes.
const (
	assigned   group.Activity = "assigned"
	unassigned group.Activity = "unassigned"
)

// FromBroker returns what the Kafka protocol alone reveals about a group: its state, members and offsets.
func FromBroker(ctx context.Context, broker api.Upstream, id string) (*Report, error) {
	r, err := MembersFromBroker(ctx, broker, id)
	switch {
	case err != nil || !r.Known:
		return r, err
	case r.Reason == ReasonShare:
		return r, r.fetchShareOffsets(ctx, broker)
	}
	return r, r.fetchCommitted(ctx, broker)
}

// MembersFromBroker is FromBroker without the offsets.
func MembersFromBroker(ctx context.Context, broker api.Upstream, id string) (*Report, error) {
	r := &Report{Now: time.Now(), Home: ownership.Upstream.String(), Direct: true}
	r.Group = id
	err := r.describeUpstream(ctx, broker)
	if r.Type != group.ConsumerType {
		r.Generation = UnknownGeneration
	}

	members := []group.MemberDescription{}
	for _, m := range r.Members {
		if lookup.IsPlaceholder(&m.Instance) {
			r.Home = ownership.Local.String()
			r.SidecarCluster, _, _ = strings.Cut(strings.TrimPrefix(m.Client, api.SidecarClientIDPrefix), "@")
			r.Generation = UnknownGeneration
			continue
		}

		m.Activity = unassigned
		if len(m.Partitions) > 0 {
			m.Activity = assigned
		}
		members = append(members, m)
	}
	r.Members = members
	return r, err
}

// CanHaveStatus reports whether a broker reveals enough to judge the group. A placeholder hides the real members, and
// share groups and Connect workers commit no offsets.
func (r *Report) CanHaveStatus() bool {
	commitsOffsets := slices.Contains([]string{"", "consumer", "streams"}, r.ProtocolType)
	return r.Known && commitsOffsets && r.SidecarCluster == ""
}

// AddReplay adds the results of the last scan to a report from a broker.
func (r *Report) AddReplay(scans *lag.Replay) {
	// The scan adds the partitions without an offset itself, with what it knows about them.
	r.Offsets = slices.DeleteFunc(r.Offsets, func(o group.OffsetDescription) bool { return o.Offset == -1 })
	r.addScan(scans.Latest())
	r.AddUncommittedPartitions()
}
