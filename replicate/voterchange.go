package replicate

import (
	"cmp"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// This file works around faults in hashicorp/raft during a change of voters: a promotion can stay uncommitted, and a
// majority can be unable to elect a leader if the old one fails.

// promotingRaft is a raft instance that commits promotions even if nothing else is written.
type promotingRaft struct{ *raft.Raft }

// AddVoter promotes a server, and then appends an empty entry (raft's Barrier) and waits for it.
//
// hashicorp/raft starts to replicate a promotion before it counts the new voter (appendConfigurationEntry), so it ignores
// an acknowledgement that arrives in between. If the quorum needs that voter, the promotion stays uncommitted until the
// next entry.
func (r promotingRaft) AddVoter(
	id raft.ServerID, address raft.ServerAddress, prevIndex uint64, timeout time.Duration,
) raft.IndexFuture {
	promotion := r.Raft.AddVoter(id, address, prevIndex, timeout)
	_ = r.Barrier(timeout).Error() // the promotion reports its own outcome
	return promotion
}

// candidateID returns the ID under which raft should see a vote request.
//
// hashicorp/raft refuses a candidate that is not a voter in the local configuration. If the leader fails before this
// node has received that candidate's promotion, neither can win, although they form a majority. Raft's algorithm has no
// such check (Ongaro's thesis, section 4.1). So a candidate with a newer log gets the ID of a voter. Raft uses the ID
// only for that check, and records its vote by the candidate's address.
func (t *transport) candidateID(id []byte, lastTerm, lastIndex uint64) []byte {
	r, configuration := t.raft.Load(), t.configuration()
	if r == nil || roleIn(configuration, raft.ServerID(id)) == RoleVoter {
		return id
	}
	if index, term := lastEntry(r); cmp.Or(cmp.Compare(lastTerm, term), cmp.Compare(lastIndex, index)) > 0 {
		for _, s := range configuration.Servers {
			if s.Suffrage == raft.Voter {
				return []byte(s.ID)
			}
		}
	}
	return id
}

// demotion is a configuration entry that demotes or removes a voter.
type demotion struct {
	voter raft.ServerID
	index uint64
}

// errDemotionUncommitted makes raft try again with the next entry, or within 500 ms. It does not retry a removed voter,
// which learns of its removal from pushConfiguration.
var errDemotionUncommitted = errors.New("the recipient's demotion is not committed yet")

// trackDemotion is called before entries are written to the local log, when raft still has the previous configuration.
func (t *transport) trackDemotion(entries []*raft.Log) {
	for _, e := range entries {
		if e.Type != raft.LogConfiguration {
			continue
		}
		var latest *demotion
		next := raft.DecodeConfiguration(e.Data)
		for _, s := range t.configuration().Servers {
			if s.Suffrage == raft.Voter && roleIn(next, s.ID) != RoleVoter {
				latest = &demotion{s.ID, e.Index}
			}
		}
		t.demotion.Store(latest)
	}
}

// checkDemotion rejects a request that would give a voter its own demotion before that is committed. The commit does
// not need that voter. After a later configuration it might, so only the latest one is checked.
//
// In hashicorp/raft, a server stops campaigning as soon as it has its demotion, although the others may still need its
// vote (Ongaro's thesis, section 4.2.2). If only that server had the entry, it would refuse them for their shorter logs.
func (t *transport) checkDemotion(to raft.ServerID, args *raft.AppendEntriesRequest) error {
	d := t.demotion.Load()
	if d == nil || d.voter != to || d.index <= args.LeaderCommitIndex {
		return nil
	}
	for _, e := range args.Entries {
		if e.Index == d.index && e.Type == raft.LogConfiguration { // otherwise a later leader has overwritten it
			return errDemotionUncommitted
		}
	}
	return nil
}
