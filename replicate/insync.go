package replicate

import (
	"cmp"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// The in-sync set's limits. A replica that falls this far behind leaves; one that has left may come back after barFirst, and
// each time after twice as long, up to barMost. After barMost in sync, it is forgiven.
const (
	maxReplicaLag  = time.Second
	minRejoinDelay = 10 * time.Second
	maxRejoinDelay = 5 * time.Minute
	// The age of an entry need not be more exact than this; so many marks cover more than twice the laggard's time.
	appendTimeResolution = 20 * time.Millisecond
	maxAppendTimes       = 128
)

// noIndex is an index that is never reached.
const noIndex = uint64(math.MaxUint64)

// insyncSet keeps the replicas whose copy commits need besides raft's majority, like a Kafka partition's in-sync replicas. A
// term begins with only the leader. A replica, voter or standby, enters once it has acked the leader's last index as of the
// previous AppendEntries to it: then it is at most a round trip behind. It leaves at once when its connection closes, and
// otherwise when its oldest unacked entry is as old as laggard.
//
// It learns from the transport (requests sent, answers, errors) and from the log (entries appended). Its knowledge is of one
// term, the newest in which we sent anything or called begin.
type insyncSet struct {
	configuration func() raft.Configuration          // read when a term begins
	leadership    func() (term uint64, leading bool) // called before a replica is removed for being late
	logger        *slog.Logger
	lease         time.Duration // raft's: its leader steps down when no majority has answered for so long
	advanced      chan struct{} // has a value if stored has risen since it was last taken

	mu          sync.Mutex
	term        uint64
	termEnded   bool                   // that term is over: none enters
	members     map[raft.ServerID]bool // of the newest configuration; nil: unknown
	replicas    map[raft.ServerID]*replicaProgress
	size        int    // replicas in sync
	last        uint64 // our last index
	reported    uint64 // stored when last reported, or when a replica entered
	appendTimes []appendTime
	timer       *time.Timer // check is due; nil: not armed
	stopped     bool
}

// appendTime: the entries from first up to the next mark's were appended within appendGrain after at.
type appendTime struct {
	first uint64
	at    time.Time
}

// replicaProgress is one other replica's.
type replicaProgress struct {
	match       uint64 // it has stored everything up to here
	sentLast    uint64 // our last index when the newest AppendEntries went out; noIndex: none did
	inSync      bool
	since       time.Time     // in sync since then
	rejoinDelay time.Duration // how long it was barred when it last left
	rejoinAt    time.Time     // until
	contact     time.Time     // it last answered in this process's time as leader
	steadySince time.Time     // since when it has, never later than a lease after the previous answer
}

// replicaInfo is what is known of a replica.
type replicaInfo struct {
	ID      raft.ServerID
	Match   uint64 // it may exceed our own last index: entries go ahead of our own write
	InSync  bool
	Contact time.Time // zero: never
	// Steady is for how long it has answered within a voter's lease.
	Steady time.Duration
}

func newInsyncSet(configuration func() raft.Configuration, leadership func() (uint64, bool)) *insyncSet {
	return &insyncSet{
		configuration: configuration, leadership: leadership, logger: slog.New(slog.DiscardHandler), advanced: make(chan struct{}, 1),
		replicas: map[raft.ServerID]*replicaProgress{},
	}
}

// beginTerm makes a term the current one, with only the leader in sync, unless it already is: raft sends before it tells.
func (s *insyncSet) beginTerm(term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term > s.term {
		s.resetTerm(term)
	}
}

// resetTerm begins a term.
func (s *insyncSet) resetTerm(term uint64) {
	s.term, s.termEnded, s.size, s.reported = term, false, 0, 0
	s.members = nil
	if c := s.configuration(); len(c.Servers) > 0 {
		s.setMembers(c)
	}
	for id, r := range s.replicas {
		s.replicas[id] = &replicaProgress{sentLast: noIndex, rejoinDelay: r.rejoinDelay, rejoinAt: r.rejoinAt, contact: r.contact, steadySince: r.steadySince}
	}
}

// endTerm says that a term is over: stored no longer advances.
func (s *insyncSet) endTerm(term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.termEnded = s.termEnded || term >= s.term
}

// stop ends the timer.
func (s *insyncSet) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	if s.timer != nil {
		s.timer.Stop()
	}
}

// stored gives the current term and the index up to which every in-sync replica, ourselves among them, has stored it. It
// falls when a replica enters that still lacks entries; stored ones remain so.
func (s *insyncSet) stored() (term, index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.term, s.minMatch()
}

// allStored says whether every in-sync replica has stored our log up to index.
func (s *insyncSet) allStored(index uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.minMatch() >= index
}

func (s *insyncSet) minMatch() uint64 {
	low := s.last
	for _, r := range s.replicas {
		if r.inSync {
			low = min(low, r.match)
		}
	}
	return low
}

// notify says that stored may have risen.
func (s *insyncSet) notify() {
	if low := s.minMatch(); low > s.reported && !s.termEnded {
		s.reported = low
		select {
		case s.advanced <- struct{}{}:
		default:
		}
	}
}

// appended notes entries written to our log, by ourselves as the leader or as a follower.
func (s *insyncSet) appended(first, last uint64, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = last
	n := len(s.appendTimes)
	for n > 0 && s.appendTimes[n-1].first >= first {
		n-- // cut off: a conflict with a newer leader's log
	}
	s.appendTimes = s.appendTimes[:n]
	if n == 0 || now.Sub(s.appendTimes[n-1].at) >= appendTimeResolution {
		if n == maxAppendTimes {
			s.appendTimes = s.appendTimes[:copy(s.appendTimes, s.appendTimes[1:])]
		}
		s.appendTimes = append(s.appendTimes, appendTime{first: first, at: now})
	}
	if s.size > 0 && s.timer == nil {
		s.arm(maxReplicaLag + appendTimeResolution)
	}
}

// appendedAt is an entry's earliest append time; long ago if that is no longer known.
func (s *insyncSet) appendedAt(index uint64) time.Time {
	for _, m := range slices.Backward(s.appendTimes) {
		if m.first <= index {
			return m.at
		}
	}
	return time.Time{}
}

// sending notes that an AppendEntries of term, not a heartbeat, goes out while last is our last index. It returns that index
// as of the previous one, noIndex if there was none.
func (s *insyncSet) sending(id raft.ServerID, term, last uint64) (previous uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term > s.term {
		s.resetTerm(term)
	}
	if term < s.term {
		return noIndex
	}
	r := s.replicas[id]
	if r == nil {
		r = &replicaProgress{sentLast: noIndex}
		s.replicas[id] = r
	}
	previous, r.sentLast = r.sentLast, last
	return previous
}

// acked notes that a replica has accepted a request of term, and so has stored everything up to index; 0: the request did
// not say. previous is sending's result for it.
func (s *insyncSet) acked(id raft.ServerID, term, index, previous uint64, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.replicas[id]
	if term != s.term || r == nil {
		return
	}
	if now.Sub(r.contact) > s.lease {
		r.steadySince = now
	}
	r.contact = now
	if index == 0 {
		return
	}
	r.match = max(r.match, index)
	if r.inSync {
		s.notify()
		return
	}
	// noIndex as previous is never reached.
	if r.match >= previous && !s.termEnded && (s.members == nil || s.members[id]) && !now.Before(r.rejoinAt) {
		r.inSync, r.since = true, now
		s.size++
		s.reported = s.minMatch()
		s.logger.Info("replica is in sync", "node", id, "term", s.term)
		if s.timer == nil && r.match < s.last {
			s.arm(maxReplicaLag + appendTimeResolution)
		}
	}
}

// connClosed notes that a connection to a replica, used in term, has closed.
func (s *insyncSet) connClosed(id raft.ServerID, term uint64, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term == s.term && !s.termEnded {
		s.remove(id, now, "its connection has closed")
	}
}

// leaving notes that a replica has announced its exit.
func (s *insyncSet) leaving(id raft.ServerID, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remove(id, now, "it is about to stop")
}

// configured notes a configuration that was appended to the log: only its members can be in sync.
func (s *insyncSet) configured(c raft.Configuration, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setMembers(c)
	for id := range s.replicas {
		if !s.members[id] {
			s.remove(id, now, "it is no longer a member")
			delete(s.replicas, id)
		}
	}
}

func (s *insyncSet) setMembers(c raft.Configuration) {
	s.members = make(map[raft.ServerID]bool, len(c.Servers))
	for _, m := range c.Servers {
		s.members[m.ID] = true
	}
}

// remove removes an in-sync replica and bars it for a while.
func (s *insyncSet) remove(id raft.ServerID, now time.Time, why string) {
	r := s.replicas[id]
	if r == nil || !r.inSync {
		return
	}
	if now.Sub(r.since) >= maxRejoinDelay {
		r.rejoinDelay = 0
	}
	r.rejoinDelay = min(max(2*r.rejoinDelay, minRejoinDelay), maxRejoinDelay)
	r.inSync, r.rejoinAt = false, now.Add(r.rejoinDelay)
	s.size--
	s.logger.Info("replica is no longer in sync", "node", id, "term", s.term, "reason", why, "back_after", r.rejoinDelay)
	s.notify()
}

// evictLagging removes replicas that are too far behind, and returns when to call it again; zero: not before the next append.
func (s *insyncSet) evictLagging(now time.Time) (next time.Time) {
	for id, r := range s.replicas {
		if !r.inSync || r.match >= s.last || s.termEnded {
			continue
		}
		due := s.appendedAt(r.match + 1).Add(maxReplicaLag + appendTimeResolution)
		if !now.Before(due) {
			s.remove(id, now, "it has not stored an entry for too long")
		} else if next.IsZero() || due.Before(next) {
			next = due
		}
	}
	return next
}

// arm schedules check.
func (s *insyncSet) arm(in time.Duration) {
	if !s.stopped {
		s.timer = time.AfterFunc(in, s.tick)
	}
}

func (s *insyncSet) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = nil
	if term, leading := s.leadership(); !leading || term != s.term {
		s.termEnded = true // the end of the term may take a while, and until then no replica is late
	}
	now := time.Now()
	if next := s.evictLagging(now); !next.IsZero() {
		s.arm(next.Sub(now))
	}
}

// lag is how many of our entries, up to last, it lacks.
func (i replicaInfo) lag(last uint64) uint64 { return last - min(last, i.Match) }

// match is how far a replica has stored our log; 0: unknown.
func (s *insyncSet) match(id raft.ServerID) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.replicas[id]; r != nil {
		return r.match
	}
	return 0
}

// infos returns what is known of the other replicas, by id, and our last index.
func (s *insyncSet) infos() (last uint64, infos []replicaInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, r := range s.replicas {
		infos = append(infos, replicaInfo{ID: id, Match: r.match, InSync: r.inSync && !s.termEnded, Contact: r.contact, Steady: r.contact.Sub(r.steadySince)})
	}
	slices.SortFunc(infos, func(a, b replicaInfo) int { return cmp.Compare(a.ID, b.ID) })
	return s.last, infos
}
