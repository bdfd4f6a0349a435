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

// Limits of the in-sync set. A replica that lags by maxReplicaLag is removed. It may rejoin after minRejoinDelay, which
// doubles with each removal up to maxRejoinDelay. Staying in sync for maxRejoinDelay resets the delay.
const (
	maxReplicaLag  = time.Second
	minRejoinDelay = 10 * time.Second
	maxRejoinDelay = 5 * time.Minute
	// Append times are recorded at this resolution. maxAppendTimes of them cover more than twice maxReplicaLag.
	appendTimeResolution = 20 * time.Millisecond
	maxAppendTimes       = 128
)

// noIndex is an index that is never reached.
const noIndex = uint64(math.MaxUint64)

// insyncSet tracks the replicas that commits wait for in addition to raft's quorum, like the ISR of a Kafka partition.
//
// Each term starts with only the leader in the set. A voter or standby joins once it has acknowledged the index that
// was the leader's last when the previous AppendEntries was sent to it, which means that it is at most one round trip
// behind. It is removed when its connection closes, or when its oldest unacknowledged entry is maxReplicaLag old.
//
// The transport reports requests, responses and errors, and watchedLog reports appends. The state covers one term: the
// latest in which a request was sent or beginTerm was called.
type insyncSet struct {
	configuration func() raft.Configuration          // read at the start of a term
	leadership    func() (term uint64, leading bool) // checked before evicting a lagging replica
	logger        *slog.Logger
	leaderTimeout time.Duration // raft's LeaderLeaseTimeout
	advanced      chan struct{} // signaled when the result of storedIndex increases

	mu            sync.Mutex
	term          uint64
	termEnded     bool                   // no replica joins once the term has ended
	members       map[raft.ServerID]bool // servers in the latest configuration; nil if unknown
	replicas      map[raft.ServerID]*replicaProgress
	inSyncCount   int     // number of in-sync replicas, excluding the leader
	lastIndex     uint64  // the leader's last index
	reportedMatch uint64  // minMatch when advanced was last signaled or a replica joined
	awaited       Awaited // what first advanced minMatch since the last call of takeAwaited
	appendTimes   []appendTime
	timer         *time.Timer // runs tick; nil if not armed
	stopped       bool
}

// appendTime records that the entries from firstIndex up to the next appendTime were appended within
// appendTimeResolution of at.
type appendTime struct {
	firstIndex uint64
	at         time.Time
}

// replicaProgress is the leader's view of one other replica.
type replicaProgress struct {
	match           uint64 // highest index known to be stored on the replica
	lastIndexAtSend uint64 // our last index when the latest AppendEntries was sent; noIndex if none was
	inSync          bool
	inSyncSince     time.Time     // when it joined the set
	rejoinDelay     time.Duration // delay imposed at its last removal
	rejoinAt        time.Time     // earliest time at which it may rejoin
	lastContact     time.Time     // time of its last response, in any term that this process led
	steadySince     time.Time     // since this time, no gap between responses has exceeded the leader timeout
}

// replicaInfo is a snapshot of a replica's progress.
type replicaInfo struct {
	ID      raft.ServerID
	Match   uint64 // may exceed our last index, because entries are sent before the local write finishes
	InSync  bool
	Contact time.Time // zero if it never responded
	// Steady is how long the replica has kept responding within the leader timeout.
	Steady time.Duration
}

func newInsyncSet(configuration func() raft.Configuration, leadership func() (uint64, bool)) *insyncSet {
	return &insyncSet{
		configuration: configuration,
		leadership:    leadership,
		logger:        slog.New(slog.DiscardHandler),
		advanced:      make(chan struct{}, 1),
		replicas:      map[raft.ServerID]*replicaProgress{},
	}
}

// beginTerm starts term with only the leader in sync. It does nothing if the term has already started, since raft sends
// requests before it reports leadership.
func (s *insyncSet) beginTerm(term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term > s.term {
		s.resetTerm(term)
	}
}

// resetTerm resets the set for a new term.
func (s *insyncSet) resetTerm(term uint64) {
	s.term = term
	s.termEnded = false
	s.inSyncCount = 0
	s.reportedMatch = 0

	s.members = nil
	if c := s.configuration(); len(c.Servers) > 0 {
		s.setMembers(c)
	}

	for id, r := range s.replicas {
		s.replicas[id] = &replicaProgress{
			lastIndexAtSend: noIndex,
			rejoinDelay:     r.rejoinDelay,
			rejoinAt:        r.rejoinAt,
			lastContact:     r.lastContact,
			steadySince:     r.steadySince,
		}
	}
}

// endTerm marks term as ended, after which no more progress is signaled.
func (s *insyncSet) endTerm(term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.termEnded = s.termEnded || term >= s.term
}

// stop stops the timer.
func (s *insyncSet) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	if s.timer != nil {
		s.timer.Stop()
	}
}

// storedIndex returns the current term and the highest index stored by all in-sync replicas, including the leader. The
// index drops when a replica joins that is still missing entries, but entries already reported as stored stay so.
func (s *insyncSet) storedIndex() (term, index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.term, s.minMatch()
}

// allStored reports whether every in-sync replica has stored the log up to index.
func (s *insyncSet) allStored(index uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.minMatch() >= index
}

func (s *insyncSet) minMatch() uint64 {
	low := s.lastIndex
	for _, r := range s.replicas {
		if r.inSync {
			low = min(low, r.match)
		}
	}
	return low
}

// takeAwaited returns the replica that has held back the result of storedIndex since the last call.
func (s *insyncSet) takeAwaited() Awaited {
	s.mu.Lock()
	defer s.mu.Unlock()
	awaited := s.awaited
	s.awaited = Awaited{}
	return awaited
}

// notify signals advanced if minMatch has increased because of something that a replica did.
func (s *insyncSet) notify(id raft.ServerID, outcome string) {
	if low := s.minMatch(); low > s.reportedMatch && !s.termEnded {
		s.reportedMatch = low
		s.awaited = cmp.Or(s.awaited, Awaited{Node: string(id), Outcome: outcome})
		select {
		case s.advanced <- struct{}{}:
		default:
		}
	}
}

// recordAppend records entries written to the local log, as leader or as follower.
func (s *insyncSet) recordAppend(first, last uint64, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastIndex = last
	n := len(s.appendTimes)
	for n > 0 && s.appendTimes[n-1].firstIndex >= first {
		n-- // truncated after a conflict with a newer leader's log
	}
	s.appendTimes = s.appendTimes[:n]
	if n == 0 || now.Sub(s.appendTimes[n-1].at) >= appendTimeResolution {
		if n == maxAppendTimes {
			s.appendTimes = s.appendTimes[:copy(s.appendTimes, s.appendTimes[1:])]
		}
		s.appendTimes = append(s.appendTimes, appendTime{firstIndex: first, at: now})
	}
	if s.inSyncCount > 0 && s.timer == nil {
		s.armTimer(maxReplicaLag + appendTimeResolution)
	}
}

// appendedAt returns the earliest time at which index can have been appended, or the zero time if that is no longer
// recorded.
func (s *insyncSet) appendedAt(index uint64) time.Time {
	for _, m := range slices.Backward(s.appendTimes) {
		if m.firstIndex <= index {
			return m.at
		}
	}
	return time.Time{}
}

// recordSend records that an AppendEntries other than a heartbeat is being sent while our last index is last. It
// returns the value of last from the previous request to that replica, or noIndex if there was none.
func (s *insyncSet) recordSend(id raft.ServerID, term, last uint64) (previous uint64) {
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
		r = &replicaProgress{lastIndexAtSend: noIndex}
		s.replicas[id] = r
	}
	previous, r.lastIndexAtSend = r.lastIndexAtSend, last
	return previous
}

// recordAck records that a replica accepted a request of term and has stored the log up to index. index is 0 if the
// request does not imply one. previous is what recordSend returned for the request.
func (s *insyncSet) recordAck(id raft.ServerID, term, index, previous uint64, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	r := s.replicas[id]
	if term != s.term || r == nil {
		return
	}

	if now.Sub(r.lastContact) > s.leaderTimeout {
		r.steadySince = now
	}
	r.lastContact = now
	if index == 0 {
		return
	}

	r.match = max(r.match, index)
	if r.inSync {
		s.notify(id, "stored")
		return
	}

	// If previous is noIndex, the comparison always fails.
	caughtUp := r.match >= previous
	if !caughtUp || !s.mayJoin(id, r, now) {
		return
	}

	r.inSync = true
	r.inSyncSince = now
	s.inSyncCount++
	s.reportedMatch = s.minMatch()
	s.logger.Info("replica is in sync", "node", id, "term", s.term)
	if s.timer == nil && r.match < s.lastIndex {
		s.armTimer(maxReplicaLag + appendTimeResolution)
	}
}

// mayJoin reports whether a replica that has caught up may join the set now. The caller holds mu.
func (s *insyncSet) mayJoin(id raft.ServerID, r *replicaProgress, now time.Time) bool {
	wasRemoved := s.members != nil && !s.members[id]
	return !s.termEnded && !wasRemoved && !now.Before(r.rejoinAt)
}

// connClosed removes a replica because a connection used in term has closed.
func (s *insyncSet) connClosed(id raft.ServerID, term uint64, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term == s.term && !s.termEnded {
		s.remove(id, now, "connection closed")
	}
}

// removeLeaving removes a replica that has announced its shutdown.
func (s *insyncSet) removeLeaving(id raft.ServerID, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remove(id, now, "shutting down")
}

// setConfiguration records a configuration appended to the log. Only its members can be in sync.
func (s *insyncSet) setConfiguration(c raft.Configuration, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setMembers(c)
	for id := range s.replicas {
		if !s.members[id] {
			s.remove(id, now, "removed from the raft configuration")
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

// remove takes a replica out of the set and delays its return.
func (s *insyncSet) remove(id raft.ServerID, now time.Time, why string) {
	r := s.replicas[id]
	if r == nil || !r.inSync {
		return
	}
	if now.Sub(r.inSyncSince) >= maxRejoinDelay {
		r.rejoinDelay = 0
	}
	r.rejoinDelay = min(max(2*r.rejoinDelay, minRejoinDelay), maxRejoinDelay)
	r.inSync, r.rejoinAt = false, now.Add(r.rejoinDelay)
	s.inSyncCount--
	s.logger.Info("replica is no longer in sync",
		"node", id, "term", s.term, "reason", why, "back_after", r.rejoinDelay)
	s.notify(id, "no longer in sync: "+why)
}

// evictLagging removes replicas that are too far behind. It returns when to check again, or the zero time if no check
// is needed until the next append.
func (s *insyncSet) evictLagging(now time.Time) (next time.Time) {
	for id, r := range s.replicas {
		if !r.inSync || r.match >= s.lastIndex || s.termEnded {
			continue
		}
		due := s.appendedAt(r.match + 1).Add(maxReplicaLag + appendTimeResolution)
		if !now.Before(due) {
			s.remove(id, now, "too slow to store an entry")
		} else if next.IsZero() || due.Before(next) {
			next = due
		}
	}
	return next
}

// armTimer schedules tick.
func (s *insyncSet) armTimer(in time.Duration) {
	if !s.stopped {
		s.timer = time.AfterFunc(in, s.tick)
	}
}

func (s *insyncSet) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = nil
	if term, leading := s.leadership(); !leading || term != s.term {
		s.termEnded = true // endTerm may not be called for a while; do not blame the replicas until then
	}
	now := time.Now()
	if next := s.evictLagging(now); !next.IsZero() {
		s.armTimer(next.Sub(now))
	}
}

// lag returns the number of entries up to last that the replica is missing.
func (i replicaInfo) lag(last uint64) uint64 { return last - min(last, i.Match) }

// match returns a replica's match index, or 0 if it is unknown.
func (s *insyncSet) match(id raft.ServerID) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.replicas[id]; r != nil {
		return r.match
	}
	return 0
}

// replicaInfos returns our last index and the progress of the other replicas, ordered by ID.
func (s *insyncSet) replicaInfos() (last uint64, infos []replicaInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, r := range s.replicas {
		infos = append(infos, replicaInfo{
			ID:      id,
			Match:   r.match,
			InSync:  r.inSync && !s.termEnded,
			Contact: r.lastContact,
			Steady:  r.lastContact.Sub(r.steadySince),
		})
	}
	slices.SortFunc(infos, func(a, b replicaInfo) int { return cmp.Compare(a.ID, b.ID) })
	return s.lastIndex, infos
}
