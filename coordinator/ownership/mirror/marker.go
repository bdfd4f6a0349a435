package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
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
	case marker.Offset >= year2000: // up to 0.3.0, the offset is the time in milliseconds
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

	topic       string // whose offset is the marker; "" if there is no marker
	deniedGroup string // the scoped group, if Group is used because the ACLs for it are missing
}

// LeaseSession returns how long the lease can outlive its holder: the session timeout that the holder announced,
// but at least the default, which also applies if it announced none or an invalid one.
func (m Marker) LeaseSession() time.Duration {
	session, _ := time.ParseDuration(m.Holder.SessionTimeout)
	return max(session, MinLeaseSession)
}

// OwnGroup returns the id of the sidecars' own upstream group, without the scope.
func (m *Mirror) OwnGroup() string { return "__offset_sidecar." + m.Config.Cluster }

func (m *Mirror) scope() string {
	if m.Config.Scope == nil {
		return ""
	}
	return m.Config.Scope()
}

// isOtherScope reports whether a sidecar is known to be in another namespace or Kubernetes cluster.
func (m *Mirror) isOtherScope(other Identity) bool {
	scope, own := other.Scope(), m.scope()
	return scope != "" && own != "" && scope != own && scope != m.Config.Self.Scope()
}

// findMarker reads the group that this cluster uses. After an error, only Group is valid.
func (m *Mirror) findMarker(ctx context.Context) (Marker, error) {
	unscoped, err := m.readMarker(ctx, m.OwnGroup())
	scope := m.scope()
	if scope == "" || err != nil && !api.IsDenied(err) {
		return unscoped, err
	}
	if own, last := m.Config.ClusterID(), unscoped.ClusterID; own == last ||
		replicate.Supersedes(own, last) || replicate.Supersedes(last, own) {
		return unscoped, err
	}
	scoped, scopedErr := m.readMarker(ctx, m.OwnGroup()+"."+scope)
	if api.IsDenied(scopedErr) && err == nil {
		unscoped.deniedGroup = scoped.Group
		return unscoped, nil
	}
	return scoped, scopedErr
}

// readMarker returns the newest marker in a group, and the holder of its lease.
func (m *Mirror) readMarker(ctx context.Context, id string) (Marker, error) {
	offsets, err := lookup.FetchOffsets(ctx, m.upstream, id)
	if err != nil {
		return Marker{Group: id}, err
	}
	// A scoped group may be covered by a Describe ACL on all groups, but not by the Read ACL that the lease needs.
	described, err := lookup.DescribeClassic(ctx, m.upstream, id, id != m.OwnGroup())
	if lookup.LacksRead(described.AuthorizedOperations) {
		err = kerr.GroupAuthorizationFailed
	}
	if err != nil {
		return Marker{Group: id}, err
	}
	var newest group.Offset
	for _, o := range offsets {
		if o.Offset >= 0 && !changedAt(o).Before(changedAt(newest)) {
			newest = o
		}
	}
	marker := Marker{
		Group: id, ClusterID: newest.Metadata, Active: len(described.Members) > 0, topic: newest.Topic,
		Stopped: newest.Topic != "" && newest.LeaderEpoch == stoppedEpoch, Changed: changedAt(newest),
	}
	if marker.Active {
		member := described.Members[0]
		marker.Holder = ParseIdentity(member.ClientID, member.ClientHost)
		if id := clusterIDOf(member.ProtocolMetadata); id != "" { // the client id may be inherited
			marker.Holder.ClusterID = id
		}
	}
	return marker, nil
}

// FindMarker is Mirror.Marker for a member of the cluster clusterID that has no Mirror yet.
func FindMarker(ctx context.Context, upstream api.Requester, self Identity, clusterID string) (Marker, error) {
	config := Config{Cluster: self.Cluster, Scope: self.Scope, ClusterID: func() string { return clusterID }}
	return (&Mirror{Config: config, upstream: upstream}).Marker(ctx)
}

// Marker reads the marker and the lease. After an error, sidecars may or may not be active.
func (m *Mirror) Marker(ctx context.Context) (Marker, error) {
	marker, err := m.findMarker(ctx)
	if err == nil && marker.topic == "" {
		err = ErrNoMarker
	}
	return marker, err
}

// Lease is like Marker, but a missing marker is no error, because Kafka's offset retention deletes it. Sidecars without
// the ACLs for the marker do not keep their lease either, so in that case it returns [ErrLeaseDenied].
func (m *Mirror) Lease(ctx context.Context) (Marker, error) {
	marker, err := m.findMarker(ctx)
	if api.IsDenied(err) && !api.NeedsLogin(err) {
		err = leaseDenied(marker.Group)
	} else if err == nil && marker.topic == "" && !marker.Active {
		err = CheckLeaseACLs(ctx, m.upstream, marker.Group)
	}
	return marker, err
}

// CheckLeaseACLs returns [ErrLeaseDenied], with the fix, if the login may not hold the lease and write the marker in
// the group id. It changes nothing.
func CheckLeaseACLs(ctx context.Context, upstream api.Requester, id string) error {
	denied, err := DeniedTopics(ctx, upstream, id, group.OffsetsTopic)
	if len(denied) > 0 {
		return leaseDenied(id)
	}
	return err
}

// DeniedTopics returns those of the topics in which ACLs keep the login from committing a group's offsets.
func DeniedTopics(ctx context.Context, upstream api.Requester, id string, topics ...string) ([]string, error) {
	described, err := lookup.DescribeClassic(ctx, upstream, id, true)
	if errors.Is(err, kerr.GroupAuthorizationFailed) || lookup.LacksRead(described.AuthorizedOperations) {
		return topics, nil
	} else if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrMetadataRequest()
	req.IncludeTopicAuthorizedOperations = true
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return nil, err
	}

	var denied []string
	for _, t := range response.(*kmsg.MetadataResponse).Topics {
		isHidden := t.ErrorCode == kerr.TopicAuthorizationFailed.Code
		lacksRead := t.ErrorCode == 0 && lookup.LacksRead(t.AuthorizedOperations)
		if t.Topic != nil && (isHidden || lacksRead) {
			denied = append(denied, *t.Topic)
		}
	}
	return denied, nil
}

func leaseDenied(id string) error {
	return fmt.Errorf("%w; grant Read on the group %s and on the topic %s", ErrLeaseDenied, id, group.OffsetsTopic)
}

// UnscopedLease reads the unscoped group. Active is false if its holder is known to have another scope.
func (m *Mirror) UnscopedLease(ctx context.Context) (Marker, error) {
	marker, err := m.readMarker(ctx, m.OwnGroup())
	marker.Active = marker.Active && !m.isOtherScope(marker.Holder)
	return marker, err
}

// confirmed calls read again if the lease is free and the cluster has not stopped, because a new active sidecar
// replaces the placeholder of the previous one.
func confirmed(ctx context.Context, read func(context.Context) (Marker, error)) (Marker, error) {
	marker, err := read(ctx)
	if err == nil && !marker.Active && !marker.Stopped && sleep(ctx, leaseHandover) {
		marker, err = read(ctx)
	}
	return marker, errors.Join(err, ctx.Err())
}

// NameConflict reports that another sidecar cluster is active under this cluster's name.
type NameConflict struct {
	Cluster string
	Holder  string // their active sidecar
	Hint    string
}

// Problem describes the conflict without the hint.
func (c *NameConflict) Problem() string {
	return fmt.Sprintf("the cluster name %s is in use by %s, which this sidecar has not joined", c.Cluster, c.Holder)
}

func (c *NameConflict) Error() string { return c.Problem() + "; " + c.Hint }

// ConflictWith returns the conflict with the holder of an active lease.
func (m *Mirror) ConflictWith(lease Marker) *NameConflict {
	const joinIt = "if it belongs to this application, check that --join resolves to it and that no firewall or " +
		"NetworkPolicy blocks the --gossip and --peer ports; otherwise "
	hint := joinIt + "give one of the two a different --cluster"
	switch other := m.isOtherScope(lease.Holder); {
	case lease.deniedGroup != "":
		hint = "grant the ACLs for " + lease.Group + " on " + lease.deniedGroup + " too, or give one of the two " +
			"a different --cluster"
		if !other {
			hint = joinIt + hint
		}
	case m.scope() == "":
		hint += " or --namespace"
	}
	return &NameConflict{Cluster: m.Config.Cluster, Holder: m.Config.Self.describe(lease.Holder), Hint: hint}
}

// Conflict returns the conflict that keeps this sidecar from taking the lease while it is active, or nil.
func (m *Mirror) Conflict() *NameConflict { return m.conflict.Load() }
