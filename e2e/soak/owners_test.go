package soak

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"
)

// sessionTimeout is that of every member whose partitions are checked.
const sessionTimeout = 10 * time.Second

// ownerHistory checks that a partition has one owner at a time, according to the consumers' own callbacks. As in
// Kafka, a member that has not reached the coordinator for a session timeout may still believe that it is an owner.
type ownerHistory struct {
	mu       sync.Mutex
	changes  []ownerChange
	contacts map[string][]time.Time // by member: when each request that renewed its session was sent
}

// ownerChange says that a member gained or lost a partition.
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
	if h.contacts == nil {
		h.contacts = map[string][]time.Time{}
	}
	h.contacts[member] = append(h.contacts[member], sent)
}

// expired reports whether the member's session may have expired by the given time.
func (h *ownerHistory) expired(member string, at time.Time) bool {
	return member != pausedOwner && !slices.ContainsFunc(h.contacts[member], func(sent time.Time) bool {
		return !sent.After(at) && at.Sub(sent) < sessionTimeout
	})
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
			if !c.at.Before(from) && c.at.Before(to) && !h.expired(other, c.at) && !h.expired(c.member, c.at) {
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
		want                   int
	}{
		"one after the other":            {"b", 99, 98, 0},
		"both at once":                   {"b", 101, 98, 1},
		"the first one's session is out": {"b", 101, 90, 0},
		"owned during a pause":           {pausedOwner, 101, 98, 1},
	} {
		var h ownerHistory
		p := groupPartition{"g", 0}
		h.record(ownerChange{p, "a", true, at(1)})
		h.record(ownerChange{p, "a", false, at(c.firstLoses)})
		h.record(ownerChange{p, c.second, true, at(100)})
		h.contact("a", at(c.firstHeard))
		h.contact("a", at(102))
		h.contact("b", at(99))
		if errs := h.check(at(0), at(200)); len(errs) != c.want {
			t.Errorf("%s: got %v, want %d errors", name, errs, c.want)
		}
	}
}
