package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
)

// The sidecars have an upstream group of their own. Its member is the active sidecar, which thereby holds the lease.
// Its committed offset is the marker: the metadata is the cluster id, and the leader epoch the time of the last change.
// The offset itself is the end of its partition, so that lag monitors see a group that keeps up.
//
// A cluster with a scope (see Identity.Scope) appends it to the id of its own group, so that the same name can be used
// in several namespaces. It uses the unscoped group in two cases:
//
//   - The marker in that group is its own. Sidecars without a scope bootstrapped the cluster, or were active in it, and
//     any that remain look for the lease there.
//   - The ACLs cover only that group.

// stoppedEpoch is the leader epoch of a marker that the last sidecar wrote as it stopped.
const stoppedEpoch = 0

// epochAt returns the leader epoch of any other marker: the minutes since 1970.
func epochAt(changed time.Time) int32 { return int32(changed.Unix() / 60) }

// changedAt returns the time in a marker, or the zero time if it has none.
func changedAt(marker group.Offset) time.Time {
	const year2000 = 946684800000
	switch {
	case marker.LeaderEpoch > stoppedEpoch:
		return time.Unix(int64(marker.LeaderEpoch)*60, 0)
	case marker.Offset >= year2000:
		// Up to 0.3.0, the offset is the time in milliseconds.
		return time.UnixMilli(marker.Offset)
	}
	return time.Time{}
}

// ErrNoMarker is returned if the sidecars' own group has no marker.
var ErrNoMarker = errors.New("no sidecar of this cluster has written to the upstream cluster, or its marker has expired")

// ErrLeaseDenied is returned if ACLs keep the sidecars from holding the lease.
var ErrLeaseDenied = errors.New("the sidecar's login lacks the ACLs for the lease")

// Marker is the state of the sidecars' own upstream group: the marker and the lease.
type Marker struct {
	Group     string    // the group's id, which is also the name of the election topic
	ClusterID string    // the sidecar cluster that was last active
	Active    bool      // a sidecar holds the lease
	Holder    Identity  // that sidecar, if Active
	Stopped   bool      // the cluster's last sidecar wrote its final offsets and exited
	Changed   time.Time // when its offsets last changed, by its own clock; up to 70 s too early; zero if unknown

	topic       string   // whose offset is the marker; "" if there is no marker
	topics      []string // those of all markers, including older ones
	deniedGroup string   // the scoped group, if Group is used because the ACLs for it are missing
}

// LeaseSession returns how long the lease can outlive its holder: the session timeout that the holder announced,
// but at least the default, which also applies if it announced none or an invalid one.
func (m Marker) LeaseSession() time.Duration {
	session, _ := time.ParseDuration(m.Holder.SessionTimeout)
	return max(session, MinLeaseSession)
}

// exists reports whether the group has a marker. It may have a lease without one.
func (m Marker) exists() bool { return m.topic != "" }

// holderCluster returns the id of the cluster that holds the lease. A new holder writes the marker only once it has
// joined, so the marker counts only if the holder shows no id.
func (m Marker) holderCluster() string { return cmp.Or(m.Holder.ClusterID, m.ClusterID) }

// deadHolderExpiry returns the time within which the lease becomes free if its holder is dead.
func (m Marker) deadHolderExpiry() time.Duration {
	expiry := m.LeaseSession() + failoverGap

	// A holder that has not written the marker may still be joining, and its session starts only after that.
	if m.holderCluster() != m.ClusterID {
		expiry += initialRebalanceDelay
	}
	return expiry
}

// OwnGroup returns the id of the sidecars' own upstream group, without the scope.
func (m *Mirror) OwnGroup() string { return lookup.OwnPrefix + m.Config.Cluster }

func (m *Mirror) scope() string {
	if m.Config.Scope == nil {
		return ""
	}
	return m.Config.Scope()
}

// isOtherScope reports whether a sidecar is known to be in another namespace or Kubernetes cluster.
func (m *Mirror) isOtherScope(other Identity) bool {
	theirs := other.Scope()
	agreed := m.scope()
	if theirs == "" || agreed == "" {
		return false
	}
	return theirs != agreed && theirs != m.Config.Self.Scope()
}

// findMarker reads the group that this cluster uses, scoped or not. After an error, only Group is valid.
func (m *Mirror) findMarker(ctx context.Context) (Marker, error) {
	unscoped, unscopedErr := m.readMarker(ctx, m.OwnGroup())
	scope := m.scope()
	if scope == "" {
		return unscoped, unscopedErr
	}

	// A denial rules the unscoped group out. After any other error, it may yet be the right one.
	if unscopedErr != nil && !api.IsDenied(unscopedErr) {
		return unscoped, unscopedErr
	}

	// A cluster that has used the unscoped group stays there, where its sidecars without a scope look for the lease.
	if areRelated(m.Config.ClusterID(), unscoped.ClusterID) {
		return unscoped, unscopedErr
	}

	scoped, scopedErr := m.readMarker(ctx, m.OwnGroup()+"."+scope)
	onlyUnscopedIsAllowed := api.IsDenied(scopedErr) && unscopedErr == nil
	if onlyUnscopedIsAllowed {
		unscoped.deniedGroup = scoped.Group
		return unscoped, nil
	}
	return scoped, scopedErr
}

// areRelated reports whether two cluster ids are the same, apart from recoveries.
func areRelated(a, b string) bool {
	return a == b || replicate.Supersedes(a, b) || replicate.Supersedes(b, a)
}

// readMarker returns the newest marker in a group, and the holder of its lease.
func (m *Mirror) readMarker(ctx context.Context, id string) (Marker, error) {
	offsets, err := lookup.FetchOffsets(ctx, m.upstream, id)
	if err != nil {
		return Marker{Group: id}, err
	}

	// A scoped group may be covered by a Describe ACL on all groups, but not by the Read ACL that the lease needs.
	withOperations := id != m.OwnGroup()
	described, err := lookup.DescribeClassic(ctx, m.upstream, id, withOperations)
	if lookup.LacksRead(described.AuthorizedOperations) {
		err = kerr.GroupAuthorizationFailed
	}
	if err != nil {
		return Marker{Group: id}, err
	}

	newest := newestMarker(offsets)
	marker := Marker{
		Group:     id,
		ClusterID: newest.Metadata,
		Active:    len(described.Members) > 0,
		Stopped:   newest.Topic != "" && newest.LeaderEpoch == stoppedEpoch,
		Changed:   changedAt(newest),
		topic:     newest.Topic,
	}
	for _, o := range offsets {
		if o.Offset >= 0 {
			marker.topics = append(marker.topics, o.Topic)
		}
	}
	if marker.Active {
		member := described.Members[0]
		marker.Holder = ParseIdentity(member.ClientID, member.ClientHost)

		// The subscription comes first, because the client id may be inherited from a member that the holder fenced.
		marker.Holder.ClusterID = cmp.Or(clusterIDOf(member.ProtocolMetadata), marker.Holder.ClusterID)
	}
	return marker, nil
}

// newestMarker returns the committed offset with the latest time, or the zero value if there is none.
func newestMarker(offsets []group.Offset) group.Offset {
	var newest group.Offset
	for _, o := range offsets {
		if o.Offset >= 0 && !changedAt(o).Before(changedAt(newest)) {
			newest = o
		}
	}
	return newest
}

// FindMarker is Mirror.Marker for a member of the cluster clusterID that has no Mirror yet.
func FindMarker(ctx context.Context, upstream api.Requester, self Identity, clusterID string) (Marker, error) {
	config := Config{Cluster: self.Cluster, Scope: self.Scope, ClusterID: func() string { return clusterID }}
	return (&Mirror{Config: config, upstream: upstream}).Marker(ctx)
}

// Marker reads the marker and the lease. After an error, sidecars may or may not be active.
func (m *Mirror) Marker(ctx context.Context) (Marker, error) {
	marker, err := m.findMarker(ctx)
	if err == nil && !marker.exists() {
		err = ErrNoMarker
	}
	return marker, err
}

// Lease is like Marker, but a missing marker is no error, because Kafka's offset retention deletes it. Sidecars without
// the ACL for their group hold no lease, so in that case it returns [ErrLeaseDenied].
func (m *Mirror) Lease(ctx context.Context) (Marker, error) {
	marker, err := m.findMarker(ctx)
	// This error only adds which ACLs to grant, which is no help without a login.
	if api.IsDenied(err) && !api.NeedsLogin(err) {
		return marker, leaseDenied(marker.Group)
	}
	if err != nil {
		return marker, err
	}

	// An unused group may mean that sidecars are running, but are only allowed to describe it.
	if !marker.exists() && !marker.Active {
		return marker, CheckLeaseACLs(ctx, m.upstream, marker.Group)
	}
	return marker, nil
}

// CheckLeaseACLs returns [ErrLeaseDenied], with the fix, if the login may not hold the lease in the group id. It changes
// nothing.
func CheckLeaseACLs(ctx context.Context, upstream api.Requester, id string) error {
	isDenied, err := IsGroupDenied(ctx, upstream, id)
	if isDenied {
		return leaseDenied(id)
	}
	return err
}

// IsGroupDenied reports whether ACLs keep the login from joining a group, and from committing its offsets.
func IsGroupDenied(ctx context.Context, upstream api.Requester, id string) (bool, error) {
	const withOperations = true
	described, err := lookup.DescribeClassic(ctx, upstream, id, withOperations)
	if errors.Is(err, kerr.GroupAuthorizationFailed) || lookup.LacksRead(described.AuthorizedOperations) {
		return true, nil
	}
	return false, err
}

// DeniedTopics returns those of the topics in which ACLs keep the login from committing a group's offsets.
func DeniedTopics(ctx context.Context, upstream api.Requester, id string, topics ...string) ([]string, error) {
	isDenied, err := IsGroupDenied(ctx, upstream, id)
	if isDenied {
		return topics, nil
	}
	if err != nil {
		return nil, err
	}

	access, err := lookUpTopics(ctx, upstream, topics...)
	return slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return access[topic] != denied }), err
}

func leaseDenied(id string) error {
	return fmt.Errorf("%w; grant Read on the group %s", ErrLeaseDenied, id)
}

// UnscopedLease reads the unscoped group. Active is false if its holder is known to have another scope.
func (m *Mirror) UnscopedLease(ctx context.Context) (Marker, error) {
	marker, err := m.readMarker(ctx, m.OwnGroup())
	marker.Active = marker.Active && !m.isOtherScope(marker.Holder)
	return marker, err
}

// confirmed returns the result of read, but believes in a free lease only after a second read. Every failover frees the
// lease for a moment, while the new active sidecar replaces the placeholder of the previous one.
func confirmed(ctx context.Context, read func(context.Context) (Marker, error)) (Marker, error) {
	marker, err := read(ctx)
	mayBeFailover := err == nil && !marker.Active && !marker.Stopped
	if mayBeFailover && sleep.For(ctx, failoverGap) {
		marker, err = read(ctx)
	}
	return marker, errors.Join(err, ctx.Err())
}
