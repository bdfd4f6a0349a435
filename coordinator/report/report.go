package report

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// UnknownState is Kafka's state name used for upstream-owned groups about which nothing is known locally.
const UnknownState = "Unknown"

// DeadState is Kafka's state name for a group that does not exist.
const DeadState = "Dead"

// Report is everything the active sidecar knows about a group.
type Report struct {
	group.Description
	Now    time.Time `json:"now"`                   // when the report was made
	Known  bool      `json:"known"`                 // whether the group exists
	Home   string    `json:"home"`                  // the group's owner: here (the sidecars) or upstream; or the step of its migration
	Awaits string    `json:"awaits,omitempty"`      // what its migration is waiting for
	Reason string    `json:"home_reason,omitempty"` // why the upstream owns or owned it, such as "handover"
	// Offsets pending in upstream transactions. A local group has them only if it was imported with them.
	PendingOffsets *PendingOffsets `json:"unsettled,omitempty"`
	UpstreamError  string          `json:"unheard,omitempty"` // why the upstream cluster could not be queried
	// Outage has sentences that say why the sidecar that serves the report cannot use the upstream cluster, if so.
	Outage []string `json:"-"`
	// PendingPartitions are the partitions of a local group that Complete checks for pending offsets.
	PendingPartitions map[string][]int32 `json:"-"`
	// DirectMembers are the members that still bypass the sidecars, if the group awaits automatic adoption.
	// [Report.Complete] finds them among the upstream members, given the ids of those that have come through a sidecar.
	DirectMembers  []group.MemberName `json:"direct_members,omitempty"`
	RelayedMembers []string           `json:"-"`
	// WasRelayedBefore is set if members may also have come through a sidecar before this activation.
	WasRelayedBefore bool `json:"-"`
	// Mode is the group's --upstream-offsets mode.
	Mode string `json:"upstream_offsets"`
	ownership.Conflict
	// DiskFull is set if the active sidecar rejects the group's writes for lack of space.
	DiskFull bool `json:"disk_full,omitempty"`
	// Released is set if the sidecars have released the group. Its offsets are then the upstream's, if that responds.
	Released bool `json:"released,omitempty"`
	// ChangedUpstream is set if those have changed since the release.
	ChangedUpstream bool `json:"changed_upstream,omitempty"`

	// MissingTopics are the group's committed or subscribed topics that do not exist upstream or are hidden by ACLs.
	MissingTopics []string `json:"missing_topics,omitempty"`

	// Rejected requests, newest last; the sidecar that serves the report adds its own.
	Refusals []Refusal `json:"refusals"`

	Status      string    `json:"status"`                // the group's status; empty if not known yet
	Progress    string    `json:"progress"`              // the status of its worst partition
	StatusSince time.Time `json:"status_since,omitzero"` // when a status of partitions began that is worse than moving
	StatusWhy   string    `json:"status_why,omitempty"`  // the reason for the status

	// The offsets that have not advanced for some time, although they have lag.
	Stuck  []lag.Stuck   `json:"stuck,omitempty"`
	Stalls []lag.Stuck   `json:"stalls,omitempty"` // the offsets at which current or former members have stalled
	Events []group.Event `json:"events,omitempty"` // its seeks, pauses, resumes and throttles, newest last

	// The most members that a partition without an offset has recently lost.
	FailedStarts int `json:"failed_starts,omitempty"`

	Activity *health.Activity `json:"activity,omitempty"` // the group's lag and speed over time

	// When the active sidecar took over; earlier rebalances and refusals are not included.
	ActiveSince time.Time         `json:"active_since"`
	Rebalances  []group.Rebalance `json:"rebalances"` // recent rebalances, newest last
	Sidecars    string            `json:"sidecars"`   // cluster state, from the sidecar that serves the report

	Address Address `json:"-"` // for the commands in the advice

	Direct bool `json:"direct,omitempty"` // whether the report was built from a broker's responses
	// At a broker, the sidecar cluster that has claimed the group.
	SidecarCluster string       `json:"sidecar_cluster,omitempty"`
	Observation    *Observation `json:"observation,omitempty"` // at a broker, the evidence for the status

	Explanation
}

// Reasons why the upstream cluster owns a group.
const (
	ReasonHandover     = "handover"     // an operator migrated it
	ReasonPassthrough  = "passthrough"  // its mode is passthrough
	ReasonTransactions = "transactions" // it commits offsets in transactions
	ReasonMembers      = "members"      // some of its members have connected directly
	ReasonShare        = "share"        // it is a share group
	ReasonStreams      = "streams"      // it is a streams group
	ReasonConsumer     = "consumer"     // it used the KIP-848 protocol upstream
)

// OwnerReason returns why the upstream cluster has, or until now had, a group or its offsets. It returns "" for a plain
// local group or if the reason is unknown. stored is the group's owner record.
func OwnerReason(owner, stored ownership.Owner) string {
	switch {
	case owner.Reason == ownership.Transactions, owner.Transactional():
		return ReasonTransactions
	case owner.Phase == ownership.Local:
		return ""
	case owner.Reason == ownership.ShareProtocol:
		return ReasonShare
	case owner.Reason == ownership.StreamsProtocol:
		return ReasonStreams
	case owner.Reason == ownership.DirectMembers:
		return ReasonMembers
	case owner.Phase >= ownership.Adopting:
		return ""
	case owner.Reason == ownership.ConsumerProtocol:
		return ReasonConsumer
	case stored.Phase == ownership.Local:
		return ReasonPassthrough
	}
	return ReasonHandover
}

// Topics is the coordinator's cache of topic metadata.
type Topics interface {
	Topics() group.Topics
	RefreshTopics(ctx context.Context, names []string) error
}

// Complete adds what is too slow for the event loop: details from the upstream cluster and the results of the lag
// poller. upstream is nil if the upstream cluster can own no group.
func (r *Report) Complete(ctx context.Context, upstream api.Upstream, topics Topics, scan *lag.Snapshot) {
	r.Decode()
	ctx, cancel := context.WithTimeout(ctx, UpstreamTimeout)
	defer cancel()
	if upstream != nil && (r.describesUpstream() || len(r.PendingPartitions) > 0 || r.Reason == ReasonTransactions) {
		r.addUpstreamDetails(ctx, upstream)
	}
	if upstream != nil && r.Released && r.isLocal() && r.UpstreamError == "" {
		r.ChangedUpstream = r.addReleasedOffsets(ctx, upstream)
	}
	r.dropChangelogOffsets()
	r.addMissingSubscriptions(ctx, topics)
	r.addMissing(scan.MissingTopics)

	// The scan has the local offsets.
	if !r.ChangedUpstream {
		r.addScan(scan)
	}
}

// addScan adds the results of the last scan, if it included the group.
func (r *Report) addScan(scan *lag.Snapshot) {
	if scanned := scan.Groups.Find(r.Group); scanned != nil {
		r.addAge(scanned)
		scan.AddStatus(&r.Description)
		r.AddStalls(scan)
		r.Activity = scanned.Activity
	}
}

// dropChangelogOffsets leaves out offsets that the group's framework never reads or advances. A pause of 0.7.0 stored
// them.
func (r *Report) dropChangelogOffsets() {
	r.Offsets = slices.DeleteFunc(r.Offsets, func(o group.OffsetDescription) bool {
		return quirks.IsChangelog(r.Protocol, r.Group, o.Topic)
	})
}

// AddStalls adds the stuck offsets, the stalls and the failed starts from the last scan.
func (r *Report) AddStalls(scan *lag.Snapshot) {
	r.Stuck = scan.Stuck(r.Group, r.Now)
	r.Stalls = scan.Stalls(r.Group)
	r.FailedStarts = scan.FailedStarts(r.Group, r.Now)
}

// addAge adds the age of the first unread record in each partition.
func (r *Report) addAge(g *health.Group) {
	ages := map[group.Partition]float64{}
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			ages[group.Partition{Topic: t.Name, Index: p.Partition}] = p.Seconds
		}
	}
	for i := range r.Offsets {
		o := &r.Offsets[i]
		if age, known := ages[o.TopicPartition()]; known && !math.IsNaN(age) {
			o.Behind = &age
		}
	}
}
