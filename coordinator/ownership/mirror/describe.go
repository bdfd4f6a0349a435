package mirror

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// Describe returns the type and members of an upstream group. This cluster's placeholder is not a member.
func (m *Mirror) Describe(ctx context.Context, id string) (ownership.UpstreamGroup, error) {
	return m.describe(ctx, &ownership.Action{Group: id})
}

// describe is Describe with the options of an action.
func (m *Mirror) describe(ctx context.Context, a *ownership.Action) (ownership.UpstreamGroup, error) {
	describe := lookup.Describe
	if a.MayBeOtherType {
		describe = lookup.DescribeAtOnce
	}
	described, err := describe(ctx, m.upstream, a.Group)
	g := ownership.UpstreamGroup{
		Type:              described.Type,
		Members:           described.Others,
		Topics:            described.Topics,
		Stable:            described.Stable,
		Protocol:          described.Protocol,
		HadMembers:        described.HadMembers,
		HasClassicMembers: described.HasClassicMembers,
		ReadDenied:        described.ReadDenied,
	}

	var holderHasPartitions, othersHavePartitions bool
	var directConsumers []string
	instances := map[string]string{}
	for _, member := range described.Members {
		name := memberName(member, m.Config.Self)
		if ours, inherited := m.isOurPlaceholder(ctx, a, member); ours {
			// An empty Holder would mean that the placeholder is not in the group.
			g.Holder = cmp.Or(name, "1 member")
			g.HolderID = member.ID
			g.Inherited = inherited
			holderHasPartitions = member.HasPartitions
			continue
		}

		g.Members = append(g.Members, name)
		g.MemberIDs = append(g.MemberIDs, member.ID)
		if member.HasPartitions {
			othersHavePartitions = true
		}
		if lookup.IsPlaceholder(member.Instance) {
			g.OtherClaims++
			g.OtherCluster = clusterOf(member)
			continue
		}

		directConsumers = append(directConsumers, name)
		if member.Instance != nil {
			instances[member.ID] = *member.Instance
		}
	}

	// Kafka hides the placeholder together with the others. If it has expired after all, its next request fails.
	if described.IsHidden && a.Claim.MemberID != "" && !a.Claim.CameSecond {
		g.Holder = "1 member"
		g.HolderID = a.Claim.MemberID
		directConsumers = described.Others
	}

	// Members that joined after our placeholder cannot read, so they only wait for the group.
	othersCameFirst := othersHavePartitions && !holderHasPartitions
	if g.HasOwnPlaceholder() && !othersCameFirst {
		g.Waiting = directConsumers
		g.WaitingInstances = instances
		g.Members = nil
		g.MemberIDs = nil
	}
	return g, err
}

// isOurPlaceholder reports whether a member is a placeholder that this cluster may use or replace, and if so, whether
// an earlier cluster has left it. Replacing that of a running cluster would let both serve the group.
func (m *Mirror) isOurPlaceholder(ctx context.Context, a *ownership.Action,
	member lookup.Member) (ours, inherited bool) {
	if !lookup.IsPlaceholder(member.Instance) || clusterOf(member) != m.Config.Cluster {
		return false, false
	}
	if member.ID == a.Claim.MemberID {
		return true, false
	}

	holder := ParseIdentity(member.ClientID, member.Host)
	clusterID := clusterIDOf(member.Subscription)
	if clusterID == "" {
		// During a rebalance only the client id has the cluster id. But a member that has fenced ours inherits our
		// client id, which then proves nothing.
		if a.Fenced {
			return false, false
		}
		clusterID = holder.ClusterID
	}

	switch clusterID {
	case m.Config.ClusterID():
		return true, false
	case "":
		return m.ownsUnidentified(ctx, holder), false
	default:
		return m.inheritsFrom(ctx, clusterID, holder), true
	}
}

// inheritsFrom reports whether another cluster with this one's name is gone, and has left its placeholders to this one.
func (m *Mirror) inheritsFrom(ctx context.Context, clusterID string, holder Identity) bool {
	if replicate.Supersedes(m.Config.ClusterID(), clusterID) {
		return true
	}

	found := m.findings.awaitCheck(ctx)
	if found.isLost(clusterID) {
		return true
	}
	if m.isOtherScope(holder) {
		return false
	}

	// A lease in the scoped group does not show a predecessor that used the unscoped one, as before an upgrade. Its
	// placeholders last for one session at most.
	mayBeUnscopedLeftover := found.scoped && time.Since(found.activatedAt) < ownership.ClaimSession
	if !mayBeUnscopedLeftover {
		return false
	}
	unscoped, err := confirmed(ctx, m.UnscopedLease)
	return err == nil && !unscoped.Active && unscoped.ClusterID == clusterID
}

// ownsUnidentified reports whether this cluster owns a placeholder that has its name but shows no cluster id, because
// it is still joining or is from an older version. It does, unless there is a sign of another running cluster.
func (m *Mirror) ownsUnidentified(ctx context.Context, holder Identity) bool {
	found := m.findings.awaitCheck(ctx)
	if found.hasRival || m.isOtherScope(holder) {
		return false
	}

	// A cluster without any scope cannot have added a placeholder that has one.
	if holder.Scope() != "" {
		return m.scope() != "" || m.Config.Self.Scope() != ""
	}

	// A cluster without a scope has its lease in the unscoped group. If ours is there too, it would have been a rival.
	if !found.scoped {
		return true
	}
	unscoped, err := confirmed(ctx, m.UnscopedLease)
	if api.IsDenied(err) {
		return true
	}
	return err == nil && !unscoped.Active
}

// MemberNames describes all members of a group to an operator, including placeholders.
func MemberNames(g lookup.Group) []string {
	names := slices.Clone(g.Others)
	for _, member := range g.Members {
		names = append(names, memberName(member, Identity{}))
	}
	return names
}

// memberName describes a member to the operator of self.
func memberName(m lookup.Member, self Identity) string {
	holder := ParseIdentity(m.ClientID, m.Host)
	runsInKubernetes := holder.Pod != "" || holder.Namespace != ""
	if lookup.IsPlaceholder(m.Instance) && runsInKubernetes {
		return self.describe(holder)
	}
	return m.ClientID + m.Host
}

// clusterOf returns the name of a placeholder's sidecar cluster.
func clusterOf(m lookup.Member) string {
	return strings.TrimPrefix(*m.Instance, lookup.PlaceholderPrefix)
}
