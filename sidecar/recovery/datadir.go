package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// startupCheckTimeout limits the check in OpenNode. If it expires, the data directory is assumed to be current.
const startupCheckTimeout = 3 * time.Second

var errStaleReplica = errors.New("the local replica is older than the upstream offsets")

// OpenNode is replicate.Open, but first quarantines the data directory if its cluster has been superseded. Otherwise a
// lost majority that returns would elect a leader.
func OpenNode(c replicate.Config, kafka api.Requester, self mirror.Identity) (*replicate.Node, error) {
	c.Cluster.Superseded = func(own string) bool {
		ctx, cancel := dns.WithTimeout(context.Background(), startupCheckTimeout)
		defer cancel()

		// A sidecar must be able to start while Kafka is down.
		marker, err := mirror.FindMarker(ctx, kafka, self, own)
		if err != nil {
			return false
		}
		lease := Lease{Marker: marker.ClusterID, Holder: marker.Holder.ClusterID}
		return lease.supersedes(own)
	}

	n, err := replicate.Open(c)
	if !errors.Is(err, replicate.ErrSuperseded) {
		return n, err
	}
	if err := quarantine(c.Dir, c.Logger); err != nil {
		return nil, err
	}
	return replicate.Open(c)
}

// quarantine empties a data directory so that its sidecar can join another cluster. The old data stays on the disk.
func quarantine(dir string, log *slog.Logger) error {
	path, err := replicate.Quarantine(dir)
	if err != nil {
		return err
	}
	log.Warn("another cluster has superseded this one; rejoining with an empty log", "quarantine", path,
		"hint", "commits that only this sidecar had are lost, so those records are redelivered")
	return nil
}

// The values of replicate.RecoveryNoteKey.
const (
	inSyncNote = "in sync"
	mayLagNote = "may lag"
)

// details is the value of replicate.RecoveryDetailsKey. It cannot be part of the note, because 0.5.0 takes any note but
// mayLagNote for "in sync".
type details struct {
	Denied ownership.Denials `json:"denied,omitempty"`
}

// Last returns the automatic recovery that made a node's replica its cluster, or the zero value.
func Last(n *replicate.Node) (ownership.Recovery, error) {
	note, err := n.Local().Get(replicate.RecoveryNoteKey)
	if note == nil {
		return ownership.Recovery{}, err
	}
	last := ownership.Recovery{Cluster: n.KnownClusterID(), MayLag: string(note) == mayLagNote}

	// A recovery by an older version has no details.
	encoded, err := n.Local().Get(replicate.RecoveryDetailsKey)
	if encoded == nil {
		return last, err
	}
	var stored details
	if err := json.Unmarshal(encoded, &stored); err != nil {
		return last, fmt.Errorf("read the last recovery from the data directory: %w", err)
	}
	last.Denied = stored.Denied
	return last, nil
}

// Rewrite carries out a Rejoin or a recovery in a data directory that is not open. term is the last one in which a
// sidecar is known to have been active.
func (o Order) Rewrite(dir string, term uint64, log *slog.Logger) error {
	if o.Action == Rejoin {
		return quarantine(dir, log)
	}

	// After the deadline another sidecar may be elected, and both would create a cluster.
	if time.Now().After(o.Deadline) {
		return errors.New("the election expired while the replica was closing")
	}

	if o.Action == RecoverReplica {
		err := o.recoverReplica(dir, log)
		if !errors.Is(err, errStaleReplica) {
			return err
		}
	}

	log.Warn("no up-to-date replica left, recovering from the upstream offsets",
		"hint", "commits that were not yet mirrored are lost, so those records are redelivered")
	return replicate.BootstrapSuccessor(dir, o.Ancestor, term)
}

// recoverReplica turns the replica into a new cluster, and stores with it what [Last] returns. It returns
// errStaleReplica instead if Kafka's offsets are the better start.
func (o Order) recoverReplica(dir string, log *slog.Logger) error {
	note := inSyncNote
	if o.MayLag {
		note = mayLagNote
	}
	encoded, err := json.Marshal(details{Denied: o.Denied})
	if err != nil {
		return err
	}

	return replicate.RecoverWithNote(dir, []byte(note), encoded, func(found replicate.Survivor) error {
		if found.Appended.Before(o.StaleBefore) && found.Newest.Before(o.StaleBefore) {
			return errStaleReplica
		}
		log.Warn("quorum lost, recovering from the local replica", "newest", found.Newest.Format(time.RFC3339),
			"last_term", found.LastTerm, "last_index", found.LastIndex,
			"hint", "commits that this replica lacks are lost, so those records are redelivered")
		return nil
	})
}
