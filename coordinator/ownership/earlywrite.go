package ownership

import "time"

// While the placeholder waits out an empty group's initial rebalance delay, Kafka rejects plain commits that name no
// member. A transaction that follows a plain commit would have to wait for the Join, and Spring Kafka starts that way.
//
// But Kafka accepts commits from the joining placeholder. A Describe shows its member id, and a new group's generation
// is 0. In an older group the write fails, and the transaction waits. A write that is still in flight when the Join ends
// needs no attention, because the next generation or the next placeholder fences it.

// The pause after a Describe that did not show the placeholder yet grows between these limits.
const (
	minDescribePause = 10 * time.Millisecond
	maxDescribePause = 100 * time.Millisecond
)

// earlyWrite tracks the Describe and the writes that run during a transactional group's Join. It ends with that Join.
type earlyWrite struct {
	action   *Action   // in flight, beside the Join
	memberID string    // the placeholder's; "" until it has been described
	retryAt  time.Time // of a Describe that overtook the Join
	failed   bool
}

// advanceEarlyWrite starts the next action of an early write, if a request waits for one. Its Describe also runs if
// there is nothing to write, because mayCommit needs it.
func (m *Machine) advanceEarlyWrite(e *entry) {
	w, s := &e.early, &e.sync
	joinsEmptyGroup := e.isRunning(Join) && e.claim.phase == granted && !e.claim.leftover
	if !joinsEmptyGroup || w.action != nil || w.failed || !m.isAwaited(e) {
		return
	}
	owner := m.Owner(e.id)
	if !owner.Transactional() || !m.isDue(e, w.retryAt) {
		return
	}
	if w.memberID == "" {
		w.action = m.start(e, &Action{Kind: Describe})
		return
	}
	if s.phase != known || len(s.changes)+len(s.batch) == 0 {
		return
	}
	a := m.nextWrite(e, owner)
	if a == nil {
		m.finishBatch(e)
		m.wake(e.id)
		return
	}
	if a.Kind == Write {
		// After a failover, Describe may show the next active sidecar's placeholder. The read barrier then stops this Write.
		a.Claim = Claim{MemberID: w.memberID, Generation: 0}
	}
	w.action = m.start(e, a)
}

// finishEarlyAction handles the result of an early write's action. Errors are left to the write that follows the Join.
func (m *Machine) finishEarlyAction(e *entry, a *Action, r *Result) {
	w := &e.early
	w.action = nil
	switch {
	case r.Err != nil, len(r.Codes) > 0:
		w.failed = true
	case a.Kind == Describe && r.Group.HolderID == "":
		w.retryAt = m.now.Add(min(max(minDescribePause, m.now.Sub(e.action.startedAt)), maxDescribePause))
	case a.Kind == Describe:
		w.memberID = r.Group.HolderID
		m.wake(e.id)
	case a.Kind == Write:
		m.finishWrite(e, a, r)
		m.wake(e.id)
	}
	m.advance(e)
}

// endEarlyWrite abandons the early write, if there is one. What is left of its batch has its topics checked again.
func (e *entry) endEarlyWrite() {
	if e.early.memberID != "" {
		e.sync.batchChecked = false
	}
	e.early = earlyWrite{}
}
