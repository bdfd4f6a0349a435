package replicate

import (
	"cmp"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// electionStep is the delay between the voters' attempts, in the order of their ids: a vote takes a round trip and a few
// disk writes, and two simultaneous candidates may have to wait for a whole time-out.
const electionStep = 75 * time.Millisecond

// elector starts an election as soon as the leader is known to be dead, not only after raft's time-out: a process that is
// killed closes its connections, and its port refuses new ones, or a new process answers there that is not the leader. We
// send ourselves a TimeoutNow request, so the other voters vote although they may still know the leader. A false alarm is
// safe, since it is an election like any other, and costs a few milliseconds.
type elector struct {
	id            raft.ServerID
	leader        func() raft.ServerID // "" when unknown
	term          func() uint64
	isFollower    func() bool // we are neither leader nor candidate
	configuration func() raft.Configuration
	lastEntry     func() (index, term uint64) // of our log
	campaign      func()
	loading       func() bool            // we could lead, but not be active for some time
	alive         func(node string) bool // as far as is known
	leaderGone    func(node string) bool // asks its peer port: it certainly leads no more
	logger        *slog.Logger

	mu          sync.Mutex
	probing     map[string]bool // leaders that may be dead, being checked; true: another connection has closed meanwhile
	refusedTerm uint64          // the newest term in which we follow up a refusal of ours

	stop  chan struct{}
	spawn func(func()) // starts a goroutine
}

// newElector starts elections of the raft that the transport is attached to. alive may be nil: all are.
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

// lastEntry is the last of raft's log, or of its snapshot. Raft shows the term only in its statistics.
func lastEntry(r *raft.Raft) (index, term uint64) {
	stats := r.Stats()
	get := func(key string) uint64 { n, _ := strconv.ParseUint(stats[key], 10, 64); return n }
	if s := get("last_snapshot_index"); s > get("last_log_index") {
		return s, get("last_snapshot_term")
	}
	return get("last_log_index"), get("last_log_term")
}

// campaignIfSoleVoter makes us the leader at once if we are the only voter: there is none to wait for.
func (e *elector) campaignIfSoleVoter() {
	if n, own := countVoters(e.configuration(), e.id); own && n == 1 {
		e.campaign()
	}
}

// connClosed notes that an incoming raft connection from a node has closed. It does not wait.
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

// isOurLeader says whether node leads us, and our vote counts.
func (e *elector) isOurLeader(node string) bool {
	if e.leader() != raft.ServerID(node) || raft.ServerID(node) == e.id {
		return false
	}
	_, voter := countVoters(e.configuration(), e.id)
	return voter
}

// probeLeader checks whether a leader is dead, once for all connections that close meanwhile, and once more for those that have
// closed since: one may have been cut while the process lived, the next not.
func (e *elector) probeLeader(from string) {
	for {
		term := e.term()
		if e.isOurLeader(from) && e.leaderGone(from) {
			e.logger.Info("the leader is gone", "node", from, "term", term)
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

// campaignInTurn campaigns when it is our turn among the voters but one, unless a newer term was seen before, or a leader other than
// the lost one ("": none).
func (e *elector) campaignInTurn(term uint64, gone, except raft.ServerID) {
	wait := time.NewTimer(time.Duration(e.rank(except)) * electionStep)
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

// rank is how many live voters, but one, come before us: in the order of ids, and those still loading last. Which others are
// loading is unknown.
func (e *elector) rank(except raft.ServerID) (rank int) {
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

// voteRefused notes that our raft has refused a vote. If the candidate, which had not waited for its time-out, lacks entries
// that we have, perhaps none can win this election: the killed leader had reached only some of us. Then we try ourselves, or
// all would wait for another time-out.
func (e *elector) voteRefused(vote *raft.RequestVoteRequest) {
	if !vote.LeadershipTransfer || e.term() != vote.Term || e.leader() != "" {
		return // for instance, it has won already, and our log is ahead only by what it has sent us since
	}
	index, term := e.lastEntry()
	if cmp.Or(cmp.Compare(term, vote.LastLogTerm), cmp.Compare(index, vote.LastLogIndex)) <= 0 {
		return // we have voted in this term, or campaign
	}
	if _, voter := countVoters(e.configuration(), e.id); !voter {
		return
	}
	e.mu.Lock()
	again := vote.Term <= e.refusedTerm
	e.refusedTerm = max(e.refusedTerm, vote.Term)
	e.mu.Unlock()
	if !again {
		e.spawn(func() { e.campaignInTurn(vote.Term, "", raft.ServerID(vote.ID)) })
	}
}
