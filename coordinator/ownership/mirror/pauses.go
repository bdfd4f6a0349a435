package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A group's pauses are saved in an upstream group of the sidecars' own (lookup.PausesGroup), as an offset's metadata.

// readWithPauses is read, and meanwhile gets the group's saved pauses. Their error is r.ConfigErr.
func (m *Mirror) readWithPauses(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var saved lookup.SavedPauses
	wait := inBackground(func() (err error) {
		saved, err = lookup.FetchPauses(ctx, m.upstream, m.Config.Cluster, a.Group)
		return err
	})
	if err := m.read(ctx, a, r); err != nil {
		return err
	}

	// That group has another coordinator, which must not hold up a group that can do without it.
	if !a.NeedsPauses {
		defer time.AfterFunc(refreshTimeout, cancel).Stop()
	}

	// Sidecars that may not use that group have saved nothing in it.
	if err := wait(); !lookup.IsPausesGroupRefused(err) {
		r.ConfigErr = err
	}
	r.Pauses = saved.Or(r.PauseRow)
	return nil
}

// writePauses saves a group's pauses, and then removes the row of an earlier version.
func (m *Mirror) writePauses(ctx context.Context, a *ownership.Action) error {
	err := m.savePauses(ctx, a)

	// The row is the only copy of a pause that could not be saved.
	mayRemoveRow := a.PauseRow != nil && (err == nil || a.Pauses == "")
	if mayRemoveRow {
		return cmp.Or(m.removePauseRow(ctx, a), err)
	}
	return err
}

// savePauses commits a.Pauses, in the sidecars' own topic or else one of a.Topics.
func (m *Mirror) savePauses(ctx context.Context, a *ownership.Action) error {
	id := lookup.PausesGroup(m.Config.Cluster, a.Group)

	// A group that was never paused gets no such group.
	if a.Pauses == "" {
		saved, err := lookup.FetchPauses(ctx, m.upstream, m.Config.Cluster, a.Group)
		if err != nil || saved.Or(a.PauseRow) == "" {
			return explainRejection(err, id)
		}
	}

	topics := a.Topics
	if own := m.findings.load().ownTopic; own != "" {
		topics = append([]string{own}, topics...)
	}
	metadata, err := lookup.SavedPauses{At: time.Now().UTC(), Pauses: []byte(a.Pauses)}.Metadata()
	if err != nil {
		return err
	}

	err = kerr.UnknownTopicOrPartition
	for _, topic := range topics {
		logEnd, _ := m.lookUpLogEnd(ctx, topic)
		offset := group.Offset{Partition: group.Partition{Topic: topic}, Offset: logEnd, LeaderEpoch: -1, Metadata: metadata}
		if err = m.commitOne(ctx, id, ownership.Claim{}, offset); !isTopicUnusable(err) {
			break
		}
	}
	return explainRejection(err, id)
}

// removePauseRow empties the lookup.PauseRow, and deletes it. A missing ACL is no error: an empty row means nothing,
// and the saved pauses outrank any other.
func (m *Mirror) removePauseRow(ctx context.Context, a *ownership.Action) error {
	if *a.PauseRow != "" {
		empty := group.Offset{Partition: lookup.PauseRow, Offset: -1, LeaderEpoch: -1}
		if err := m.commitOne(ctx, a.Group, a.Claim, empty); err != nil && !isTopicUnusable(err) {
			return fmt.Errorf("remove the pause of an earlier version: %v", err)
		}
	}
	deletion := &ownership.Action{Group: a.Group, Partitions: []group.Partition{lookup.PauseRow}}
	return m.deleteOffsets(ctx, deletion, &ownership.Result{})
}

// explainRejection adds the fix to an error of the group id, in which pauses are saved.
func explainRejection(err error, id string) error {
	switch {
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return ownership.PauseRejection{Err: err, Why: "the sidecars lack the Read ACL on the group " + id}
	case isTopicUnusable(err):
		return ownership.PauseRejection{Err: err, Why: "the sidecars have no topic of their own, and the group has none yet"}
	case errors.Is(err, kerr.OffsetMetadataTooLarge):
		return ownership.PauseRejection{
			Err: err, Why: "the pauses exceed the brokers' offset.metadata.max.bytes; name whole topics instead",
		}
	}
	return err
}
