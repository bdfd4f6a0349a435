package lookup

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
)

// OwnPrefix starts the name of every group and topic that sidecars keep for themselves. The cluster's name follows.
const OwnPrefix = "__offset_sidecar."

// PausesGroup returns the id of the upstream group in which a sidecar cluster saves the pauses of the group id. It has
// no scope, because id is unique in the upstream cluster. No scope has a colon.
func PausesGroup(cluster, id string) string { return OwnPrefix + cluster + ".pauses:" + id }

// ClusterOfPauses is the inverse of PausesGroup. It reports false if name is not a PausesGroup of the group id.
func ClusterOfPauses(name, id string) (cluster string, ok bool) {
	rest, isOwn := strings.CutPrefix(name, OwnPrefix)
	cluster, paused, _ := strings.Cut(rest, ".pauses:")
	return cluster, isOwn && paused == id
}

// SavedPauses is the metadata of that group's offset.
type SavedPauses struct {
	At     time.Time       `json:"saved_at"`          // zero if nothing has been saved
	Pauses json.RawMessage `json:"control,omitempty"` // from group.State.ExportControl
}

// Metadata encodes s.
func (s SavedPauses) Metadata() (string, error) {
	text, err := json.Marshal(s)
	return string(text), err
}

// FetchPauses returns what a sidecar cluster has last saved of the pauses of the group id.
func FetchPauses(ctx context.Context, upstream api.Requester, cluster, id string) (newest SavedPauses, err error) {
	offsets, err := FetchOffsets(ctx, upstream, PausesGroup(cluster, id))

	// The group has several offsets if the sidecars have had to change the topic that they name.
	for _, o := range offsets {
		var saved SavedPauses
		if json.Unmarshal([]byte(o.Metadata), &saved) == nil && saved.At.After(newest.At) {
			newest = saved
		}
	}
	return newest, err
}

// IsPausesGroupRefused reports whether an error means that the login cannot use a PausesGroup at all.
func IsPausesGroupRefused(err error) bool {
	return api.IsDenied(err) || errors.Is(err, kerr.InvalidGroupID)
}

// PauseRow is where versions up to 0.9.0 have stored the pauses: in the group itself, as the metadata of the offset -1.
var PauseRow = group.Partition{Topic: group.OffsetsTopic}

// CutPauseRow removes that row from a group's offsets, and returns its pauses. They are nil if there is no row.
func CutPauseRow(offsets []group.Offset) (rest []group.Offset, pauses *string) {
	i := slices.IndexFunc(offsets, func(o group.Offset) bool { return o.Partition == PauseRow && o.Offset == -1 })
	if i < 0 {
		return offsets, nil
	}
	pauses = new(offsets[i].Metadata)
	return slices.Delete(offsets, i, i+1), pauses
}

// Or returns the pauses that count, given those of the PauseRow, which may be nil. The row counts only if its pause
// began after s was saved, because the sidecars may lack the ACL to remove it.
func (s SavedPauses) Or(row *string) string {
	if row != nil && (s.At.IsZero() || group.LastPausedAt(*row).After(s.At)) {
		return *row
	}
	return string(s.Pauses)
}

// VisiblePauses returns the pauses that a sidecar cluster has saved for a group, as far as the login may see them.
func VisiblePauses(ctx context.Context, upstream api.Requester, cluster, id string, row *string) (*group.Control, error) {
	saved, err := FetchPauses(ctx, upstream, cluster, id)
	if err != nil && !IsPausesGroupRefused(err) {
		return nil, err
	}

	// A copy that is empty or unreadable shows no pause.
	var control *group.Control
	if json.Unmarshal([]byte(saved.Or(row)), &control) != nil {
		return nil, nil
	}
	return control, nil
}
