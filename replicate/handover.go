package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Leadership is handed over as raft would do it: no entry is appended until the heir has them all, and has been told to
// campaign. Raft itself refuses entries meanwhile, and the first refusal ends the activation (fail), though the hand-over
// may fail; and it may refuse them forever, if a hanging heir was tried twice (leadershipTransfer in raft.go waits for
// triggerDeferErrorCh, and its flag outlives the term). Here append waits: if the hand-over fails, commits were only delayed
// for a moment.

// How long a voter may take to answer that it campaigns. One that answers later does so, too: nobody commits during the
// first, and during the second nobody else shall campaign against it.
const (
	transferWait     = 250 * time.Millisecond
	hungTransferWait = time.Second
)

var (
	errTransferNoResponse = errors.New("no answer to the offer of the lead")
	errTransferIncomplete = errors.New("the heir has not taken the lead in time")
)

// lockProposals waits until nothing else gives entries to raft or hands leadership over; false: the run is ending.
func (r *replica) lockProposals() bool {
	select {
	case r.proposeLock <- struct{}{}:
		return true
	case <-r.stop:
		return false
	}
}

// transferLeadership hands the leadership of term to another voter within raft's election time-out, or not at all, as far as it knows:
// a slow heir may still take it.
func (r *replica) transferLeadership(term uint64, transferee raft.ServerID) error {
	if !r.lockProposals() {
		return errClosing
	}
	defer func() { <-r.proposeLock }()
	late := time.Now().Add(r.electionTimeout)
	until := func(ok func() bool) error {
		for !ok() {
			switch {
			case time.Now().After(late):
				return errTransferIncomplete
			case !r.sleep(time.Millisecond):
				return errClosing
			}
		}
		return nil
	}
	// Raft's last index does not count what it is still writing; after all answers it writes nothing.
	caughtUp := func() bool {
		return r.pendingCount.Load() == 0 && r.transport.insync.match(transferee) >= r.raft.LastIndex()
	}
	if err := until(func() bool { return !r.isLeaderIn(term) || caughtUp() }); err != nil {
		return err
	}
	if !r.isLeaderIn(term) {
		return ErrNotLeader
	}
	if err := r.transport.sendTimeoutNow(transferee, cmp.Or(r.transferWait, transferWait)); err != nil {
		return err
	}
	// The end of the term does not say which node leads next.
	var next raft.ServerID
	err := until(func() bool {
		if !r.isLeaderIn(term) {
			_, next = r.raft.LeaderWithID()
		}
		return next != ""
	})
	if err == nil && next != transferee {
		return fmt.Errorf("%w: node %s has it", errTransferIncomplete, next)
	}
	return err
}

// stepDown hands leadership to the voter that has stored most, or, if that fails, forces a new term of our own. It does so
// even on a full disk: whether another has room is for makeWay to find out.
func (r *replica) stepDown(term uint64) {
	if transferees := r.transport.transferees(); len(transferees) > 0 && !r.store.Full() {
		err := r.transferLeadership(term, transferees[0])
		r.log.Debug("handing leadership over", "term", term, "err", err)
	}
	if r.isLeaderIn(term) {
		r.log.Debug("forcing a new term", "term", term)
		r.transport.campaign(r.id)
	}
}

// transferOnFullDisk hands leadership to a voter whose disk has room, if a majority's has.
func (r *replica) transferOnFullDisk(term uint64) {
	defer r.diskTransferRunning.Store(false)
	if to, found := pickTransfereeWithSpace(r.transport.transferees(), r.hasSpace); found {
		r.log.Warn("too little disk space: handing leadership to a voter that has enough", "term", term, "node", to)
		if err := r.transferLeadership(term, to); err != nil {
			r.log.Warn("handing leadership over", "term", term, "err", err)
		}
	} else {
		r.log.Debug("too little disk space, here and on a majority: leadership stays", "term", term)
	}
	r.sleep(diskTransferInterval)
}

// pickTransfereeWithSpace is the voter that may replace a leader whose disk is full: the first of the others that has room, if a majority of
// all has room. Otherwise leadership would only wander between full disks, or to one whose entries no majority can store; while
// a full one leads no entry is begun, and reads are answered.
func pickTransfereeWithSpace(transferees []raft.ServerID, hasSpace func(node string) bool) (to raft.ServerID, found bool) {
	room := 0
	for _, transferee := range transferees {
		if !hasSpace(string(transferee)) {
			continue
		}
		if room++; room == 1 {
			to = transferee
		}
	}
	return to, room > (len(transferees)+1)/2
}

// rolesRaft is raft as roles uses it in a term.
type rolesRaft struct {
	*raft.Raft
	replica   *replica
	term      uint64
	isStaying func(node string) bool // it runs, and will not leave
}

// LeadershipTransferToServer returns when it is over. If the heir is still loading, another staying voter may have taken it.
func (r rolesRaft) LeadershipTransferToServer(id raft.ServerID, _ raft.ServerAddress) raft.Future {
	err := r.replica.transferLeadership(r.term, id)
	for _, other := range r.replica.transport.transferees() {
		if errors.Is(err, errLoading) && other != id && r.isStaying(string(other)) {
			err = r.replica.transferLeadership(r.term, other)
		}
	}
	return doneFuture{err}
}

// transferees are the other voters, with the most stored first.
func (t *transport) transferees() (transferees []raft.ServerID) {
	_, infos := t.insync.infos()
	match := map[raft.ServerID]uint64{}
	for _, i := range infos {
		match[i.ID] = i.Match
	}
	for _, s := range t.configuration().Servers {
		if s.Suffrage == raft.Voter && s.ID != t.id {
			transferees = append(transferees, s.ID)
		}
	}
	slices.SortFunc(transferees, func(a, b raft.ServerID) int {
		return cmp.Or(cmp.Compare(match[b], match[a]), cmp.Compare(a, b))
	})
	return transferees
}

// sendTimeoutNow asks another voter to campaign, though it knows a leader. One that has not answered within the wait is given up:
// its connection would show only much later that it hangs.
func (t *transport) sendTimeoutNow(transferee raft.ServerID, wait time.Duration) error {
	args := &raft.TimeoutNowRequest{RPCHeader: t.header()}
	answered := make(chan error, 1)
	t.spawn(func() {
		answered <- t.TimeoutNow(transferee, raft.ServerAddress(transferee), args, new(raft.TimeoutNowResponse))
	})
	late := time.NewTimer(wait)
	defer late.Stop()
	select {
	case err := <-answered:
		if err != nil && err.Error() == errLoading.Error() {
			return errLoading // raft's transport brings its text alone
		}
		return err
	case <-late.C:
	case <-t.stop:
	}
	return errTransferNoResponse
}
