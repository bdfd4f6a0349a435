package report

import (
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// This file has the words for a report that comes directly from a broker, where they differ from the sidecars'.

// Observation is the evidence for a diagnosis without sidecars.
type Observation struct {
	HistorySince time.Time `json:"history_since,omitzero"` // the start of what was read from __consumer_offsets
	NoHistory    string    `json:"no_history,omitempty"`   // why nothing was read from there
	Watched      float64   `json:"watched_seconds"`        // how long the watch has lasted
	// Failure is why the last read of a watch has failed. The result is then that of an earlier read.
	Failure string `json:"failure,omitempty"`

	LastMove     time.Time `json:"last_move,omitzero"`              // when the history last shows an offset change
	MoveInterval float64   `json:"move_interval_seconds,omitempty"` // the median time between changes

	// RecentDepartures is the number of members that were seen to leave in the last six minutes.
	RecentDepartures int `json:"recent_departures,omitempty"`

	// ClockSkew is how far the brokers' clock is ahead of this host's. All times are corrected for it.
	ClockSkew float64 `json:"clock_skew_seconds,omitempty"`
	// UnreadableTopics are those for which the login lacks the Read ACL, so their lag may be transaction markers.
	UnreadableTopics []string `json:"unreadable_topics,omitempty"`

	// Undated has the partitions whose offsets may have stopped earlier than the history shows.
	Undated map[group.Partition]bool `json:"-"`
	// Rewinds are the commits in the history that have lowered an offset.
	Rewinds []group.Move `json:"-"`
}

// Sentences describes the evidence and its limits.
func (o *Observation) Sentences(now time.Time) (all []string) {
	if !o.HistorySince.IsZero() {
		all = append(all, fmt.Sprintf("Read the last %s of commits and members from %s.",
			phrase.Duration(now.Sub(o.HistorySince)), group.OffsetsTopic))
	}
	if o.NoHistory != "" {
		all = append(all, "Commit times are unavailable, because "+o.NoHistory+".")
	}
	if o.Watched > 0 {
		all = append(all, "Watched for "+formatSeconds(o.Watched)+". Any problem may have started earlier.")
	}

	if !o.LastMove.IsZero() {
		text := "The group's offsets last moved " + phrase.Duration(now.Sub(o.LastMove)) + " ago"
		if o.MoveInterval >= 2 {
			text += ", and before that about every " + formatSeconds(o.MoveInterval)
		}
		all = append(all, text+".")
	} else if !o.HistorySince.IsZero() && o.Watched == 0 {
		all = append(all, "No offset was seen to move in that time. Any problem may have started earlier.")
	}

	if o.ClockSkew != 0 {
		all = append(all, "The brokers' clock differs from this host's by "+
			formatSeconds(max(o.ClockSkew, -o.ClockSkew))+". All times are this host's.")
	}
	if len(o.UnreadableTopics) > 0 {
		all = append(all, "This login may not read "+phrase.ShortList(o.UnreadableTopics, " and ")+
			", so the lag may be transaction markers.")
	}
	return all
}

// isUndated reports whether an offset may have stopped earlier than its status says.
func (r *Report) isUndated(o *group.OffsetDescription) bool {
	return r.Observation != nil && r.Observation.Undated[group.Partition{Topic: o.Topic, Index: o.Partition}]
}

// formatStopped returns for how long an offset has not moved, given the earliest time at which it was seen.
func (r *Report) formatStopped(o *group.OffsetDescription, since time.Time) string {
	if r.isUndated(o) {
		return "at least " + r.formatSince(since)
	}
	return r.formatSince(since)
}

// findDirectProblems is findProblems with the checks for which a broker reveals enough.
func (r *Report) findDirectProblems() (p problems, impaired bool) {
	if r.SidecarCluster != "" {
		r.checkClaim(&p)
	}
	if !r.CanHaveStatus() {
		return p, false
	}

	r.checkFailures(&p)
	r.checkFailedStarts(&p)
	r.checkStall(&p)
	r.checkStatus(&p)
	r.checkOpenTransactions(&p)
	r.checkOutOfRange(&p)
	r.checkUnknownLag(&p)
	r.checkDirectRebalance(&p)
	impaired = len(p) > 0

	r.checkBacklog(&p)
	r.checkUnassignedMembers(&p)
	return p, impaired
}

// checkClaim refers to the sidecars that own the group. At a broker, a pause or a broken mirror looks like a stall.
func (r *Report) checkClaim(p *problems) {
	verdict := "The group is coordinated by sidecar cluster " + r.SidecarCluster +
		", which alone knows its members and status."
	details := []string{"By Kafka's copy of its offsets, it has " + r.formatLag() + "."}
	for _, e := range r.pauseEntries() {
		details = append(details, fmt.Sprintf("An operator paused %s %s ago.", PauseScope(e), r.formatSince(e.Since)))
	}
	if names := r.awaitingNames(); len(names) > 0 {
		details = append(details, "It stays paused in "+phrase.ShortList(names, ", ")+", where it has no offset.")
	}
	if r.IsLimited() {
		details = append(details, "An operator has limited it to "+FormatLimit(r.Control.Limit.Rate)+".")
	}
	p.add(verdict, details...)("run this command again with --bootstrap set to one of those sidecars")
}

// reportNoAdvance reports uncommitted partitions. Unlike a sidecar, a command has usually not seen their members start.
func (r *Report) reportNoAdvance(all []*group.OffsetDescription, p *problems) {
	who := "its member"
	if owner := r.ownerOf(all[0]); owner != nil {
		who = owner.String()
	}
	verdict := fmt.Sprintf("The group has not advanced in %d of %s, although records are waiting.",
		len(all), phrase.Quantity(len(r.Offsets), "partition"))
	evidence := fmt.Sprintf("The offset has not moved for at least %s, so %s is stuck at or after %s, "+
		"unless it commits less often than that.", r.formatSince(all[0].StatusSince), who, offsetNames(all[:1]))
	if age := all[0].Behind; age != nil {
		evidence += " The oldest unread record has waited for at least " + formatSeconds(*age) + "."
	}
	r.adviseOnBadRecord(all, p.add(verdict, evidence))
}

// adviseOnAbsentConsumers adds advice for a group without members. A broker cannot tell whether its consumers still run.
func (r *Report) adviseOnAbsentConsumers(o *group.OffsetDescription, add adviceFunc) {
	waitedBeforeLeaving := r.Since.Sub(o.StatusSince)
	switch {
	case r.ProtocolType == "":
		add("if the consumers call assign(), Kafka does not list them: " +
			"check whether they run, and restart any that hangs")
	case r.Since.IsZero():
		add("if the consumers are running, restart them: one that hangs leaves its group after max.poll.interval.ms")
	case waitedBeforeLeaving >= diagnosis.Defaults.Stall:
		add("the last member had not advanced for %s when it left, so it may hang and have exceeded "+
			"max.poll.interval.ms: restart it if it is still running", phrase.Duration(waitedBeforeLeaving))
	}
	add("start the group's consumers if they are stopped; to see where they will continue").
		with(r.peekCommand([]*group.OffsetDescription{o}))
}

// checkUnknownLag reports the partitions whose logs did not respond, and so may hide any problem.
func (r *Report) checkUnknownLag(p *problems) {
	var names []string
	for _, o := range r.Offsets {
		if o.End == nil && o.Offset >= 0 {
			names = append(names, partitionName(&o))
		}
	}
	if len(names) > 0 {
		add := p.add("The group's lag in " + phrase.ShortList(names, " and ") + " is unknown.")
		add("check that the topic exists, and that the leaders of its partitions are running and reachable")
	}
}

func (r *Report) checkDirectRebalance(p *problems) {
	if r.State == "Stable" || len(r.Members) == 0 {
		return
	}
	add := p.add("The group is rebalancing.", fmt.Sprintf("Its state is %s, with %s and %s.",
		r.State, phrase.Quantity(len(r.Members), "member"), r.formatLag()))
	add("if that lasts, look for a consumer that hangs or has died: Kafka waits for it until its " +
		"max.poll.interval.ms or its session timeout")
}

// directSummary is stateSummary for a report from a broker.
func (r *Report) directSummary(healthy bool) []string {
	isAssignedManually := len(r.Members) == 0 && r.Progress == health.StatusMoving.String()
	switch {
	case r.SidecarCluster != "":
		return nil
	case !r.CanHaveStatus():
		return []string{"This is a " + r.ProtocolType + " group, which commits no offsets and so has no status.",
			"It has " + phrase.Quantity(len(r.Members), "member") + "."}
	case !healthy:
		return []string{r.LagSummary()}
	case isAssignedManually:
		return []string{"The group is healthy.",
			"It commits without members, as consumers that call assign() do, and has " + r.formatLag() + "."}
	case len(r.Members) == 0 && !r.Since.IsZero():
		return []string{"The group has had no members for " + r.formatSince(r.Since) + ".", "It has " + r.formatLag() + "."}
	case len(r.Members) == 0:
		return []string{"The group has no members.", "It has " + r.formatLag() + "."}
	case r.Progress == "":
		return []string{"Whether the group keeps up is " + NotKnown + ".", "It has " + r.formatMembersAndLag() + ".",
			"To wait for its commits, add --observe 5m."}
	}
	return []string{"The group is healthy.", "It has " + r.formatMembersAndLag() + "."}
}

// LagSummary returns a sentence with the number of members and the total lag.
func (r *Report) LagSummary() string { return "The group has " + r.formatMembersAndLag() + "." }

func (r *Report) formatMembersAndLag() string {
	return phrase.Quantity(len(r.Members), "member") + " and " + r.formatLag()
}

func (r *Report) formatLag() string {
	var known []*group.OffsetDescription
	for i := range r.Offsets {
		if r.Offsets[i].Lag != nil {
			known = append(known, &r.Offsets[i])
		}
	}
	switch {
	case r.committedCount() == 0:
		return "no committed offsets"
	case len(known) == 0:
		return "an unknown lag"
	}
	return "a lag of " + phrase.Thousands(totalLag(known...))
}
