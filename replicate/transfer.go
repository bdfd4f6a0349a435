package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Leadership transfer follows raft's algorithm: stop appending, wait for the transferee to catch up, and send it
// TimeoutNow. We do not use hashicorp/raft's implementation because it rejects entries during a transfer, and the first
// rejection ends the activation (markTermFailed) even if the transfer then fails. It can also reject entries forever
// after two transfers to an unresponsive node: leadershipTransfer in raft.go waits on triggerDeferErrorCh, and its flag
// outlives the term. Here appendLoop blocks instead, so a failed transfer only delays commits briefly.

// Timeouts for a voter's response to TimeoutNow. A voter that responds late still campaigns. transferWait is short
// because commits are blocked during it. hungTransferWait is longer so that a second voter is not asked to campaign
// against the first.
const (
	transferWait     = 250 * time.Millisecond
	hungTransferWait = time.Second
)

var (
	errTransferNoResponse = errors.New("no response to the leadership transfer request")
	errTransferIncomplete = errors.New("leadership transfer did not complete")
)

// lockProposals acquires proposeLock. It returns false if the replica is shutting down.
func (r *replica) lockProposals() bool {
	select {
	case r.proposeLock <- struct{}{}:
		return true
	case <-r.stop:
		return false
	}
}

// transferLeadership transfers the leadership of term to another voter, and gives up after the election timeout. A slow
// transferee may still win after an error was returned.
func (r *replica) transferLeadership(term uint64, transferee raft.ServerID) error {
	if !r.lockProposals() {
		return errClosing
	}
	defer func() { <-r.proposeLock }()
	r.transferring.Store(true)
	defer r.transferring.Store(false)
	deadline := time.Now().Add(r.electionTimeout)
	waitUntil := func(ok func() bool) error {
		for !ok() {
			switch {
			case time.Now().After(deadline):
				return errTransferIncomplete
			case !r.sleep(time.Millisecond):
				return errClosing
			}
		}
		return nil
	}
	// LastIndex excludes entries still being written, so also wait until none are pending.
	caughtUp := func() bool {
		return r.pendingCount.Load() == 0 && r.transport.insync.match(transferee) >= r.raft.LastIndex()
	}
	if err := waitUntil(func() bool { return !r.isLeaderIn(term) || caughtUp() }); err != nil {
		return err
	}
	if !r.isLeaderIn(term) {
		return ErrNotLeader
	}
	if err := r.transport.sendTimeoutNow(transferee, cmp.Or(r.transferWait, transferWait)); err != nil {
		return err
	}
	// Losing leadership does not mean that the transferee has won it.
	var next raft.ServerID
	err := waitUntil(func() bool {
		if !r.isLeaderIn(term) {
			_, next = r.raft.LeaderWithID()
		}
		return next != ""
	})
	if err == nil && next != transferee {
		return fmt.Errorf("%w: node %s became the leader", errTransferIncomplete, next)
	}
	return err
}

// forceNewTerm transfers leadership to the most up-to-date voter that is not loading or, failing that, campaigns. With
// a full disk it only campaigns: transferOnFullDisk finds out whether another voter has space.
func (r *replica) forceNewTerm(term uint64) {
	if !r.store.Full() {
		for _, transferee := range r.transport.transferees() {
			err := r.transferLeadership(term, transferee)
			r.log.Debug("leadership transfer finished", "term", term, "err", err)
			if !errors.Is(err, errLoading) {
				break
			}
		}
	}
	if r.isLeaderIn(term) {
		r.log.Debug("forcing a new term", "term", term)
		r.transport.campaign(r.id)
	}
}

// transferIfUnfit looks for a better leader if this one's disk is full or it cannot reach the upstream cluster. It does
// so in the background, because a transfer may block.
func (r *replica) transferIfUnfit(term uint64) {
	full := r.store.Full()
	if !full && !r.membership.isCutOff() {
		return
	}
	if !r.fitnessCheckRunning.CompareAndSwap(false, true) {
		return
	}

	go func() {
		defer r.fitnessCheckRunning.Store(false)
		if full {
			r.transferOnFullDisk(term)
		} else {
			r.membership.transferIfCutOff(r, term)
		}
	}()
}

// transferOnFullDisk transfers leadership to a voter with free disk space, if a majority of the voters has space.
func (r *replica) transferOnFullDisk(term uint64) {
	if to, found := pickTransfereeWithSpace(r.transport.transferees(), r.membership.peerHasSpace); found {
		r.log.Warn("disk space is low; transferring leadership", "term", term, "node", to)
		if err := r.transferLeadership(term, to); err != nil {
			r.log.Warn("leadership transfer failed", "term", term, "err", err)
		}
	} else {
		r.log.Debug("disk space is low on too many voters; keeping leadership", "term", term)
	}
	r.sleep(diskTransferInterval)
}

// pickTransfereeWithSpace returns the first transferee with free disk space, provided that a majority of all voters has
// space. Otherwise leadership would bounce between full disks, or move to a node whose entries cannot reach a quorum. A
// leader with a full disk proposes no entries but still serves reads.
func pickTransfereeWithSpace(
	transferees []raft.ServerID, hasSpace func(node string) bool,
) (to raft.ServerID, found bool) {
	withSpace := 0
	for _, transferee := range transferees {
		if !hasSpace(string(transferee)) {
			continue
		}
		if withSpace++; withSpace == 1 {
			to = transferee
		}
	}
	return to, withSpace > (len(transferees)+1)/2
}

// rolesRaft is the raft instance as used by roleManager in one term. It substitutes our own leadership transfer.
type rolesRaft struct {
	promotingRaft
	replica   *replica
	term      uint64
	isStaying func(node string) bool // reports whether node is running and not leaving
}

// LeadershipTransferToServer blocks until the transfer has finished. If the transferee declines, it tries the
// other voters that are not leaving.
func (r rolesRaft) LeadershipTransferToServer(id raft.ServerID, _ raft.ServerAddress) raft.Future {
	err := r.replica.transferLeadership(r.term, id)
	for _, other := range r.replica.transport.transferees() {
		if errors.Is(err, errLoading) && other != id && r.isStaying(string(other)) {
			err = r.replica.transferLeadership(r.term, other)
		}
	}
	return doneFuture{err}
}

// doneFuture is a raft future that has already completed.
type doneFuture struct{ err error }

func (d doneFuture) Error() error { return d.err }

// transferees returns the other voters, highest match index first.
func (t *transport) transferees() (transferees []raft.ServerID) {
	_, infos := t.insync.replicaInfos()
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

// sendTimeoutNow asks another voter to campaign immediately. It gives up after wait, because the connection would take
// much longer to time out.
func (t *transport) sendTimeoutNow(transferee raft.ServerID, wait time.Duration) error {
	args := &raft.TimeoutNowRequest{RPCHeader: t.header()}
	result := make(chan error, 1)
	t.spawn(func() {
		result <- t.TimeoutNow(transferee, raft.ServerAddress(transferee), args, new(raft.TimeoutNowResponse))
	})
	deadline := time.NewTimer(wait)
	defer deadline.Stop()
	select {
	case err := <-result:
		if err != nil && err.Error() == errLoading.Error() {
			return errLoading // raft's transport carries only the error text
		}
		return err
	case <-deadline.C:
	case <-t.stop:
	}
	return errTransferNoResponse
}
