package replicate

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// The methods in this file are for the caller that decides when to bootstrap or recover a cluster. They need a
// ClusterConfig.

// Bootstrap creates a cluster whose only voter is this node, unless a cluster has added the node in the meantime.
func (n *Node) Bootstrap() error {
	_, _, err := n.membership.createCluster(noAgreementNeeded)
	return err
}

// Bootstrapped reports whether this node has created its cluster since it was opened.
func (n *Node) Bootstrapped() bool { return n.membership.created.Load() }

// HasReplica reports whether the node runs a replica.
func (n *Node) HasReplica() bool { return n.runningReplica.Load() != nil }

// WasMember reports whether the data directory shows that the node was in a cluster, or saw one being created.
func (n *Node) WasMember() bool {
	b := n.membership.bootstrap
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.wasMember || b.bootstrapNode != ""
}

// ClustersMet returns the cluster IDs of the members that gossip remembers, running or not.
func (n *Node) ClustersMet() (ids []string) {
	for _, m := range n.membership.gossip.Members() {
		if id := m.Tags[gossip.TagClusterID]; id != "" && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// SeesOtherCluster reports whether gossip has recently met another cluster with the same name.
func (n *Node) SeesOtherCluster() bool { return n.membership.gossip.SeesOtherCluster() }

// JoinSoon tries the --join addresses again, in the background.
func (n *Node) JoinSoon() { n.membership.gossip.JoinSoon() }

// JoinLeadsTo reports whether a --join address is that of a member of the other cluster id, with the same upstream.
func (n *Node) JoinLeadsTo(ctx context.Context, id string) bool {
	own := n.membership.tags()
	return n.membership.gossip.JoinLeadsTo(ctx, func(m gossip.Member) bool {
		return m.Tags[gossip.TagClusterID] == id && upstreamOf(m.Tags, own) == own[gossip.TagUpstream]
	})
}

// Position is the end of a node's log. LastIndex is 0 if the node has no replica.
type Position struct {
	Node                string
	LastTerm, LastIndex uint64
}

// Survey describes the replicas that are left of a cluster.
type Survey struct {
	Own      Position
	Replicas []Position // the other nodes that have a replica and respond
	Voters   []string   // in this node's latest configuration; empty without a replica
}

// Survey queries every node that may have a replica. Gossip can take a minute to notice that most members have failed.
func (n *Node) Survey(ctx context.Context) Survey {
	m, survey := n.membership, Survey{Own: Position{Node: n.ID()}}
	var latest raft.Configuration
	if r := n.runningReplica.Load(); r != nil {
		latest = r.raft.GetConfiguration().Configuration()
		survey.Own.LastIndex, survey.Own.LastTerm = lastEntry(r.raft)
	}
	for _, s := range latest.Servers {
		if s.Suffrage == raft.Voter {
			survey.Voters = append(survey.Voters, string(s.ID))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, m.bootstrap.timing.queryTimeout)
	defer cancel()
	var mu sync.Mutex
	var queries sync.WaitGroup
	for _, other := range m.bootstrap.otherMembers() {
		hasCluster := other.Alive() && other.Tags[gossip.TagClusterID] != ""
		if !hasCluster && roleIn(latest, raft.ServerID(other.ID)) == "" {
			continue
		}
		queries.Go(func() {
			if info, err := m.status.query(ctx, other.ID); err == nil && info.LastIndex > 0 {
				mu.Lock()
				defer mu.Unlock()
				survey.Replicas = append(survey.Replicas, Position{other.ID, info.LastTerm, info.LastIndex})
			}
		})
	}
	queries.Wait()
	return survey
}

// InSync reports whether this node has every acknowledged entry, and whether that is known. It asks the active node.
func (n *Node) InSync() (inSync, known bool) {
	if n.config.Acks == AcksQuorum || !n.HasReplica() {
		return false, true
	}
	for _, m := range n.TrackedMembers() {
		if m.ID == n.ID() {
			return m.Tracked && m.InSync, m.Tracked
		}
	}
	return false, false
}

// Unapplied returns the records in the raft log that have not been applied. After a crash, the last seconds of the log
// stay so until there is a leader.
func (n *Node) Unapplied() (records []Record, err error) {
	if n.loading() {
		return nil, errors.New("the replica is being loaded")
	}
	log := n.store.RaftLog()
	last, err := log.LastIndex()
	for index := n.store.State().Index + 1; err == nil && index <= last; index++ {
		var l raft.Log
		if err = log.GetLog(index, &l); err == nil && l.Type == raft.LogCommand {
			var e Entry
			e, err = decodeEntry(l.Data)
			records = append(records, e.Records...)
		}
	}
	return records, err
}
