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
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// A cluster that continues after it was lost is a new one: the logs of members left behind are not its log. Its id shows
// this: it begins like the old one, and counts the recoveries.
//
//	6 bytes of the first cluster's id, version 8 and 12 bits of count, 8 bytes at random

// nextClusterID returns the id for the successor of that cluster.
func nextClusterID(id uuid.UUID) uuid.UUID {
	next := uuid.New()
	copy(next[:6], id[:6])
	binary.BigEndian.PutUint16(next[6:], 8<<12|min(recoveryCount(id)+1, 1<<12-1))
	return next
}

// recoveryCount is how often the cluster of that id was lost before.
func recoveryCount(id uuid.UUID) uint16 {
	if id.Version() != 8 {
		return 0
	}
	return binary.BigEndian.Uint16(id[6:]) & (1<<12 - 1)
}

// Supersedes says that the cluster of the first id has replaced that of the second, which may still have members: they must
// start empty. If both have gone on it is true either way: the first to be active stays.
func Supersedes(id, other string) bool {
	a, errA := uuid.Parse(id)
	b, errB := uuid.Parse(other)
	return errA == nil && errB == nil && a != b && a.Version() == 8 && [6]byte(a[:6]) == [6]byte(b[:6]) && recoveryCount(a) >= recoveryCount(b)
}

// Led says that an active sidecar is known, and heard: gossip needs some ten seconds to give up a dead one.
func (n *Node) Led() bool {
	if n.membership == nil { // there is no other
		return false
	}
	s := n.membership.status
	s.mu.Lock()
	defer s.mu.Unlock()
	stream := s.voters[s.node]
	return s.node == s.self || stream != nil && stream.up
}

// Follows says whether the copy here has grown since it was opened, and so was not just lying idle.
func (n *Node) Follows() bool {
	r := n.running.Load()
	return r != nil && r.raft.LastIndex() > r.startIndex
}

// Heir names the successor of a lost cluster.
type Heir struct {
	Node string // its id; "" while undecided
	Copy bool   // it has a copy of the log
	Why  string // why there is none
}

// Heir chooses, among the sidecars present, the one with the most of the log, or the lowest id if none has any. All that hear
// each other choose the same. It returns none while a majority of the voters answers, which needs no heir, and, unless
// impatient, while a silent one may have more.
//
// Gossip takes up to a minute to give up most members at once, so their peer ports are asked.
func (n *Node) Heir(ctx context.Context, impatient bool) Heir {
	m := n.membership
	own := m.info(peerIdentity{})
	var servers []raft.Server
	if r := n.running.Load(); r != nil {
		newest := r.raft.GetConfiguration()
		servers = newest.Configuration().Servers
	}
	others := slices.DeleteFunc(slices.Clone(m.gossip.members()), func(other gossipMember) bool {
		return other.ID == n.ID() || other.State != gossipAlive || other.Tags[tagRequestedRole] == WishClient
	})
	holds := func(other gossipMember) bool {
		return other.Tags[tagRole] == RoleVoter || other.Tags[tagRole] == RoleStandby
	}
	if own.LastIndex == 0 { // it is left to sidecars with a copy, else to lower ids
		for _, other := range others {
			if holds(other) && !m.port.isDown(other.ID) {
				return Heir{Node: other.ID, Copy: true}
			}
		}
		for _, other := range others {
			if other.ID < n.ID() && !m.port.isDown(other.ID) {
				return Heir{Node: other.ID}
			}
		}
	} else {
		others = slices.DeleteFunc(others, func(other gossipMember) bool {
			return !holds(other) && !slices.ContainsFunc(servers, func(s raft.Server) bool { return string(s.ID) == other.ID })
		})
	}
	answers := slices.DeleteFunc(m.bootstrap.queryAll(ctx, others), func(a queryResult) bool { return a.info == nil && m.port.isDown(a.id) })
	voters, answering := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == n.id || slices.ContainsFunc(answers, func(a queryResult) bool { return a.info != nil && a.id == string(s.ID) }) {
			answering++
		}
	}
	if answering > voters/2 {
		return Heir{Why: fmt.Sprintf("%d of %d voters answer: they can elect an active one", answering, voters)}
	}
	return pickSuccessor(queryResult{n.ID(), &own}, answers, impatient)
}

// pickSuccessor chooses among them and ourselves.
func pickSuccessor(own queryResult, answers []queryResult, impatient bool) Heir {
	best := own
	for _, a := range answers {
		if a.info == nil {
			if !impatient {
				return Heir{Why: fmt.Sprintf("%s does not answer on its peer port, and may have more of the log", a.id)}
			}
			continue
		}
		if less := compareLogs(best, a); less < 0 || less == 0 && a.id < best.id {
			best = a
		}
	}
	return Heir{Node: best.id, Copy: best.info.LastIndex > 0}
}

// compareLogs is below 0 if b has more of the log than a.
func compareLogs(a, b queryResult) int {
	if c := int64(a.info.LastTerm) - int64(b.info.LastTerm); c != 0 {
		return int(c)
	}
	return int(int64(a.info.LastIndex) - int64(b.info.LastIndex))
}

// Found makes a data directory without a copy of the log a new cluster, the successor of the one of that id: for when no
// copy is left. Terms begin above the given one, the last with an active sidecar.
func Found(dir, after string, term uint64) error {
	lost, err := uuid.Parse(after)
	if err != nil {
		return fmt.Errorf("the id of the cluster that was lost: %w", err)
	}
	var fresh bool
	if err := withOfflineStore(dir, func(s *store.Store) (err error) { fresh, err = s.Fresh(); return err }); err != nil {
		return err
	}
	if !fresh { // it has left its cluster some time ago
		if _, err := store.SetAside(dir); err != nil {
			return err
		}
	}
	s, err := store.Open(store.Options{Dir: dir, Fsync: true, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	err = s.Bootstrap(raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(s.ID()), Address: raft.ServerAddress(s.ID())}}},
		term+1, map[string][]byte{clusterIDKey: []byte(nextClusterID(lost).String())})
	return errors.Join(err, s.Close())
}

// ErrSuperseded is why a node is not opened: its cluster has gone on without it. See Forsake.
var ErrSuperseded = errors.New("the cluster has gone on without this data directory's state")

// Forsake empties a data directory whose cluster has gone on without it, and returns where its data is kept.
func Forsake(dir string) (aside string, err error) { return store.SetAside(dir) }
