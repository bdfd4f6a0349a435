package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Explanation is the human-readable part of a [Report].
type Explanation struct {
	Verdict    string   `json:"verdict"`               // one sentence: the worst problem, or else the group's state
	Evidence   string   `json:"evidence"`              // what shows that problem
	Steps      []*Step  `json:"steps"`                 // the advice for that problem, in order
	OtherSteps []*Step  `json:"other_steps,omitempty"` // the advice for the other problems
	Also       []string `json:"also,omitempty"`        // their verdicts

	NextSteps []string `json:"next_steps"` // the steps, each as one line of text
	Advice    []string `json:"advice"`     // the steps and the other steps, each as one line of text

	Summary    string   `json:"summary"`                     // the group's problems, worst first, then its state
	Notes      []string `json:"notes"`                       // what each member is doing or waiting for
	Committers []string `json:"committers"`                  // members that commit, most active first
	Open       []string `json:"open_transactions,omitempty"` // partitions with pending offsets, and their transactions

	// StatusOutdated is set if the status is moving or idle although a problem may keep the group from consuming. The
	// status reflects only recent commits, so it should not be shown beside that problem.
	StatusOutdated bool `json:"status_outdated,omitempty"`
}

const (
	repeatThreshold = 3 // this many recent rebalances or refusals indicate a problem
	recentWindow    = 10 * time.Minute

	usualHeartbeatGap = 5 * time.Second // classic clients send a heartbeat every 3 s by default
)

// Explain fills in the Explanation.
func (r *Report) Explain() {
	r.computeProgress()
	r.pruneMissing()
	r.Explanation = Explanation{Steps: []*Step{}, Notes: []string{}, Committers: []string{}}

	problems, impaired := r.findProblems()
	sentences := r.summarize(problems)
	r.Summary = joinSentences(sentences...)

	r.Status = r.Progress
	r.SetStatus()
	status := health.StatusOf(r.Status)
	r.StatusOutdated = impaired && (status == health.StatusMoving || status == health.StatusIdle)

	if len(problems) > 0 {
		r.explainProblems(problems)
	} else if len(sentences) > 0 {
		r.Verdict = sentences[0]
		r.Evidence = joinSentences(sentences[1:]...)
	}
	r.NextSteps = formatSteps(r.Steps)
	r.Advice = formatSteps(slices.Concat(r.Steps, r.OtherSteps))

	for i := range r.Members {
		r.Notes = append(r.Notes, r.memberNote(&r.Members[i]))
	}
	r.explainCommitters()
	r.explainTransactions()
	explainRebalances(r.Rebalances)
}

// explainProblems makes the first problem the verdict.
func (r *Report) explainProblems(all problems) {
	worst := all[0]
	r.Verdict = worst.verdict
	r.Evidence = joinSentences(cmp.Or(joinSentences(worst.details...), worst.evidence), LagNote(r.Activity))
	r.Steps = append(r.Steps, worst.steps...)

	for _, other := range all[1:] {
		r.Also = append(r.Also, other.verdict)
		r.OtherSteps = append(r.OtherSteps, other.steps...)
	}
}

func formatSteps(steps []*Step) []string {
	lines := make([]string, len(steps))
	for i, step := range steps {
		lines[i] = step.String()
	}
	return lines
}

func explainRebalances(all []group.Rebalance) {
	for i := range all {
		all[i].Explanation = all[i].Explain()
	}
}

// AddUncommittedPartitions adds the assigned partitions that have no committed offset to r.Offsets, with offset -1.
func (r *Report) AddUncommittedPartitions() {
	committed := map[group.Partition]bool{}
	for _, o := range r.Offsets {
		committed[o.TopicPartition()] = true
	}
	for _, m := range r.Members {
		for _, t := range m.Partitions {
			for _, p := range t.Partitions {
				if !committed[group.Partition{Topic: t.Topic, Index: p}] {
					r.Offsets = append(r.Offsets, group.OffsetDescription{Topic: t.Topic, Partition: p, Offset: -1})
				}
			}
		}
	}
	slices.SortFunc(r.Offsets, func(a, b group.OffsetDescription) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

// ago returns the time elapsed since then, rounded to seconds.
func (r *Report) ago(then time.Time) time.Duration { return max(0, r.Now.Sub(then)).Round(time.Second) }

// stateSummary returns the sentences that say what state the group is in, and why. It returns none if the state is
// itself one of the group's problems: a conflict, a migration or a rebalance.
func (r *Report) stateSummary(healthy bool) []string {
	switch {
	case r.Direct:
		return r.directSummary(healthy)
	case r.hasConflict():
		return nil
	case r.isUpstream():
		return r.upstreamSummary()
	case !r.isLocal() || r.progressSummary() != nil:
		return nil
	case r.Deleting:
		return []string{"The group has been deleted in the sidecars, but not yet in the upstream cluster."}
	case len(r.Refusals) > 0 && r.isUnused():
		// The group may exist all the same, because a rejected join creates one.
		return []string{"The group has no members or offsets in the sidecars."}
	case !r.Known:
		return []string{"There is no such group in the sidecars: they have no record of a member or a commit."}
	case r.ChangedUpstream:
		return append(r.emptySummary(), "Its offsets have been changed or deleted upstream since the sidecars released it.")
	case r.State != "Stable" && r.Released && r.UpstreamError != "" && r.committedCount() > 0:
		return append(r.emptySummary(),
			"The sidecars have released the group, so those offsets may have been changed or deleted upstream since.",
			"They are imported again when a consumer starts.")
	case r.State != "Stable":
		return r.emptySummary()
	}

	mayHaveBacklog := func(o group.OffsetDescription) bool {
		hasUncommittedRecords := o.Offset < 0 && o.NothingUntil > 0
		isUndecided := o.Status == "" && hasUncommittedRecords
		return r.Progress == "" || isUndecided
	}
	stable := fmt.Sprintf("has %s and has been stable for %s.",
		phrase.Quantity(len(r.Members), "member"), r.formatSince(r.Since))
	switch {
	case !healthy:
		return []string{"The group " + stable}
	case slices.ContainsFunc(r.Offsets, mayHaveBacklog):
		return []string{"Whether the group keeps up is " + NotKnown + ".", "It " + stable}
	}
	return []string{"The group is healthy.", "It " + stable}
}

// isUnused reports whether the sidecars have no trace of a member or a commit of the group.
func (r *Report) isUnused() bool {
	if !r.Known {
		return true
	}
	return r.ProtocolType == "" && len(r.Offsets) == 0 && len(r.Rebalances) == 0
}

// progressSummary describes the rebalance that the sidecars are running, or returns nil if there is none.
func (r *Report) progressSummary() []string {
	if r.describesUpstream() {
		return nil
	}
	switch r.State {
	case "PreparingRebalance":
		return r.joiningSummary()
	case "Assigning", "Reconciling":
		return r.reconcilingSummary()
	case "CompletingRebalance":
		return []string{
			r.rebalanceSummary(),
			"All members have joined, and the leader, " + r.leaderName() + ", is assigning the partitions.",
			"Members that do not send SyncGroup by " + r.formatDeadline(r.Until) + " will be removed.",
		}
	}
	return nil
}

// emptySummary returns the summary of a group without members.
func (r *Report) emptySummary() []string {
	partitions := phrase.Quantity(r.committedCount(), "partition")
	if r.ProtocolType == "" && len(r.Rebalances) == 0 {
		return []string{"No member has joined the group through these sidecars: its offsets were imported, " +
			"or its consumers use manual partition assignment.", "It has committed offsets for " + partitions + "."}
	}

	text := "The group has no members"
	if !r.Since.IsZero() {
		text = "The group has had no members for " + r.formatSince(r.Since)
	}
	text += r.emptyReason() + "."
	if r.committedCount() == 0 {
		return []string{text, "It has no committed offsets, so new members will start according to auto.offset.reset."}
	}
	return []string{text, "It still has committed offsets for " + partitions + "."}
}

// MigrationStep returns the text to show for a step of a migration, given its name in Report.Home.
func MigrationStep(name string) string {
	switch name {
	case ownership.Returning.String():
		return "revoking partitions"
	case ownership.Writing.String():
		return "writing offsets"
	case ownership.Vacating.String():
		return "releasing the claim"
	}
	return name
}

// migrationSummary returns the summary of a group whose owner is changing.
func (r *Report) migrationSummary() string {
	adopting, target := r.Home == ownership.Adopting.String(), "the upstream cluster"
	if adopting {
		target = "the sidecars"
	}
	text := fmt.Sprintf("The group is migrating to %s (step: %s)", target, MigrationStep(r.Home))
	why := ownerReasonText[r.Reason]
	switch {
	case adopting, r.Reason == ReasonTransactions:
		why = ""
	case r.Reason == ReasonHandover && r.Home == ownership.Vacating.String(): // a failed adoption ends with this step too
		why = ""
	case r.Reason == ReasonHandover:
		why = "an operator ran 'offset-sidecar handover'"
	}
	if why != "" {
		text += " because " + why
	}
	return text + "."
}

// committedCount returns the number of partitions with a committed offset.
func (r *Report) committedCount() (n int) {
	for i := range r.Offsets {
		if r.Offsets[i].Offset >= 0 {
			n++
		}
	}
	return n
}

// ownerReasonText explains each reason why the upstream cluster may own a group. The text follows "because".
var ownerReasonText = map[string]string{
	ReasonHandover:    "it was handed over (by an operator or an older version), or an 'adopt' failed",
	ReasonPassthrough: "--upstream-offsets passthrough applies to it",
	ReasonTransactions: "it committed offsets in transactions (exactly-once) without members in the sidecars, " +
		"or under an older version",
	ReasonMembers:  "consumers have joined it there",
	ReasonShare:    "it is a share group, which the sidecars cannot coordinate",
	ReasonStreams:  "it is a streams group, which the sidecars cannot coordinate",
	ReasonConsumer: "it used group.protocol=consumer upstream before a consumer joined through a sidecar",
}

// upstreamSummary returns the summary of a group owned by the upstream cluster.
func (r *Report) upstreamSummary() []string {
	text := "The group is owned by the upstream cluster"
	reason := r.Reason
	if reason == ReasonHandover && r.Mode == ownership.Passthrough.String() { // see ownership.Machine.PinUpstream
		reason = ReasonPassthrough
	}
	if why := ownerReasonText[reason]; why != "" {
		text += " because " + why
	}
	verdict := text + "."

	text = "The sidecars relay its requests."
	switch {
	case r.UpstreamError != "": // reported as a problem
	case !r.Known:
		text += " It has no members or offsets upstream."
	case r.State != "":
		text += fmt.Sprintf(" Its upstream state is %s, with %s.", r.State, phrase.Quantity(len(r.Members), "member"))
	}
	if r.State == "PreparingRebalance" {
		text += " Kafka is waiting for members to rejoin. A client that died while joining may not be listed, " +
			"but delays the rebalance until its session times out."
	}
	if len(r.DirectMembers) > 0 {
		text += " Still bypassing the sidecars: " + memberNames(r.DirectMembers) +
			". A member that has died may be listed until its session expires."
		if r.State != "Stable" { // a KIP-848 member's first heartbeat may have no member id
			text += " The group is rebalancing, so this list may include members that are joining through a sidecar."
		}
	}
	consumers := r.ProtocolType == "" || r.ProtocolType == "consumer"
	if r.Reason == ReasonMembers && consumers && r.Mode == ownership.MirrorOffsets.String() {
		text += " The sidecars adopt a group of consumers once all its members connect through them."
	} else if r.Reason != ReasonShare && r.Reason != ReasonStreams {
		text += " To migrate it to the sidecars, run " + r.migrate("adopt").Inline() +
			" once all its members connect through them."
	}
	return []string{verdict, text}
}

// exclusiveSummary returns the sentences for a group whose claim keeps direct consumers out, or "".
func (r *Report) exclusiveSummary() string {
	if r.Exclusive == "" {
		return ""
	}
	if r.Parked != "" {
		return fmt.Sprintf("It is not handed over to its direct consumers yet, because %s.", r.Exclusive)
	}
	return fmt.Sprintf("Its claim is exclusive because %s: direct consumers are kept out until that changes, or "+
		"%s succeeds.", r.Exclusive, r.migrate("handover").Inline())
}

// joiningSummary returns the summary of a classic group that is waiting for its members to join.
func (r *Report) joiningSummary() []string {
	if until := r.control().AssignAfter; until.After(r.Now) {
		return []string{fmt.Sprintf("After a seek or pause, the group assigns no partitions until %s, so that any Kafka "+
			"Streams members that were removed have time to stop reading.", r.formatDeadline(until))}
	}
	if r.Initial {
		return []string{fmt.Sprintf("The group is waiting until %s for more members to join, so that it does not rebalance "+
			"once for each (--group-initial-rebalance-delay).", r.formatDeadline(r.Until))}
	}
	var missing []string
	joined := 0
	for i := range r.Members {
		switch m := &r.Members[i]; m.Activity {
		case group.Awaited:
			missing = append(missing, m.String())
		case group.Waiting:
			joined++
		}
	}
	for _, p := range r.Pending {
		missing = append(missing, "a new client with the member id "+p.Member)
	}
	total := len(r.Members) + len(r.Pending)
	return []string{
		r.rebalanceSummary(),
		fmt.Sprintf("%d of %s joined so far.", joined, phrase.Quantity(total, "member")),
		fmt.Sprintf("It is waiting for %s until %s at the latest, and will then continue with those that have joined.",
			phrase.ShortList(missing, ", "), r.formatDeadline(r.Until)),
	}
}

// reconcilingSummary returns the summary of a KIP-848 group whose members do not all have their partitions yet.
func (r *Report) reconcilingSummary() []string {
	doing := map[group.Activity][]string{}
	for i := range r.Members {
		doing[r.Members[i].Activity] = append(doing[r.Members[i].Activity], r.Members[i].String())
	}
	var waits []string
	for _, wait := range []struct {
		doing group.Activity
		words string
	}{{group.Revoking, "to revoke partitions"}, {group.NotNotified, "to send a heartbeat"}, {group.Away, "to rejoin"}} {
		if names := doing[wait.doing]; len(names) > 0 {
			waits = append(waits, "for "+phrase.ShortList(names, ", ")+" "+wait.words)
		}
	}
	text := "It is waiting " + cmp.Or(strings.Join(waits, ", and "), "for the members' next heartbeats") + "."
	if r.isLocal() { // a handover revokes them all
		text += " Partitions that are not being reassigned are still consumed."
	}
	if r.Began.IsZero() {
		return []string{"The group's assignment is incomplete.", text}
	}
	return []string{r.rebalanceSummary(), text}
}

// rebalanceSummary returns a sentence that says how long the group has been rebalancing, and why.
func (r *Report) rebalanceSummary() string {
	why := cmp.Or((&group.Rebalance{Causes: r.Causes}).Explain(), "a rebalance was requested")
	return fmt.Sprintf("The group has been rebalancing for %s because %s.", r.formatSince(r.Began), why)
}

func (r *Report) leaderName() string {
	for i := range r.Members {
		if r.Members[i].ID == r.Leader {
			return r.Members[i].String()
		}
	}
	return r.Leader
}

// missedHeartbeat reports whether a member has probably missed a heartbeat. Clients send at least three per session
// timeout.
func (r *Report) missedHeartbeat(m *group.MemberDescription) bool {
	return !m.LastSeen.IsZero() && r.Now.Sub(m.LastSeen) > millis(m.SessionTimeout)/2
}

// memberNote describes what a member is doing or waiting for.
func (r *Report) memberNote(m *group.MemberDescription) string {
	who := m.String()
	if m.ID == r.Leader {
		who += " (leader)"
	}
	if r.Type == group.ConsumerType && m.Type == group.ClassicType {
		who += " (classic protocol)"
	}
	if slices.ContainsFunc(r.DirectMembers, func(direct group.MemberName) bool { return direct.ID == m.ID }) {
		who += " (bypasses the sidecars)"
	}

	since := r.formatSince(m.Since)
	heard := r.formatSince(m.LastSeen)
	assigned := formatAssignment(m.Partitions)
	switch m.Activity {
	case group.Waiting:
		return fmt.Sprintf("%s joined %s ago and is waiting for the other members", who, since)
	case group.Awaited:
		text := fmt.Sprintf("%s has been holding up the rebalance for %s", who, since)
		if m.LastSeen.After(r.Began) {
			return text + ": it still sends heartbeats, so it is probably processing the records of its last poll"
		}
		if r.Now.Sub(m.LastSeen) < usualHeartbeatGap {
			return fmt.Sprintf("%s will learn of the rebalance from its next heartbeat (the last was %s ago)", who, heard)
		}
		return fmt.Sprintf("%s and may be down: its last heartbeat was %s ago, and its session expires in %s",
			text, heard, r.formatSessionLeft(m))
	case group.Assigning:
		return fmt.Sprintf("%s has been assigning the partitions for %s", who, since)
	case group.Synced:
		return fmt.Sprintf("%s has been waiting %s for the leader to assign the partitions", who, since)
	case group.Unsynced:
		return who + " has joined but has not requested its assignment (SyncGroup) yet"
	case group.NotNotified:
		return fmt.Sprintf("%s is assigned %s and will learn of the rebalance from its next heartbeat "+
			"(the last was %s ago)", who, assigned, heard)
	case group.Revoking:
		revoked := formatAssignment(m.Moving)
		if len(m.Moving) == 0 { // only the topic's id is known
			revoked = "the partitions of a deleted or hidden topic"
		}
		return fmt.Sprintf("%s was asked %s ago to revoke %s and keeps %s; last heartbeat %s ago",
			who, since, revoked, assigned, heard)
	case group.Expecting:
		return fmt.Sprintf("%s is assigned %s and has been waiting %s for other members to revoke %s",
			who, assigned, since, formatAssignment(m.Moving))
	case group.Away:
		return fmt.Sprintf("%s has left; its assignment (%s) is reserved for another %s in case it rejoins",
			who, assigned, r.formatSessionLeft(m))
	}
	text := who + " is assigned " + assigned
	if r.Type == group.ClassicType && r.ProtocolType != "consumer" { // it is opaque, as for a Connect worker
		text = who + " has its assignment"
	}
	if !m.LastSeen.IsZero() {
		text += "; last heartbeat " + heard + " ago"
	}
	return text
}

func (r *Report) explainCommitters() {
	members := slices.Clone(r.Members)
	slices.SortStableFunc(members, func(a, b group.MemberDescription) int { return cmp.Compare(b.Commits, a.Commits) })
	for i := range members {
		m := &members[i]
		switch {
		case m.Commits == 0:
			continue
		case m.Commits == 1:
			r.Committers = append(r.Committers, fmt.Sprintf("%s: 1 commit, %s ago", m, r.formatSince(m.LastCommit)))
		default:
			every := m.LastCommit.Sub(m.FirstCommit) / time.Duration(m.Commits-1)
			if every >= time.Second {
				every = every.Round(100 * time.Millisecond)
			} else {
				every = every.Round(time.Millisecond)
			}
			r.Committers = append(r.Committers, fmt.Sprintf("%s: %d commits, one every %v on average, the last %s ago",
				m, m.Commits, every, r.formatSince(m.LastCommit)))
		}
	}
}
