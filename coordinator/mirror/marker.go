package mirror

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
)

// These sidecars have a group of their own at the upstream. Its commit shows that they exist: new sidecars that find it continue
// from the offsets of earlier ones with their name. Its only member, the placeholder, shows that one of them is active, and is
// gone leaseSession after the last one. So sidecars that are cut off can tell whether others live or they are the last.

// ErrOwnGroup: it must not leave these sidecars, or others would think that they are gone.
var errOwnGroup = errors.New("the group is reserved for the sidecars' own use")

// never is the due time of nothing.
var never = time.Unix(math.MaxInt32, 0)

const (
	leaseSession = 6 * time.Second // Kafka's group.min.session.timeout.ms
	markEvery    = time.Minute     // while offsets change
	takeover     = time.Second     // is enough for a takeover
	markTries    = 3               // before the mark is written as an offset of another topic
)

// OwnGroup gives the id of that group.
func (m *Mirror) OwnGroup() string { return "__offset_sidecar." + m.Config.Cluster }

func (m *Mirror) newMarker(mode Mode) *job {
	return &job{remoteGroup: newRemoteGroup(m.OwnGroup(), mode, leaseSession)}
}

// mark writes the marker: when an activation first has something to do there, every minute in which offsets change, and each
// time all offsets are written anew. It names the newest change: a copy of the log that does not reach it is old.
func (d *dispatcher) mark() {
	if d.isDenied(d.OwnGroup()) {
		return
	}
	j := d.jobs[d.OwnGroup()]
	if j == nil {
		j = d.newMarker(MirrorOffsets)
		j.marker, j.joinAt = true, never
		d.jobs[j.group] = j
	}
	if !j.busy {
		j.idle = !d.Config.Peers && len(d.known) == 0
		topic := cmp.Or(j.markedIn, group.OffsetsTopic)
		j.put(group.ImportedOffset{
			Topic: topic, Offset: max(d.began.UnixMilli(), d.changing.UnixMilli()), LeaderEpoch: -1, Metadata: d.Config.ClusterID(),
		})
		j.due = time.Time{}
	}
}

// greet reads the marker before it is written, and reports a cluster that is gone.
//
// Without the right to the marker, groups are still mirrored. No other cluster can have replaced this one automatically
// then, as that takes the marker. But after 'recover', abandoned sidecars might come back with their data. Then only the
// claims keep the two apart: the last to come writes, and the other logs it. At worst the upstream's copy goes back to older
// offsets: records are read again, and none is left out. A failed log-in says nothing about rights, and may pass.
func (t *activation) greet(ctx context.Context, g *remoteGroup) (err error) {
	defer func() {
		if insisted := t.insist(g.group, err); errors.Is(err, kerr.GroupAuthorizationFailed) || err != nil && insisted >= patienceWith(err) {
			t.deny(g.group, err)
		}
	}()
	if g.idle && t.isWithoutGroups(ctx) { // one sidecar does not need the topic to be created for it
		g.drop()
		g.gone = true
		return nil
	}
	before, err := t.readMark(ctx)
	if err != nil {
		return err
	}
	others, err := t.membersOf(ctx, g.group)
	if err != nil {
		return err
	}
	if before != nil && before.Topic != group.OffsetsTopic { // it stays there: of two marks only their clocks would show the newer one
		g.markedIn = before.Topic
	}
	if t.met.IsZero() {
		t.met = time.Now()
	}
	g.ours = true
	if o := before; o != nil {
		switch own := t.Config.ClusterID(); {
		case replicate.Supersedes(o.Metadata, own):
			t.Config.Superseded()
			g.ours = false
			return errors.New("the sidecar cluster has recovered without this sidecar")
		case o.Metadata == "" || o.Metadata == own || replicate.Supersedes(own, o.Metadata):
		case len(others) > 0 && time.Since(t.met) < leaseSession+time.Second: // a silent upstream has kept it for longer
			return errors.New("another sidecar with this cluster name was active recently")
		case len(others) > 0:
			t.logger.Warn("another sidecar cluster with the same name uses this upstream cluster",
				"cluster", t.Config.Cluster, "others", others[0].ClientID+others[0].ClientHost,
				"hint", "the two compete for the claims of shared groups; merge them with --join, "+
					"give them different --cluster names, or set --upstream-offsets off")
		default:
			t.logger.Warn("previous sidecar cluster was lost, groups resume from its mirrored offsets",
				"cluster", t.Config.Cluster, "cluster_id", o.Metadata,
				"last_change", time.UnixMilli(o.Offset).Format(time.RFC3339))
		}
	}
	g.marker, g.joinAt = false, time.Time{}
	return nil
}

// markElsewhere writes the mark as an offset of another topic, where the upstream hides its own (or has none, as some that only
// speak Kafka's protocol): any topic that a group reads will do.
func (t *activation) markElsewhere(g *remoteGroup, o group.ImportedOffset) error {
	if g.unmarked++; g.unmarked < markTries { // a new Kafka may have just created it
		return errors.New("the upstream cluster has no offsets topic yet")
	}
	if g.markedIn == o.Topic {
		g.markedIn = ""
	}
	t.look(func(s *group.State) {
		if g.markedIn != "" {
			return
		}
		for id := range s.IDs() {
			for _, name := range s.CommittedTopics(id) {
				if _, partitions, known := t.loop.Topics().Topic(name); known && partitions > 0 && name != o.Topic && !t.isOwn(name) {
					g.markedIn = name
					return
				}
			}
		}
	})
	if g.markedIn != "" { // else a mark would be of no use yet
		o.Topic = g.markedIn
		g.put(o)
	}
	return nil
}

// readMark gives the newest mark, nil if there is none.
func (m *Mirror) readMark(ctx context.Context) (newest *group.ImportedOffset, err error) {
	written, err := m.fetch(ctx, m.OwnGroup())
	for i := range written {
		if o := &written[i]; o.Offset >= 0 && (newest == nil || o.Offset > newest.Offset) {
			newest = o
		}
	}
	return newest, err
}

// Marker is what the upstream shows of the sidecars with a cluster's name.
type Marker struct {
	ClusterID string    // of the last active one
	Active    bool      // it still is
	Changed   time.Time // its last change then, by its clock; later ones came within markEvery
}

// FindMarker is Mirror.Marker for callers that have no Mirror yet.
func FindMarker(ctx context.Context, upstream Upstream, cluster string) (Marker, error) {
	return (&Mirror{Config: Config{Cluster: cluster}, upstream: upstream}).Marker(ctx)
}

// Marker asks the upstream. After an error, sidecars may be active or not.
func (m *Mirror) Marker(ctx context.Context) (Marker, error) {
	written, err := m.readMark(ctx)
	if err != nil {
		return Marker{}, err
	}
	if written == nil {
		return Marker{}, errors.New("no sidecar of this cluster has ever written to the upstream cluster")
	}
	holder, err := m.membersOf(ctx, m.OwnGroup())
	return Marker{ClusterID: written.Metadata, Active: len(holder) > 0, Changed: time.UnixMilli(written.Offset)}, err
}

// Alone says that, according to the upstream, no sidecar of this cluster is active, and that an active one would show there.
// It looks twice: a new active sidecar replaces the placeholder of the one before.
func (m *Mirror) Alone(ctx context.Context) (bool, error) {
	t, err := m.Marker(ctx)
	if err == nil && !t.Active && pause(ctx, takeover) {
		t, err = m.Marker(ctx)
	}
	return err == nil && !t.Active, errors.Join(err, ctx.Err())
}
