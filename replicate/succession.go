package replicate

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"uuid"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// A recovered cluster is a new cluster, because the logs of members left behind may differ from its own. Its ID shares
// a prefix with the lost cluster's ID and counts the recoveries:
//
//	6 bytes of the original cluster's ID, UUID version 8, a 12-bit count, 8 random bytes

// nextClusterID returns a new ID for the successor of the cluster id.
func nextClusterID(id uuid.UUID) uuid.UUID {
	next := uuid.NewV4()
	copy(next[:6], id[:6])
	binary.BigEndian.PutUint16(next[6:], 8<<12|min(recoveryCount(id)+1, 1<<12-1))
	return next
}

func uuidVersion(id uuid.UUID) byte { return id[6] >> 4 }

// recoveryCount returns the number of recoveries encoded in id.
func recoveryCount(id uuid.UUID) uint16 {
	if uuidVersion(id) != 8 {
		return 0
	}
	return binary.BigEndian.Uint16(id[6:]) & (1<<12 - 1)
}

// Supersedes reports whether the cluster id has superseded the cluster other, whose remaining members must then start
// empty. For two independent recoveries of one cluster it is true in both directions, and the first to become active
// wins.
func Supersedes(id, other string) bool {
	a, errA := uuid.Parse(id)
	b, errB := uuid.Parse(other)
	if errA != nil || errB != nil || a == b {
		return false
	}
	sameOrigin := [6]byte(a[:6]) == [6]byte(b[:6])
	return uuidVersion(a) == 8 && sameOrigin && recoveryCount(a) >= recoveryCount(b)
}

// Descends is like Supersedes, but false for two independent recoveries of one cluster.
func Descends(id, other string) bool { return Supersedes(id, other) && !Supersedes(other, id) }

// HasActive reports whether an active sidecar is known and reachable. It uses the status stream, because gossip takes
// about ten seconds to declare a node dead.
func (n *Node) HasActive() bool {
	if n.membership == nil { // standalone
		return false
	}
	s := n.membership.status
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.activeConnected()
}

// BootstrapSuccessor bootstraps a successor to the cluster with ID lostID, in a data directory without a usable
// replica. It is for when no replica has survived. The new cluster's terms start above term, the last one that had an
// active sidecar. If lostID is "", the new cluster supersedes none.
func BootstrapSuccessor(dir, lostID string, term uint64) (err error) {
	id := uuid.NewV4()
	if lostID != "" {
		if id, err = uuid.Parse(lostID); err != nil {
			return fmt.Errorf("parse ID of the lost cluster: %w", err)
		}
		id = nextClusterID(id)
	}
	var fresh bool
	err = withOfflineStore(dir, func(s *store.Store) (err error) {
		fresh, err = s.Fresh()
		return err
	})
	if err != nil {
		return err
	}
	if !fresh { // stale state from before the node left the cluster
		if _, err := store.Quarantine(dir); err != nil {
			return err
		}
	}
	s, err := store.Open(store.Options{Dir: dir, Fsync: true, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	local := map[string][]byte{clusterIDKey: []byte(id.String())}
	err = s.Bootstrap(singleVoter(raft.ServerID(s.ID())), term+1, local)
	return errors.Join(err, s.Close())
}

// ErrSuperseded is returned by Open if the stored cluster has been superseded. The data directory must be
// quarantined before the node can start.
var ErrSuperseded = errors.New("data directory belongs to a cluster that a recovery has superseded")

// Quarantine moves the data of a superseded cluster to a new subdirectory of dir, and returns that subdirectory.
func Quarantine(dir string) (destination string, err error) { return store.Quarantine(dir) }
