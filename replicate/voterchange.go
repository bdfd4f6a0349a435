package replicate

import (
	"cmp"
	"time"

	"github.com/hashicorp/raft"
)

// With hashicorp/raft, a majority can be unable to elect a leader if the old one fails during a change of voters. This
// file has the transport's two workarounds.

// commitPollInterval is how often awaitDemotionCommit checks the commit index. Raft offers no notification.
const commitPollInterval = 2 * time.Millisecond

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

// awaitDemotionCommit delays a request that would demote or remove its recipient until that change is committed, which
// does not need the recipient. It returns an error if this node stops leading first.
//
// In hashicorp/raft, a server stops campaigning as soon as it has its demotion, although the others may still need its
// vote (Ongaro's thesis, section 4.2.2). If only that server had the entry, it would refuse them for their shorter logs.
func (t *transport) awaitDemotionCommit(to raft.ServerID, args *raft.AppendEntriesRequest) error {
	for _, e := range args.Entries {
		if e.Type != raft.LogConfiguration || roleIn(raft.DecodeConfiguration(e.Data), to) == RoleVoter {
			continue
		}
		// A new leader does not know yet what is committed, and needs the recipient if it was promoted since.
		if e.Term != args.Term && roleIn(t.configuration(), to) == RoleVoter {
			continue
		}
		for r := t.raft.Load(); r != nil && r.CommitIndex() < e.Index; time.Sleep(commitPollInterval) {
			if term, leading := t.leadership(); !leading || term != args.Term {
				return raft.ErrLeadershipLost
			}
		}
	}
	return nil
}
