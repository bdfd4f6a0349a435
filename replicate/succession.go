package replicate

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// A recovered cluster is a new cluster, because the logs of members left behind may differ from its own. Its ID shares
// a prefix with the lost cluster's ID and counts the recoveries:
//
//	6 bytes of the original cluster's ID, UUID version 8, a 12-bit count, 8 random bytes

// nextClusterID returns a new ID for the successor of the cluster id.
func nextClusterID(id uuid.UUID) uuid.UUID {
	next := uuid.New()
	copy(next[:6], id[:6])
	binary.BigEndian.PutUint16(next[6:], 8<<12|min(recoveryCount(id)+1, 1<<12-1))
	return next
}

// recoveryCount returns the number of recoveries encoded in id.
func recoveryCount(id uuid.UUID) uint16 {
	if id.Version() != 8 {
		return 0
	}
	return binary.BigEndian.Uint16(id[6:]) & (1<<12 - 1)
}

// Supersedes reports whether the cluster id has replaced the cluster other, whose remaining members must then start
// empty. For two independent recoveries of one cluster it is true in both directions, and the first to become active
// wins.
func Supersedes(id, other string) bool {
	a, errA := uuid.Parse(id)
	b, errB := uuid.Parse(other)
	if errA != nil || errB != nil || a == b {
		return false
	}
	sameOrigin := [6]byte(a[:6]) == [6]byte(b[:6])
	return a.Version() == 8 && sameOrigin && recoveryCount(a) >= recoveryCount(b)
}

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

// LogAdvanced reports whether the replica's log has grown since the replica started.
func (n *Node) LogAdvanced() bool {
	r := n.runningReplica.Load()
	return r != nil && r.raft.LastIndex() > r.startIndex
}

// Successor is the node chosen to recover a cluster that has lost its quorum.
type Successor struct {
	Node       string // node ID; "" if none was chosen
	HasReplica bool   // the node has a replica
	Reason     string // why none was chosen
}

// ChooseSuccessor chooses the node that should recover the cluster: the reachable sidecar with the most up-to-date log,
// or the lowest ID if none has a log. Nodes that can reach each other make the same choice. No node is chosen while a
// majority of the voters responds or, unless ignoreUnreachable is set, while an unresponsive node might have a longer
// log.
//
// It queries the peer ports directly, because gossip can take a minute to detect that most members have failed.
func (n *Node) ChooseSuccessor(ctx context.Context, ignoreUnreachable bool) Successor {
	m := n.membership
	own := m.info(peer.Identity{})
	var servers []raft.Server
	if r := n.runningReplica.Load(); r != nil {
		newest := r.raft.GetConfiguration()
		servers = newest.Configuration().Servers
	}
	others := slices.DeleteFunc(slices.Clone(m.gossip.Members()), func(other gossip.Member) bool {
		return other.ID == n.ID() || other.State != gossip.Alive || other.Tags[gossip.TagRequestedRole] == RoleClient
	})
	hasReplica := func(other gossip.Member) bool {
		return other.Tags[gossip.TagRole] == RoleVoter || other.Tags[gossip.TagRole] == RoleStandby
	}
	if own.LastIndex == 0 { // defer to sidecars with a replica, then to lower IDs
		for _, other := range others {
			if hasReplica(other) && !m.port.IsDown(other.ID) {
				return Successor{Node: other.ID, HasReplica: true}
			}
		}
		for _, other := range others {
			if other.ID < n.ID() && !m.port.IsDown(other.ID) {
				return Successor{Node: other.ID}
			}
		}
	} else {
		others = slices.DeleteFunc(others, func(other gossip.Member) bool {
			isOther := func(s raft.Server) bool { return string(s.ID) == other.ID }
			return !hasReplica(other) && !slices.ContainsFunc(servers, isOther)
		})
	}
	isDown := func(a queryResult) bool { return a.info == nil && m.port.IsDown(a.id) }
	results := slices.DeleteFunc(m.bootstrap.queryAll(ctx, others), isDown)
	voters, reachable := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		responded := func(a queryResult) bool { return a.info != nil && a.id == string(s.ID) }
		if s.ID == n.id || slices.ContainsFunc(results, responded) {
			reachable++
		}
	}
	if reachable > voters/2 {
		return Successor{Reason: fmt.Sprintf("%d of %d voters are reachable and can elect a leader", reachable, voters)}
	}
	return pickSuccessor(queryResult{n.ID(), &own}, results, ignoreUnreachable)
}

// pickSuccessor returns the node with the most up-to-date log among own and results. Ties go to the lowest ID.
func pickSuccessor(own queryResult, results []queryResult, ignoreUnreachable bool) Successor {
	best := own
	for _, a := range results {
		if a.info == nil {
			if !ignoreUnreachable {
				reason := fmt.Sprintf("%s is unreachable on its peer port and may have a newer log", a.id)
				return Successor{Reason: reason}
			}
			continue
		}
		if less := compareLogs(best, a); less < 0 || less == 0 && a.id < best.id {
			best = a
		}
	}
	return Successor{Node: best.id, HasReplica: best.info.LastIndex > 0}
}

// compareLogs returns a negative number if b's log is more up to date than a's, a positive one if a's is, and otherwise
// 0.
func compareLogs(a, b queryResult) int {
	if c := int64(a.info.LastTerm) - int64(b.info.LastTerm); c != 0 {
		return int(c)
	}
	return int(int64(a.info.LastIndex) - int64(b.info.LastIndex))
}

// BootstrapSuccessor bootstraps a successor to the cluster with ID lostID, in a data directory without a usable
// replica. It is for when no replica has survived. The new cluster's terms start above term, the last one that had an
// active sidecar.
func BootstrapSuccessor(dir, lostID string, term uint64) error {
	lost, err := uuid.Parse(lostID)
	if err != nil {
		return fmt.Errorf("parse ID of the lost cluster: %w", err)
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
	local := map[string][]byte{clusterIDKey: []byte(nextClusterID(lost).String())}
	err = s.Bootstrap(singleVoter(raft.ServerID(s.ID())), term+1, local)
	return errors.Join(err, s.Close())
}

// ErrSuperseded is returned by Open if the stored cluster has been replaced by a recovered one. The data directory must
// be set aside before the node can start.
var ErrSuperseded = errors.New("data directory belongs to a cluster that has been replaced by a recovery")

// SetAside moves aside the contents of a superseded data directory and returns their new location.
func SetAside(dir string) (aside string, err error) { return store.Quarantine(dir) }
