package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// checkBacklog reports a group that is far behind, but is not known to be losing ground.
func (r *Report) checkBacklog(p *problems) {
	if r.Activity == nil || !r.Activity.Backlog || r.Activity.Blocked != nil || len(r.Offsets) == 0 || r.IsLimited() {
		return
	}
	worst := slices.MaxFunc(r.Offsets, func(a, b group.OffsetDescription) int {
		return cmp.Compare(totalLag(&a), totalLag(&b))
	})

	status := health.StatusOf(r.Progress)
	isBeingMeasured := status == health.StatusUnknown && r.State == "Stable"
	isConsuming := status == health.StatusMoving || isBeingMeasured
	if !isConsuming || totalLag(&worst) == 0 {
		return
	}

	if hot := r.hotPartitions(); len(hot) > 0 && !r.catchesUpSoon() {
		r.reportHotPartitions(hot, p)
		return
	}

	var outlook string
	switch rates := r.Activity.Rates; {
	case isBeingMeasured, rates == nil:
		outlook = "whether it will catch up is " + NotKnown
	case rates.Consumed > rates.Produced:
		outlook = "is catching up"
	default:
		if slow := r.findSlowMembers(); slow != nil {
			r.reportSlowMembers(slow, p)
			return
		}
		outlook = "is not catching up"
	}
	add := p.add("The group has a backlog"+r.rewindClause()+", and "+outlook+".", r.paceSummary(&worst))

	// Before the rates are known, the backlog may be gone within seconds.
	if r.Activity.Rates != nil || r.Activity.CatchUpSeconds > 0 {
		r.adviseBackfill(add)
	}
}

// A backfill is not worth its effort for fewer records, or if the group reads them sooner.
const (
	minBackfillRecords = 1000
	minBackfillSeconds = 60
)

// adviseBackfill points a group that is far behind to the guide on backfills.
func (r *Report) adviseBackfill(add adviceFunc) {
	var unread int64
	for i := range r.Offsets {
		unread += totalLag(&r.Offsets[i])
	}
	worthwhile := float64(minBackfillRecords)
	if r.Activity != nil && r.Activity.Rates != nil {
		worthwhile = max(worthwhile, minBackfillSeconds*r.Activity.Rates.Consumed)
	}
	if float64(unread) >= worthwhile && !r.catchesUpSoon() && !r.IsLimited() {
		add("if the records' order does not matter, the group can read new ones first while extra workers " +
			"backfill the rest; if each key must stay in order, stop the group and use 'backfill --by-key', " +
			"which also spreads a hot partition: " + phrase.SeeHelp("backfill", "docs/guides/backfill.md"))
	}
}

func (r *Report) catchesUpSoon() bool {
	return r.Activity != nil && r.Activity.CatchUpSeconds > 0 && r.Activity.CatchUpSeconds < minBackfillSeconds
}

// ratesSummary returns a group's rates, how far it is behind, and the time to catch up if it will.
func (r *Report) ratesSummary() string {
	a, text := cmp.Or(r.Activity, &health.Activity{}), "Its rates are "+NotKnown+"."
	if a.Rates != nil {
		text = fmt.Sprintf("It consumes %s records a second, while %s arrive.",
			formatRate(a.Rates.Consumed), formatRate(a.Rates.Produced))
	}
	behind := 0.0
	for i := range r.Offsets {
		behind = max(behind, *cmp.Or(r.Offsets[i].Behind, &behind))
	}
	if behind > 0 {
		text += " It is " + formatSeconds(behind) + " behind."
	}
	if a.CatchUpSeconds > 0 {
		text += " At these rates, it will catch up in about " + formatSeconds(a.CatchUpSeconds) + "."
	}
	return text
}

// paceSummary returns the ratesSummary and, unless the group will catch up, whether more consumers could help with o.
func (r *Report) paceSummary(o *group.OffsetDescription) string {
	text := r.ratesSummary()
	switch {
	case r.Activity != nil && r.Activity.CatchUpSeconds > 0, r.ownerOf(o) == nil:
		return text
	case r.idleMembersBeside(o) > 0:
		return text + " More consumers would not help while some are idle."
	case r.sharesItsMember(o):
		return text + " More consumers could help, up to one for each partition."
	}
	return text + " More consumers would not help, because only one can read each partition."
}

// sharesItsMember reports whether the member that has a partition also has work in another.
func (r *Report) sharesItsMember(o *group.OffsetDescription) bool {
	owner := r.ownerOf(o)
	return slices.ContainsFunc(r.Offsets, func(other group.OffsetDescription) bool {
		isOther := other.Topic != o.Topic || other.Partition != o.Partition
		return isOther && other.Status != health.StatusIdle.String() && cmp.Or(r.ownerOf(&other), owner) == owner
	})
}

// idleMembersBeside returns how many members have no partitions, if the one that has o also has other work.
func (r *Report) idleMembersBeside(o *group.OffsetDescription) int {
	if r.ownerOf(o) == nil || !r.sharesItsMember(o) {
		return 0
	}
	return r.unassignedMembers()
}

// lastRecordSummary explains a lag of one that does not count as a stall, or returns "".
func (r *Report) lastRecordSummary() string {
	all := slices.DeleteFunc(r.stuckWith(lag.LastRecord), func(o *group.OffsetDescription) bool {
		return o.Status != health.StatusIdle.String()
	})
	if len(all) == 0 {
		return ""
	}
	return "Only the record at " + offsetNames(all) + " is left: its consumer probably commits the last record's " +
		"offset instead of the next, but could be stuck on it."
}

// LagNote returns a sentence that says what a group's total lag leaves out, or "". a may be nil.
func LagNote(a *health.Activity) string {
	if a == nil || a.Uncommitted.Partitions == 0 {
		return ""
	}
	return fmt.Sprintf("The lag leaves out %s without a commit, with up to %s more to read.",
		phrase.Quantity(a.Uncommitted.Partitions, "partition"), phrase.Thousands(a.Uncommitted.Records))
}

func formatRate(perSecond float64) string {
	if perSecond < 10 {
		return fmt.Sprintf("%.2g", perSecond)
	}
	return phrase.Thousands(int64(perSecond + 0.5))
}

func formatSeconds(n float64) string {
	return phrase.Duration(time.Duration(min(n, 1e9) * float64(time.Second)))
}
