package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// An application may finish its batch while its client rejoins, and then commit its old position with the new
// generation. Such a stale commit would undo a seek, so the seek's guard acknowledges these without storing them:
//
//   - any commit from a member that has not fetched the offset;
//   - after that, a commit below the new offset;
//   - after a backward seek, a commit at or above the old offset. That may also come from a consumer that has caught
//     up, and most never repeat a commit. So it is deferred until the guard ends, and dropped if a lower one follows.
//
// The guard ends guardFor after the fetch. It trusts the partition's owner sooner if that sends a commit that cannot be
// stale, or commits more than maxStaleCommits different offsets, which one leftover batch would not.
const (
	guardFor        = time.Minute
	maxStaleCommits = 2
)

// guard is the part of a Seek that is not replicated. Losing it in a failover only makes the guard more cautious.
type guard struct {
	droppingSince    time.Time // when the owner first committed without having fetched the offset
	commits          int       // how many different offsets it has committed since the fetch
	last             int64     // the last of them
	deferredMetadata string
}

func (seek *Seek) isGuarded(now time.Time) bool {
	followed := seek.Phase == Fetched || seek.Phase == Committed
	return seek.Phase == Written || followed && now.Sub(time.UnixMilli(seek.Since)) < guardFor
}

func (seek *Seek) isReader(member string) bool {
	return seek.Phase != Written && seek.Reader == crc([]byte(member))
}

// fetched advances the seeks in partitions whose owner has sent the current request. A classic member does not identify
// itself in a fetch, so it is recognized by its sidecar, host and client id. Other clients, such as lag monitors,
// change nothing. c may be nil.
func (c *control) fetched(s *State, req *kmsg.OffsetFetchRequestGroup, topic string, partitions []int32) {
	if c == nil {
		return
	}
	var senders []string
	for _, index := range partitions {
		p := Partition{topic, index}
		seek := c.seekOf[p]
		if seek == nil || !seek.isGuarded(s.now) {
			continue
		}
		if senders == nil {
			senders = c.possibleSenders(s, stringOrEmpty(req.MemberID))
		}
		i := slices.IndexFunc(senders, func(id string) bool { return c.owns(id, p) })
		if i < 0 || seek.isReader(senders[i]) {
			continue
		}
		if seek.Phase == Written {
			seek.Phase, seek.Since = Fetched, s.now.UnixMilli()
		}
		seek.Reader, seek.commits = crc([]byte(senders[i])), 0
		seek.Deferred = 0 // it starts from the stored offset, and has yet to read that far
		c.markProgress(s)
	}
}

// possibleSenders returns the members that may have sent the current request.
func (c *control) possibleSenders(s *State, member string) []string {
	ids, client := []string{member}, &s.in.Client
	add := func(who *identity, seen *connectionHistory) {
		expected := seen.sender
		if len(seen.connections) == 0 { // it has not been heard from since the failover
			expected = sender{who.clientID, who.clientHost, client.Via}
		}
		if member == "" && expected == senderOf(client) {
			ids = append(ids, who.id)
		}
	}
	switch g := c.group.machine().(type) {
	case *classicGroup:
		for _, m := range g.members {
			add(&m.identity, &m.connectionHistory)
		}
	case *consumerGroup:
		for _, m := range g.byID {
			add(&m.identity, &m.connectionHistory)
		}
	}
	return ids
}

func (c *control) owns(member string, p Partition) bool {
	return c.mayOwn(member, func(owned Partition) bool { return owned == p })
}

func (c *control) isAssigned(p Partition) bool {
	for m := range c.group.machine().eachMember() {
		if c.owns(m.id, p) {
			return true
		}
	}
	return false
}

// admitsCommit reports whether a valid commit may be stored, and advances the partition's seek.
func (c *control) admitsCommit(s *State, member, topic string, p *kmsg.OffsetCommitRequestTopicPartition) bool {
	seek := c.seekOf[Partition{topic, p.Partition}]
	if seek == nil {
		return true
	}
	phase, deferred := seek.Phase, seek.Deferred
	admitted := c.judgeCommit(s, seek, member, p)
	if admitted {
		seek.Deferred = 0
	}
	if seek.Phase != phase || seek.Deferred != deferred {
		c.markProgress(s)
	}
	return admitted
}

func (c *control) judgeCommit(s *State, seek *Seek, member string, p *kmsg.OffsetCommitRequestTopicPartition) bool {
	guarded, recent := seek.isGuarded(s.now), s.now.Sub(time.UnixMilli(seek.Since)) < guardFor
	wasRemoved := func(m MemberName) bool { return m.Client == displayName(s.in.Client.ID) }
	switch {
	case seek.Phase == Withheld, seek.Phase == Ignored, seek.Phase == Replaced:
		return true
	case recent && c.group.machine().info().empty && slices.ContainsFunc(c.Removed, wasRemoved):
		return false // a removed aiokafka consumer commits without a generation, which an empty group accepts
	case c.group.machine().info().empty:
		seek.Phase = Replaced
		return true
	case seek.Phase == Written && c.owns(member, seek.partition()):
		if seek.droppingSince.IsZero() {
			seek.droppingSince = s.now
		}
		if s.now.Sub(seek.droppingSince) >= c.deadline() {
			seek.Phase, seek.Since = Ignored, s.now.UnixMilli()
		}
		return seek.Phase == Ignored
	case seek.Phase == Written && !recent && !c.Pauses.Has(seek.partition()) && !c.isAssigned(seek.partition()) &&
		c.group.machine().info().state == stable.String(): // during a rebalance, it may be about to get an owner
		seek.Phase = Replaced // by a member that does not subscribe to the topic
		return true
	case guarded && !seek.isReader(member):
		return false // kafka-go even commits for partitions that it no longer has
	case p.Offset == seek.Offset: // aiokafka commits this in the background, even while the application hangs
		return true
	}
	behind, caughtUp := p.Offset < seek.Offset, seek.Offset < seek.From && p.Offset >= seek.From
	if !behind {
		seek.Phase = Committed
	}
	if !behind && !caughtUp {
		seek.commits = maxStaleCommits + 1
	} else if seek.commits == 0 || p.Offset != seek.last {
		seek.commits, seek.last = seek.commits+1, p.Offset
	}
	if !guarded || seek.commits > maxStaleCommits {
		if seek.Phase == Fetched {
			seek.Phase = Ignored
		}
		return true
	}
	if caughtUp {
		seek.Deferred, seek.deferredMetadata = p.Offset, stringOrEmpty(p.Metadata)
	}
	return false
}

// endGuards stores the deferred commits whose guard has ended, unless the offset was deleted or imported meanwhile.
func (c *control) endGuards(s *State) {
	for i := range c.Seeks {
		seek := &c.Seeks[i]
		if seek.Deferred == 0 || seek.Phase == Withheld || seek.isGuarded(s.now) {
			continue
		}
		if o, ok := c.stored(s, seek); ok && !o.imported && o.offset < seek.Deferred {
			s.storeOffset(c.group.id, seek.partition(), seek.incarnation(s), seek.Deferred, seek.deferredMetadata)
		}
		seek.Deferred = 0
		c.markChanged(s)
	}
}
