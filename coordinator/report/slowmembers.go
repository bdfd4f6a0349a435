package report

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// maxEvenTraffic is how many times the other members' traffic still counts as the same.
const maxEvenTraffic = 1.5

// slowMembers are the members that have all of a group's lagging partitions.
type slowMembers struct {
	names      []group.MemberName
	partitions []*group.OffsetDescription // the furthest behind comes first
	others     int                        // the members that keep up with their records
}

// findSlowMembers returns nil unless at least as many members keep up as lag. A partition lags if it is falling behind,
// or is at least half as far behind as the worst.
func (r *Report) findSlowMembers() *slowMembers {
	consumed := slices.Concat(r.partitionsWithStatus(health.StatusBehind),
		r.partitionsWithStatus(health.StatusMoving), r.partitionsWithStatus(health.StatusUnknown))
	slices.SortStableFunc(consumed, func(a, b *group.OffsetDescription) int {
		return cmp.Compare(secondsBehind(b), secondsBehind(a))
	})

	slow := &slowMembers{}
	moving := map[string]bool{}
	for _, o := range consumed {
		owner := r.ownerOf(o)
		status := health.StatusOf(o.Status)
		isLagging := status == health.StatusBehind || secondsBehind(o) >= secondsBehind(consumed[0])/2
		switch {
		case isLagging && owner == nil:
			return nil
		case isLagging:
			slow.partitions = append(slow.partitions, o)
			if !slices.Contains(slow.names, owner.MemberName) {
				slow.names = append(slow.names, owner.MemberName)
			}
		case owner != nil && status == health.StatusMoving && o.Offset >= 0:
			moving[owner.ID] = true
		}
	}

	for _, name := range slow.names {
		delete(moving, name.ID)
	}
	slow.others = len(moving)
	if len(slow.names) == 0 || slow.others < len(slow.names) {
		return nil
	}
	return slow
}

func secondsBehind(o *group.OffsetDescription) float64 {
	if o.Behind == nil {
		return 0
	}
	return *o.Behind
}

// reportSlowMembers names the members that lag. It blames them unless they have more to read than the others.
func (r *Report) reportSlowMembers(slow *slowMembers, p *problems) {
	var partitions []string
	for _, o := range slow.partitions {
		partitions = append(partitions, partitionName(o))
	}
	slices.Sort(partitions)

	who := memberNames(slow.names)
	subject := "Member " + who + " is"
	if len(slow.names) > 1 {
		subject = "Members " + who + " are"
	}
	verdict := fmt.Sprintf("%s too slow, while the rest of the group keeps up.", subject)
	evidence := fmt.Sprintf("The group is %s behind in %s, with %s.", formatSeconds(secondsBehind(slow.partitions[0])),
		phrase.ShortList(partitions, " and "), unreadRecords(slow.partitions...))

	if r.hasMoreTraffic(slow) {
		add := p.add(verdict, evidence, "More records arrive there than for the other members.")
		r.adviseOnCapacity(slow.partitions[0], add)
		r.adviseBackfill(add)
		return
	}
	add := p.add(verdict, evidence)
	add("compare %s with the other members: check its log, CPU limit, node and quota", who)
	add("if nothing differs, restart it; if the lag then stays with the partitions, their records take longer")
}

// hasMoreTraffic reports whether clearly more records arrive for each slow member than for each other one.
func (r *Report) hasMoreTraffic(slow *slowMembers) bool {
	if r.Activity == nil || r.Activity.Rates == nil {
		return false
	}

	var theirs float64
	for _, o := range slow.partitions {
		theirs += arrivalRate(o)
	}
	perOther := (r.Activity.Rates.Produced - theirs) / float64(slow.others)
	return theirs/float64(len(slow.names)) > maxEvenTraffic*perOther
}
