package observe

import (
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// turnover finds the members that a group loses, by comparing its descriptions.
type turnover struct {
	// members has the last known assignment of each member, or nil. Kafka shows none during a classic rebalance.
	members     map[string][]byte
	mostMembers int
	epoch       int32
	departures  []group.Departure
}

func (t *turnover) add(r *report.Report) {
	members := map[string][]byte{}
	for _, m := range r.Members {
		members[m.ID] = t.members[m.ID]
		if len(m.Partitions) > 0 {
			members[m.ID] = report.EncodeAssignment(m.Partitions)
		}
	}

	for id, assignment := range t.members {
		if _, stays := members[id]; !stays {
			t.departures = append(t.departures, departedBy(r.Now, id, assignment))
		}
	}

	// A KIP-848 group's epoch rises with each join and each departure, even if the member was never seen.
	staysEmpty := len(t.members) == 0 && len(members) == 0
	if staysEmpty && t.epoch > 0 && r.Generation >= t.epoch+2 {
		t.departures = append(t.departures, departedBy(r.Now, fmt.Sprint("epoch-", r.Generation), nil))
	}
	t.members = members
	t.mostMembers = max(t.mostMembers, len(members), 1)
	t.epoch = r.Generation
}

// exceedsRestarts reports whether the group has lost more members than two rolling restarts would explain.
func (t *turnover) exceedsRestarts() bool { return len(t.departures) > 2*t.mostMembers }

// departedBy returns a departure just before a time. If it had the time of a scan, the next scan would count it again.
func departedBy(then time.Time, member string, assignment []byte) group.Departure {
	return group.Departure{At: then.UnixMilli() - 1, Member: member, Assignment: assignment}
}
