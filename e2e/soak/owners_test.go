package soak

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"
)

// sessionTimeout is the session timeout of every member whose partitions are checked.
const sessionTimeout = 10 * time.Second

// ownerHistory checks that a partition has one owner at a time, according to the consumers' own callbacks. As in
// Kafka, a member that has not reached the coordinator for a session timeout may still believe that it is an owner, and
// so may a KIP-848 member that is about to take a partition but reports that it does not own it.
type ownerHistory struct {
	mu       sync.Mutex
	changes  []ownerChange
	contacts map[string][]time.Time // by member: when each request that renewed its session was sent
	assigned map[string][]int32     // by KIP-848 member: its latest assignment
	denials  []denial
}

// denial is a KIP-848 member's report that left out a partition of its assignment.
type denial struct {
	member      string
	partition   int32
	from, until time.Time // when the member may read it without the coordinator's knowledge
}

func newOwnerHistory() *ownerHistory {
	return &ownerHistory{contacts: map[string][]time.Time{}, assigned: map[string][]int32{}}
}

// ownerChange records that a member gained or lost a partition.
type ownerChange struct {
	groupPartition
	member string
	gained bool
	at     time.Time
}

// pausedOwner stands for a pause, which excludes every other owner and has no session.
const pausedOwner = "a pause"

func (h *ownerHistory) record(c ownerChange) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changes = append(h.changes, c)
}

func (h *ownerHistory) contact(member string, sent time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.contacts[member] = append(h.contacts[member], sent)
}

// assign records the assignment in a KIP-848 response.
func (h *ownerHistory) assign(member string, partitions []int32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.assigned[member] = partitions
}

// report records the partitions that a KIP-848 member claims to own.
func (h *ownerHistory) report(member string, owned []int32, sent time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.assigned[member] {
		if !slices.Contains(owned, p) {
			h.denials = append(h.denials, denial{member, p, sent, sent.Add(sessionTimeout)})
		}
	}
}

// confirm ends the denials of the partitions that a member has since reported, and that are still assigned to it.
func (h *ownerHistory) confirm(member string, owned []int32, sent time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i, d := range h.denials {
		isConfirmed := slices.Contains(owned, d.partition) && slices.Contains(h.assigned[member], d.partition)
		if d.member == member && d.covers(sent) && isConfirmed {
			h.denials[i].until = sent
		}
	}
}

func (d denial) covers(at time.Time) bool { return !at.Before(d.from) && at.Before(d.until) }

// excused reports whether the coordinator may have been right to take a partition from the member by the given time.
func (h *ownerHistory) excused(member string, partition int32, at time.Time) bool {
	recent := func(t time.Time) bool { return !t.After(at) && at.Sub(t) < sessionTimeout }
	denied := func(d denial) bool { return d.member == member && d.partition == partition && d.covers(at) }
	return member != pausedOwner && (!slices.ContainsFunc(h.contacts[member], recent) || slices.ContainsFunc(h.denials, denied))
}

// check returns an error for each partition that gained a second owner between from and to.
func (h *ownerHistory) check(from, to time.Time) (errs []error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	slices.SortStableFunc(h.changes, func(a, b ownerChange) int { return a.at.Compare(b.at) })
	owners := map[groupPartition][]string{}
	for _, c := range h.changes {
		others := slices.DeleteFunc(owners[c.groupPartition], func(m string) bool { return m == c.member })
		if owners[c.groupPartition] = others; !c.gained {
			continue
		}
		owners[c.groupPartition] = append(others, c.member)
		for _, other := range others {
			if !c.at.Before(from) && c.at.Before(to) &&
				!h.excused(other, c.partition, c.at) && !h.excused(c.member, c.partition, c.at) {
				errs = append(errs, fmt.Errorf("at %s, %s gained %s while %s owned it",
					c.at.Format(clockFormat), c.member, c.groupPartition, other))
			}
		}
	}
	return errs
}

const clockFormat = "15:04:05.000"

func TestOwnerHistoryFindsSecondOwners(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	for name, c := range map[string]struct {
		second                 string
		firstLoses, firstHeard int64 // the second owner gains the partition at 100
		firstReports           []int32
		want                   int
	}{
		"one after the other":            {"b", 99, 98, []int32{0}, 0},
		"both at once":                   {"b", 101, 98, []int32{0}, 1},
		"the first one has denied it":    {"b", 101, 98, nil, 0},
		"the first one's session is out": {"b", 101, 90, []int32{0}, 0},
		"owned during a pause":           {pausedOwner, 101, 98, []int32{0}, 1},
	} {
		h := newOwnerHistory()
		p := groupPartition{"g", 0}
		h.record(ownerChange{p, "a", true, at(1)})
		h.record(ownerChange{p, "a", false, at(c.firstLoses)})
		h.record(ownerChange{p, c.second, true, at(100)})
		h.contact("a", at(c.firstHeard))
		h.assign("a", []int32{0})
		h.report("a", nil, at(c.firstHeard-1))
		h.report("a", c.firstReports, at(c.firstHeard))
		h.confirm("a", c.firstReports, at(c.firstHeard))
		h.contact("a", at(102))
		h.contact("b", at(99))
		if errs := h.check(at(0), at(200)); len(errs) != c.want {
			t.Errorf("%s: got %v, want %d errors", name, errs, c.want)
		}
	}
}
