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

// pausePartition is where an upstream group keeps the copy of its pauses: as the metadata of the offset -1, which means
// no offset to every other reader. One fetch then returns both the group's offsets and its pauses.
var pausePartition = group.Partition{Topic: group.OffsetsTopic}

// extractPauses moves the copy from r.Offsets to r.Pauses.
func extractPauses(r *ownership.Result) {
	switch i := slices.IndexFunc(r.Offsets, func(o group.Offset) bool { return o.Partition == pausePartition }); {
	case i < 0:
	case r.Offsets[i].Offset >= 0:
		r.PauseOffsetInUse = true
	default:
		r.Pauses = r.Offsets[i].Metadata
		r.Offsets = slices.Delete(r.Offsets, i, i+1)
	}
}

// writePauses writes the copy, and deletes it if it is empty. A rejection that concerns only the copy is r.ConfigErr.
func (m *Mirror) writePauses(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	offset := group.Offset{Partition: pausePartition, Offset: -1, LeaderEpoch: -1, Metadata: a.Pauses}
	codes, err := m.commit(ctx, a.Group, a.Claim, []group.Offset{offset})
	if err == nil {
		err = kerr.ErrorForCode(codes[pausePartition])
	}
	switch {
	case err == nil && a.Pauses == "":
		err = m.deleteOffsets(ctx, &ownership.Action{Group: a.Group, Partitions: []group.Partition{pausePartition}}, r)
		if r.NotDeleted {
			r.ConfigErr = ownership.ErrPauseOffsetKept
		}
		return err
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		r.ConfigErr = errors.New("the sidecars lack the Read ACL on the topic " + group.OffsetsTopic)
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		r.ConfigErr = errors.New("the upstream cluster hides the topic " + group.OffsetsTopic)
	case errors.Is(err, kerr.OffsetMetadataTooLarge):
		r.ConfigErr = errors.New("the pauses exceed the brokers' offset.metadata.max.bytes; name whole topics instead")
	case api.IsRejection(err) && !ownership.IsNotMember(err):
		r.ConfigErr = err
	default:
		return err
	}
	return nil
}
