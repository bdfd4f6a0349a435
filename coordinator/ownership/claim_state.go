package ownership

import (
	"cmp"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// claimPhase is how far a group's claim has come.
type claimPhase uint8

const (
	unclaimed claimPhase = iota
	queued               // waiting for the claim budget
	granted              // the placeholder may join, or is joining
	held                 // the placeholder is in the group, and its member id is known
)

// claim is the state of the placeholder member in one group. The package comment has its transitions.
type claim struct {
	phase    claimPhase    // changes only in methods, which count it in the claimBudget
	since    time.Time     // when the phase began
	priority claimPriority // while queued
	member   Claim         // set exactly while the claim is held

	// leftover means that a placeholder of this cluster may be in the group although the claim is not held. Kafka
	// accepts no write of ours until it is replaced or removed.
	leftover bool
	// joined means that this activation has held the claim before.
	joined bool
	// hadGap means that the group may have been without a placeholder since the last Read began. See putGap.
	// It is cleared only by a Read during which the placeholder was in the group.
	hadGap bool
	// fenced means that someone else took the placeholder over, and may still have it.
	fenced bool

	// The placeholder's session.
	confirmedAt time.Time // the last heartbeat, Read or lapse; the next lapse is ClaimSession later
	heartbeatAt time.Time // when the next heartbeat is due
	readsAfter  uint64    // a Read with a lower sequence number predates a lapse or the deletion of the group

	// The last Join.
	offer       Offer
	protocol    string    // the one that the upstream group has selected
	rebalancing bool      // the upstream group waits for the placeholder to rejoin
	rejection   error     // why the upstream cluster rejected the Join, if it did
	retryAt     time.Time // when to try again after that

	// The last Read.
	wasRead     bool              // there has been one in this activation
	holderID    string            // the placeholder's member id
	waiting     []string          // the direct consumers that it keeps from reading
	instances   map[string]string // of the static ones among them, by member id
	classicOnly bool              // the upstream cluster lacks KIP-848; known only if any are waiting

	// Reasons to claim a group that has never had a member (memberless.go).
	wantedUntil time.Time // members are about to join
	renews      bool      // its upstream offsets would expire
}

func (c *claim) isHeld() bool { return c.phase == held }

// mayBeInGroup reports whether the upstream group may have a placeholder of this cluster.
func (c *claim) mayBeInGroup() bool { return c.isHeld() || c.leftover }

// hasKeptOthersOut reports whether the claim is held, and has been since before the last Read.
func (c *claim) hasKeptOthersOut() bool { return c.isHeld() && !c.hadGap }

// hasWaitingConsumers reports whether direct consumers have joined the group, and wait for its partitions.
func (c *claim) hasWaitingConsumers() bool { return len(c.waiting) > 0 }

// canTakeOver reports whether the leftover placeholder is this activation's own, so that a Join returns at once.
func (c *claim) canTakeOver() bool { return c.leftover && c.joined }

// enter is the common part of the changes of phase.
func (c *claim) enter(phase claimPhase, budget *claimBudget, now time.Time) {
	budget.count(c.phase, phase)

	c.phase = phase
	c.since = now
	c.priority = withoutMembers
	c.member = Claim{}
}

func (c *claim) becomeUnclaimed(budget *claimBudget, now time.Time) { c.enter(unclaimed, budget, now) }

func (c *claim) becomeQueued(budget *claimBudget, now time.Time, priority claimPriority) {
	c.enter(queued, budget, now)
	c.priority = priority
}

func (c *claim) becomeGranted(budget *claimBudget, now time.Time) { c.enter(granted, budget, now) }

// becomeHeld records a successful Join, which has replaced any leftover placeholder and ended any rebalance.
func (c *claim) becomeHeld(budget *claimBudget, now time.Time, offer Offer, joined *Result) {
	c.enter(held, budget, now)
	c.member = joined.Claim
	c.protocol = joined.Protocol
	c.offer = offer
	c.joined = true

	c.leftover = false
	c.rebalancing = false
	c.renews = false
	c.rejection = nil
}

// becomeLeftover ends the claim without knowing whether the placeholder is still in the group.
func (c *claim) becomeLeftover(budget *claimBudget, now time.Time) {
	c.becomeUnclaimed(budget, now)
	c.leftover = true
}

// noteLeft records that the placeholder has left. A claim that is queued or granted keeps its place.
func (c *claim) noteLeft(budget *claimBudget, now time.Time) {
	c.leftover = false
	c.holderID = ""
	c.waiting = nil
	c.instances = nil
	if c.isHeld() {
		c.becomeUnclaimed(budget, now)
	}
}

// yieldToUpstream ends the claim of a group that the upstream cluster now owns.
func (c *claim) yieldToUpstream(budget *claimBudget, now time.Time) {
	c.becomeUnclaimed(budget, now)
	c.waiting = nil
	c.instances = nil
}

// inherit assumes that the previous active sidecar has left its placeholder in the group. Its last heartbeat may have
// been a whole interval before this activation.
func (c *claim) inherit(activatedAt time.Time) {
	c.leftover = true
	c.confirmedAt = activatedAt.Add(-heartbeatInterval)
}

// confirm renews the session from when the accepted request was sent, because its response may have been delayed.
func (c *claim) confirm(sentAt, nextHeartbeat time.Time) {
	c.confirmedAt = sentAt
	c.heartbeatAt = nextHeartbeat
}

func (c *claim) retryHeartbeat(now time.Time) { c.heartbeatAt = now.Add(heartbeatRetry) }

// noteLapse discards the Reads that began before the lapse, and starts the time until the next one.
func (c *claim) noteLapse(now time.Time, sequence uint64) {
	c.confirmedAt = now
	c.readsAfter = sequence
}

// noteNotMember records the error with which the upstream cluster has refused the placeholder's member id.
func (c *claim) noteNotMember(err error) { c.fenced = errors.Is(err, kerr.FencedInstanceID) }

func (c *claim) noteJoinRejected(err error, retryAt time.Time) {
	c.rejection = err
	c.retryAt = retryAt
}

// noteDescription records who a Read has found in the group. Unlike a heartbeat, it does not renew a held claim.
func (c *claim) noteDescription(g *UpstreamGroup, now time.Time) {
	if !c.isHeld() {
		c.leftover = g.HasOwnPlaceholder()
		c.confirmedAt = now
	}
	if g.OtherClaims == 0 {
		c.fenced = false
	}

	c.wasRead = true
	c.holderID = g.HolderID
	c.waiting = g.Waiting
	c.instances = g.WaitingInstances
	c.protocol = cmp.Or(g.Protocol, c.protocol)
}

// noteProtocolProbe records the result of Action.ProbeProtocol.
func (c *claim) noteProtocolProbe(r *Result) { c.classicOnly = r.NoConsumerProtocol }

// expectMembers has even a memberless group claimed for a while.
func (c *claim) expectMembers(now time.Time) { c.wantedUntil = now.Add(membersExpectedFor) }

// planRenewal decides whether the placeholder joins a memberless group once. See Machine.renewOffsets.
func (c *claim) planRenewal(g *UpstreamGroup, sinceLastRenewal time.Duration) {
	c.renews = g.HadMembers && !g.HasOwnPlaceholder() && sinceLastRenewal >= RefreshEvery/2
}
