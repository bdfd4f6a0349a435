package mirror

import (
	"context"
	"errors"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
)

// extractPauses moves the copy of a group's pauses from r.Offsets to r.Pauses.
func extractPauses(r *ownership.Result) {
	i := slices.IndexFunc(r.Offsets, func(o group.Offset) bool { return o.Partition == group.PauseCopyPartition })
	if i < 0 {
		return
	}

	// A group that consumes __consumer_offsets has a real offset in that place.
	if r.Offsets[i].Offset >= 0 {
		r.PauseOffsetInUse = true
		return
	}

	r.Pauses = r.Offsets[i].Metadata
	r.Offsets = slices.Delete(r.Offsets, i, i+1)
}

// writePauses writes the copy of a group's pauses, and deletes it if it is empty. A rejection that concerns only the
// copy is r.ConfigErr, and does not fail the action.
func (m *Mirror) writePauses(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	offset := group.Offset{Partition: group.PauseCopyPartition, Offset: -1, LeaderEpoch: -1, Metadata: a.Pauses}
	codes, err := m.commit(ctx, a.Group, a.Claim, []group.Offset{offset})
	if err == nil {
		err = kerr.ErrorForCode(codes[group.PauseCopyPartition])
	}
	if rejection := rejectionOfPauses(err); rejection != nil {
		r.ConfigErr = rejection
		return nil
	}
	if err != nil || a.Pauses != "" {
		return err
	}

	err = m.deleteOffsets(ctx, &ownership.Action{Group: a.Group, Partitions: []group.Partition{group.PauseCopyPartition}}, r)
	if r.NotDeleted {
		r.ConfigErr = ownership.ErrPauseOffsetKept
	}
	return err
}

// rejectionOfPauses explains to an operator why the upstream cluster does not store the copy. It returns nil for an
// error that concerns the whole claim: a missing response, or a placeholder that is no longer a member.
func rejectionOfPauses(err error) error {
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return errors.New("the sidecars lack the Read ACL on the topic " + group.OffsetsTopic)
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return errors.New("the upstream cluster hides the topic " + group.OffsetsTopic)
	case errors.Is(err, kerr.OffsetMetadataTooLarge):
		return errors.New("the pauses exceed the brokers' offset.metadata.max.bytes; name whole topics instead")
	case api.IsRejection(err) && !ownership.IsNotMember(err):
		return err
	}
	return nil
}
