package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/phrase"
)

// Explanation is the human-readable part of a [Report].
type Explanation struct {
	Summary    string   `json:"summary"`                     // why the group is in its current state
	Notes      []string `json:"notes"`                       // what each member is doing or waiting for
	Committers []string `json:"committers"`                  // members that commit, most active first
	Advice     []string `json:"advice"`                      // suggested fixes, if there are problems
	Open       []string `json:"open_transactions,omitempty"` // partitions with pending offsets, and their transactions
}

const (
	repeatThreshold = 3 // this many recent rebalances or refusals indicate a problem
	recentWindow    = 10 * time.Minute
)

// Explain fills in the Explanation.
func (r *Report) Explain() {
	r.computeStatus()
	r.pruneMissing()
	r.Explanation = Explanation{Summary: r.summary() + r.notStartedSummary() + r.missingSummary() + r.outOfRangeSummary(), Notes: []string{}, Committers: []string{}, Advice: []string{}}
	for i := range r.Members {
		r.Notes = append(r.Notes, r.memberNote(&r.Members[i]))
	}
	r.explainCommitters()
	r.advise()
	explainRebalances(r.Rebalances)
	r.explainRefusals()
}

func explainRebalances(all []group.Rebalance) {
	for i := range all {
		all[i].Because = all[i].Explain()
	}
}

// AddUncommittedPartitions adds the assigned partitions that have no committed offset to r.Offsets, with offset -1.
func (r *Report) AddUncommittedPartitions() {
	committed := map[partitionKey]bool{}
	for _, o := range r.Offsets {
		committed[partitionKey{o.Topic, o.Partition}] = true
	}
	for _, m := range r.Members {
		for _, t := range m.Partitions {
			for _, p := range t.Partitions {
				if !committed[partitionKey{t.Topic, p}] {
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

// formatDeadline formats a deadline as "until TIME (DURATION from now)".
func (r *Report) formatDeadline(then time.Time) string {
	return fmt.Sprintf("until %s (%s from now)", then.Format("15:04:05Z07:00"), formatDuration(then.Sub(r.Now)))
}

func (r *Report) summary() string {
	switch {
	case r.Held:
		return fmt.Sprintf("Other sidecars hold the group at your Kafka: they are outside this cluster, or were killed and have lost their data. In the latter case it is served again %v after their end.", mirror.ClaimSession)
	case r.Home == group.Upstream.String():
		return r.upstreamSummary()
	case r.Home != group.Here.String():
		text := strings.TrimSuffix(fmt.Sprintf("The group is moving to another home: %s, and waits for %s", r.Home, r.Awaits), ", and waits for ") + "."
		switch back := r.Home == group.Adopting.String(); {
		case r.Reason == ReasonTransactions && back:
			text += " But it commits in transactions: the next one moves it back to your Kafka."
		case ownerReasonText[r.Reason] != "" && !back:
			text += " It moves to your Kafka, since " + ownerReasonText[r.Reason] + "."
		}
		return text
	case r.Refused != "":
		return "Consumers cannot join it through a sidecar: " + r.Refused + "."
	case r.Occupied:
		return "The group has members that bypass the sidecars and connect to your Kafka: it is not served here until they have gone, or two consumers would get the same partitions."
	case len(r.Refusals) > 0 && (!r.Known || r.ProtocolType == "" && len(r.Offsets) == 0 && len(r.Rebalances) == 0): // a refused join creates a group
		return "The group has neither members nor offsets here."
	case !r.Known && r.Trouble != "":
		return "The group is not served yet."
	case !r.Known:
		return "There is no such group: nobody has joined it or committed in it here."
	}
	switch r.State {
	case "Stable":
		return r.stableSummary()
	case "PreparingRebalance":
		return r.joiningSummary()
	case "Assigning", "Reconciling":
		return r.reconcilingSummary()
	case "CompletingRebalance":
		return fmt.Sprintf("The group has been rebalancing for %s, because %s. All have joined; now the leader, %s, assigns the partitions. A member that does not ask for them %s is removed.",
			r.formatSince(r.Began), r.rebalanceCause(), r.leaderName(), strings.Replace(r.formatDeadline(r.Until), "until", "by", 1))
	}
	if r.ProtocolType == "" && len(r.Rebalances) == 0 {
		return fmt.Sprintf("The group has never had members: clients that commit in it (%s) choose their partitions.", phrase.Quantity(r.committedCount(), "partition"))
	}
	text := "The group has no members"
	if !r.Since.IsZero() {
		text = fmt.Sprintf("The group has had no members for %s", r.formatSince(r.Since))
	}
	if text += r.emptyReason(); r.committedCount() == 0 {
		return text + "; it has no committed offsets, so its next members begin where their auto.offset.reset says."
	}
	return text + fmt.Sprintf("; its offsets in %s are kept.", phrase.Quantity(r.committedCount(), "partition"))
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

// ownerReasonText explains each reason why the upstream cluster may own a group.
var ownerReasonText = map[string]string{
	ReasonHandover:     "somebody has handed it over ('offset-sidecar handover')",
	ReasonPassthrough:  "--upstream-offsets passthrough starts it there",
	ReasonTransactions: "it commits in transactions (exactly once), and only your Kafka knows whether they commit",
	ReasonShare:        "it is a share group, which only your Kafka can serve",
	ReasonStreams:      "it is a streams group, which only your Kafka can serve",
	ReasonConsumer:     "it had group.protocol=consumer there, and consumers that bypass the sidecars would end if it were taken from them",
}

// upstreamSummary returns the summary of a group owned by the upstream cluster.
func (r *Report) upstreamSummary() string {
	text := "The group is at home at your Kafka"
	if why := ownerReasonText[r.Reason]; why != "" {
		text += ", since " + why
	}
	text += ". The sidecars relay its requests"
	if r.Reason == ReasonHandover || r.Reason == ReasonPassthrough || r.Reason == ReasonConsumer {
		text += "; 'offset-sidecar adopt " + phrase.ShellQuote(r.Group) + " --execute' takes it over"
	}
	if text += "."; r.Unheard != "" {
		text += " Its state there is not known: " + r.Unheard + "."
	} else if !r.Known {
		text += " There it has no members and no offsets."
	} else if r.State != "" {
		text += fmt.Sprintf(" There it is %s, with %s.", r.State, phrase.Quantity(len(r.Members), "member"))
	}
	return text
}

func (r *Report) stableSummary() string {
	have := map[bool]string{true: "has had its", false: "have had their"}[len(r.Members) == 1]
	text := fmt.Sprintf("The group is %s: %s %s partitions for %s.", r.describeHealth(), phrase.Quantity(len(r.Members), "member"), have, r.formatSince(r.Since))
	for i := range r.Members {
		if m := &r.Members[i]; r.missedHeartbeat(m) {
			return fmt.Sprintf("The group has been stable for %s, but %s was last heard from %s ago: unless it is heard from again, it is removed in %s.",
				r.formatSince(r.Since), m, r.formatSince(m.Heard), formatDuration(millis(m.SessionTimeout)-r.Now.Sub(m.Heard)))
		}
	}
	return text
}

func (r *Report) joiningSummary() string {
	if r.First {
		return fmt.Sprintf("The group has just begun: it waits for more members %s (--group-initial-rebalance-delay), so that it does not rebalance for each.", r.formatDeadline(r.Until))
	}
	var missing []string
	for i := range r.Members {
		if m := &r.Members[i]; m.Doing == group.Awaited {
			missing = append(missing, m.String())
		}
	}
	for _, p := range r.Pending {
		missing = append(missing, "a new client that was given the member id "+p.Member)
	}
	return fmt.Sprintf("The group has been rebalancing for %s, because %s. %d of %s have joined; they wait for %s, %s at most, then go on without them.",
		r.formatSince(r.Began), r.rebalanceCause(), len(r.Members)+len(r.Pending)-len(missing), phrase.Quantity(len(r.Members)+len(r.Pending), "member"), phrase.ShortList(missing, ", "), r.formatDeadline(r.Until))
}

// reconcilingSummary returns the summary of a KIP-848 group whose members do not all have their partitions yet.
func (r *Report) reconcilingSummary() string {
	doing := map[group.Activity][]string{}
	for i := range r.Members {
		doing[r.Members[i].Doing] = append(doing[r.Members[i].Doing], r.Members[i].String())
	}
	var waits []string
	for _, of := range []struct {
		doing group.Activity
		words string
	}{{group.Revoking, "to give up partitions"}, {group.NotNotified, "to send a heartbeat"}, {group.Away, "to come back"}} {
		if names := doing[of.doing]; len(names) > 0 {
			waits = append(waits, "for "+phrase.ShortList(names, ", ")+" "+of.words)
		}
	}
	text := "It waits " + cmp.Or(strings.Join(waits, ", and "), "for the next heartbeats") + ". Partitions that stay with their owners are read meanwhile."
	if r.Began.IsZero() {
		return "The group is not complete. " + text
	}
	return fmt.Sprintf("The group has been rebalancing for %s, because %s. %s", r.formatSince(r.Began), r.rebalanceCause(), text)
}

func (r *Report) rebalanceCause() string {
	why := (&group.Rebalance{Causes: r.Causes}).Explain()
	return cmp.Or(why, "it was told to")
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
	return !m.Heard.IsZero() && r.Now.Sub(m.Heard) > millis(m.SessionTimeout)/2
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
	since := r.formatSince(m.Since)
	switch m.Doing {
	case group.Waiting:
		return fmt.Sprintf("%s joined %v ago and waits for the others", who, since)
	case group.Awaited:
		if m.Heard.After(r.Began) {
			return fmt.Sprintf("the others have waited for %s for %s: it sends heartbeats, so it runs, and is busy with the records of its last poll", who, since)
		}
		return fmt.Sprintf("the others have waited for %s for %s, and it was last heard from %s ago: it may be gone; its session ends in %s", who, since, r.formatSince(m.Heard),
			formatDuration(millis(m.SessionTimeout)-r.Now.Sub(m.Heard)))
	case group.Assigning:
		return fmt.Sprintf("%s has been assigning the partitions for %s", who, since)
	case group.Synced:
		return fmt.Sprintf("%s has waited for %s for the leader to assign the partitions", who, since)
	case group.Unsynced:
		return fmt.Sprintf("%s has joined but not yet asked for its partitions", who)
	case group.NotNotified:
		return fmt.Sprintf("%s has %s, and hears of the change at its next heartbeat; its last was %s ago", who, formatAssignment(m.Partitions), r.formatSince(m.Heard))
	case group.Revoking:
		return fmt.Sprintf("%s has had to give up %s for %s, and was last heard from %s ago; it keeps %s", who, formatAssignment(m.Moving), since, r.formatSince(m.Heard), formatAssignment(m.Partitions))
	case group.Expecting:
		return fmt.Sprintf("%s has %s, and has waited for %s for %s, which others give up", who, formatAssignment(m.Partitions), since, formatAssignment(m.Moving))
	case group.Away:
		return fmt.Sprintf("%s has left; %s wait for its return for another %s", who, formatAssignment(m.Partitions), formatDuration(millis(m.SessionTimeout)-r.Now.Sub(m.Heard)))
	}
	text := fmt.Sprintf("%s has %s", who, formatAssignment(m.Partitions))
	if !m.Heard.IsZero() {
		text += fmt.Sprintf(", heard from %s ago", r.formatSince(m.Heard))
	}
	return text
}

// formatAssignment formats partitions as in "orders 0-3, payments 1 3".
func formatAssignment(all []group.TopicPartitions) string {
	var parts []string
	for _, t := range all {
		parts = append(parts, t.Topic+" "+formatRanges(t.Partitions))
	}
	return cmp.Or(strings.Join(parts, ", "), "no partitions")
}

func formatRanges(partitions []int32) string {
	sorted := slices.Sorted(slices.Values(partitions))
	var parts []string
	for i := 0; i < len(sorted); {
		j := i
		for j+1 < len(sorted) && sorted[j+1] == sorted[j]+1 {
			j++
		}
		if text := fmt.Sprint(sorted[i]); i == j {
			parts = append(parts, text)
		} else {
			parts = append(parts, fmt.Sprintf("%s-%d", text, sorted[j]))
		}
		i = j + 1
	}
	return strings.Join(parts, " ")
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
			r.Committers = append(r.Committers, fmt.Sprintf("%s: once, %s ago", m, r.formatSince(m.LastCommit)))
		default:
			every := m.LastCommit.Sub(m.FirstCommit) / time.Duration(m.Commits-1)
			if every >= time.Second {
				every = every.Round(100 * time.Millisecond)
			} else {
				every = every.Round(time.Millisecond)
			}
			r.Committers = append(r.Committers, fmt.Sprintf("%s: %d times, every %v on average, last %s ago", m, m.Commits, every, r.formatSince(m.LastCommit)))
		}
	}
}

// slowPollThreshold is the time within which a healthy member normally rejoins: one poll and one heartbeat.
const slowPollThreshold = 10 * time.Second

// delaysRebalance reports whether a member is alive but has been holding up a rebalance for too long.
func (r *Report) delaysRebalance(m *group.MemberDescription) bool {
	return (m.Doing == group.Awaited || m.Doing == group.Revoking) && m.Heard.After(m.Since) && r.ago(m.Since) >= slowPollThreshold && (m.Doing == group.Awaited || !r.missedHeartbeat(m))
}

// advise adds a suggested fix for each problem it finds.
func (r *Report) advise() {
	add := func(format string, args ...any) { r.Advice = append(r.Advice, fmt.Sprintf(format, args...)) }
	if r.Occupied && !r.Held {
		add("stop the consumers that connect to your Kafka directly, or move them one by one: 'offset-sidecar adopt --check %s'", phrase.ShellQuote(r.Group))
	}
	if r.Trouble != "" {
		add("%s", r.Trouble)
	}
	r.explainTransactions(add)
	r.adviseOnMissing(add)
	r.adviseOnOutOfRange(add)
	r.adviseOnFrequentRebalances(add)
	r.adviseOnStatus(add)
	if r.NoLogin {
		add("the upstream cluster requires a login and the sidecar has none, so the group ignores its existing offsets and its " +
			"commits are not mirrored: set --upstream-config to a client properties file with a login")
	} else if r.Denied {
		add("the sidecar has no right to the group at your Kafka (READ): its offsets are kept only here; grant it to have them there, too")
	}
	for i := range r.Members {
		if m := &r.Members[i]; r.delaysRebalance(m) {
			add("%s polls too rarely, and the others wait: have it process less at a time (max.poll.records), or lower its max.poll.interval.ms (now %v)", m, millis(m.RebalanceTimeout))
		}
	}
	idle := 0
	for i := range r.Members {
		if m := &r.Members[i]; r.State == "Stable" && r.ProtocolType == "consumer" && len(m.Partitions) == 0 {
			idle++
		}
	}
	if idle > 0 && len(r.MissingTopics) == 0 {
		add("%s without partitions: there are fewer partitions than members; more partitions would keep all busy", phrase.Quantity(idle, "member"))
	}
}

// adviseOnFrequentRebalances adds advice about clients that repeatedly cause rebalances.
func (r *Report) adviseOnFrequentRebalances(add func(string, ...any)) {
	type trouble struct {
		who   string
		times int
		why   map[group.RebalanceReason]int
		since time.Time
		slow  bool  // it exceeded max.poll.interval.ms or the rebalance timeout
		limit int32 // its max.poll.interval.ms, if known
	}
	var all []*trouble
	for i, rebalance := range r.Rebalances {
		if r.Now.Sub(rebalance.Ended) > recentWindow && !(i == len(r.Rebalances)-1 && r.emptiedByPollTimeout()) {
			continue
		}
		for _, c := range rebalance.Causes {
			for _, m := range c.Members {
				i := slices.IndexFunc(all, func(t *trouble) bool { return t.who == m.String() })
				if i < 0 {
					i = len(all)
					all = append(all, &trouble{who: m.String(), why: map[group.RebalanceReason]int{}, since: rebalance.Ended})
				}
				all[i].times++
				all[i].why[c.Why]++
				all[i].slow = all[i].slow || c.Why == group.NotRejoined || c.Why == group.NotRevoked || m.PollInterval > 0
				all[i].limit = max(all[i].limit, m.PollInterval)
			}
		}
	}
	for _, t := range all {
		switch {
		case t.slow:
			adviseOnPollTimeout(t.who, t.limit, add)
		case t.why[group.SessionExpired]+t.why[group.MemberRestarted] >= 2:
			add("%s is lost again and again without leaving the group: see whether it crashes, is killed for its memory or pauses for longer than its session.timeout.ms%s", t.who, r.stuckOffsetsHint(t.since))
		case t.why[group.Joined] >= repeatThreshold && t.why[group.Left] >= repeatThreshold-1:
			add("%s leaves and comes back again and again: see its own log; usually its process restarts, or it exceeds max.poll.interval.ms%s", t.who, r.stuckOffsetsHint(t.since))
		case t.times >= repeatThreshold && t.why[group.Resubscribed] >= repeatThreshold:
			add("%s changes its subscription again and again: do consumers with this group.id want different topics?", t.who)
		}
	}
}

// stuckOffsetsHint names the offsets that have not advanced since then. One of those records may be crashing the
// consumer.
func (r *Report) stuckOffsetsHint(then time.Time) string {
	var at []string
	for i := range r.Offsets {
		if o := &r.Offsets[i]; o.Offset >= 0 && totalLag(o) > 0 && !o.Committed.After(then) {
			at = append(at, fmt.Sprintf("%d of %s", o.Offset, partitionName(o)))
		}
	}
	if len(at) == 0 {
		return ""
	}
	return ". It has not got beyond offset " + phrase.ShortList(at, ", ") + " since: perhaps it fails at that record"
}

func millis(ms int32) time.Duration { return time.Duration(ms) * time.Millisecond }
