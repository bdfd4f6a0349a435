package replicate

import (
	"cmp"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// campaignStagger staggers the voters' campaigns, in ID order. A vote takes a round trip and a few disk writes, and a
// split vote can cost a whole election timeout.
const campaignStagger = 75 * time.Millisecond

// elector starts an election as soon as the leader is known to be dead, without waiting for raft's election timeout. A
// killed process closes its connections, and afterwards its port either refuses new ones or is served by a new process
// that is not the leader.
//
// The elector campaigns by sending itself a TimeoutNow request, so other voters grant their vote even if they still
// recognize the old leader. A false alarm is safe: it is an ordinary election and costs a few milliseconds.
type elector struct {
	id            raft.ServerID
	leader        func() raft.ServerID // returns "" if unknown
	term          func() uint64
	isFollower    func() bool
	configuration func() raft.Configuration
	lastEntry     func() (index, term uint64) // of the local log
	campaign      func()
	loading       func() bool            // the coordinator is still loading its state
	alive         func(node string) bool // according to gossip
	leaderGone    func(node string) bool // probes the peer port; true only if the node is certainly no longer leader
	logger        *slog.Logger

	mu          sync.Mutex
	probing     map[string]bool // leaders being probed; true if another connection closed during the probe
	refusedTerm uint64          // latest term in which refusing a vote made us campaign

	stop  chan struct{}
	spawn func(func()) // starts a goroutine
}

// newElector returns an elector for the raft instance attached to t. If alive is nil, all nodes count as alive.
func (t *transport) newElector(alive, gone func(node string) bool, logger *slog.Logger) *elector {
	r := t.raft.Load()
	if alive == nil {
		alive = func(string) bool { return true }
	}
	e := &elector{
		id:            t.id,
		leader:        func() raft.ServerID { _, id := r.LeaderWithID(); return id },
		term:          r.CurrentTerm,
		isFollower:    func() bool { return r.State() == raft.Follower },
		configuration: t.configuration,
		lastEntry:     func() (uint64, uint64) { return lastEntry(r) },
		campaign:      func() { t.campaign(t.id) },
		loading:       t.loading,
		alive:         alive, leaderGone: gone, logger: logger,
		probing: map[string]bool{}, stop: t.stop, spawn: t.spawn,
	}
	refused := e.voteRefused
	t.onVoteRefused.Store(&refused)
	return e
}

// lastEntry returns the index and term of the last entry in raft's log or snapshot. Raft exposes the term only through
// Stats.
func lastEntry(r *raft.Raft) (index, term uint64) {
	stats := r.Stats()
	get := func(key string) uint64 { n, _ := strconv.ParseUint(stats[key], 10, 64); return n }
	if s := get("last_snapshot_index"); s > get("last_log_index") {
		return s, get("last_snapshot_term")
	}
	return get("last_log_index"), get("last_log_term")
}

// campaignIfSoleVoter campaigns immediately if this node is the only voter.
func (e *elector) campaignIfSoleVoter() {
	if n, isVoter := countVoters(e.configuration(), e.id); isVoter && n == 1 {
		e.campaign()
	}
}

// connClosed is called when an incoming raft connection from a node closes. It does not block.
func (e *elector) connClosed(from string) {
	if !e.isOurLeader(from) {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, running := e.probing[from]; running {
		e.probing[from] = true
		return
	}
	e.probing[from] = false
	e.spawn(func() { e.probeLeader(from) })
}

// isOurLeader reports whether node is the current leader and this node is one of the other voters.
func (e *elector) isOurLeader(node string) bool {
	if e.leader() != raft.ServerID(node) || raft.ServerID(node) == e.id {
		return false
	}
	_, voter := countVoters(e.configuration(), e.id)
	return voter
}

// probeLeader checks whether the leader is dead and campaigns if it is. It probes again if more connections closed in
// the meantime, because the first may have been cut while the process was still alive.
func (e *elector) probeLeader(from string) {
	for {
		term := e.term()
		if e.isOurLeader(from) && e.leaderGone(from) {
			e.logger.Info("raft leader is down", "node", from, "term", term)
			e.campaignInTurn(term, raft.ServerID(from), raft.ServerID(from))
		}
		e.mu.Lock()
		if !e.probing[from] {
			delete(e.probing, from)
			e.mu.Unlock()
			return
		}
		e.probing[from] = false
		e.mu.Unlock()
	}
}

// campaignInTurn waits for this node's turn among the voters other than except, then campaigns. It does nothing if by
// then the term has changed or there is a leader other than gone, which may be "".
func (e *elector) campaignInTurn(term uint64, gone, except raft.ServerID) {
	wait := time.NewTimer(time.Duration(e.turnsToWait(except)) * campaignStagger)
	defer wait.Stop()
	select {
	case <-wait.C:
	case <-e.stop:
		return
	}
	if leader := e.leader(); e.isFollower() && e.term() == term && (leader == "" || leader == gone) {
		e.campaign()
	}
}

// turnsToWait returns the number of turns to wait: one for each live voter with a lower ID, not counting except. A node
// that is still loading goes after all the others. It does not know which other nodes are loading.
func (e *elector) turnsToWait(except raft.ServerID) (rank int) {
	loading := e.loading()
	for _, s := range e.configuration().Servers {
		if s.Suffrage != raft.Voter || s.ID == except || !e.alive(string(s.ID)) {
			continue
		}
		if s.ID < e.id {
			rank++
		}
		if loading {
			rank++
		}
	}
	return rank
}

// voteRefused is called when the local raft refuses a vote. If the candidate skipped its election timeout and lacks
// entries that we have, it may be unable to win: the dead leader replicated them to only some of the voters. This node
// then campaigns itself, which saves everyone another election timeout.
func (e *elector) voteRefused(vote *raft.RequestVoteRequest) {
	if !vote.LeadershipTransfer || e.term() != vote.Term || e.leader() != "" {
		return // for example, it has already won, and our log is ahead only by entries that it sent
	}
	index, term := e.lastEntry()
	if cmp.Or(cmp.Compare(term, vote.LastLogTerm), cmp.Compare(index, vote.LastLogIndex)) <= 0 {
		return // refused for another reason: we already voted in this term, or are a candidate
	}
	if _, voter := countVoters(e.configuration(), e.id); !voter {
		return
	}
	e.mu.Lock()
	duplicate := vote.Term <= e.refusedTerm
	e.refusedTerm = max(e.refusedTerm, vote.Term)
	e.mu.Unlock()
	if !duplicate {
		e.spawn(func() { e.campaignInTurn(vote.Term, "", raft.ServerID(vote.ID)) })
	}
}
