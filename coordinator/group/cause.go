package group

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
)

const (
	maxListedNames = 5   // members that a cause names; the others are only counted
	maxReasonBytes = 200 // bytes kept of a client's reason

	slowJoinMillis = 5000 // a shorter wait for the last member is not mentioned: a client may notice a rebalance only after 3 s
)

// Why is the reason why members had to join again, or why the next generation has other members. Its text never changes.
type Why string

// All reasons.
const (
	Joined          Why = "joined"           // a new member
	Left            Why = "left"             // by its own request, or an admin's
	SessionExpired  Why = "session_expired"  // no heartbeat for session.timeout.ms
	NotRejoined     Why = "not_rejoined"     // it did not join again in time, though others had to
	NotSynced       Why = "not_synced"       // it joined, and never asked for its assignment
	NewMemberGone   Why = "new_member_gone"  // its first join waited too long (KAFKA-7610)
	Resubscribed    Why = "resubscribed"     // it wants other topics
	GaveUp          Why = "gave_up"          // a cooperative member has given up partitions for others (KIP-429)
	MetadataChanged Why = "metadata_changed" // its metadata differs otherwise
	LeaderRejoined  Why = "leader_rejoined"  // with unchanged metadata: its topics have other partitions
	StaticReplaced  Why = "static_replaced"  // a static member was restarted
	GroupFull       Why = "group_full"       // there is no room for it (group.max.size)
	AssignmentLarge Why = "assignment_large" // the leader's assignment fits into no record
	TakenOver       Why = "taken_over"       // it began under another coordinator, which knew the reason
	CameBack        Why = "came_back"        // its client was restarted, and its place could not simply be kept
	NotRevoked      Why = "not_revoked"      // it did not give up partitions in time (KIP-848)
	TopicsChanged   Why = "topics_changed"   // topics or partitions have appeared or gone (KIP-848)
)

// MemberName identifies a member.
type MemberName struct {
	ID       string `json:"member"`
	Instance string `json:"instance,omitempty"` // of a static member
	Client   string `json:"client_id"`
	Host     string `json:"host"`
	Reason   string `json:"reason,omitempty"` // why it joined or left, in the client's own words (KIP-800)
	// Its max.poll.interval.ms, if it left because that was over: Java clients say so, and others leave without a word.
	PollInterval int32 `json:"max_poll_interval_ms,omitempty"`
}

// Cause is an event that concerns one or more members.
type Cause struct {
	Why     Why          `json:"why"`
	At      time.Time    `json:"at"`                   // the first event
	Timeout int32        `json:"timeout_ms,omitempty"` // the longest time-out exceeded
	Count   int          `json:"count"`
	Members []MemberName `json:"members"` // the first few
}

// Outcome is how a rebalance ended.
type Outcome string

// The outcomes.
const (
	Assigned    Outcome = "assigned"    // all have their assignments: the group is Stable
	Emptied     Outcome = "emptied"     // no members were left
	Interrupted Outcome = "interrupted" // another began before there were assignments
)

// Rebalance describes a rebalance that has ended. Causes are in order: the first began it, the others came before all had joined.
type Rebalance struct {
	Group      string    `json:"group"`
	Type       string    `json:"group_type"` // classic or consumer
	Generation int32     `json:"generation"` // its result; with the consumer protocol, the group's epoch
	Outcome    Outcome   `json:"outcome"`
	Causes     []Cause   `json:"causes"`
	Members    int       `json:"members"` // of the generation
	Assignor   string    `json:"assignor,omitempty"`
	Began      time.Time `json:"began"`  // members have to join again
	Joined     time.Time `json:"joined"` // all have, or their time is up; now the leader assigns
	Ended      time.Time `json:"ended"`
	// Last is the last of several members to join, and LastMillis its delay after the beginning. A group's first
	// rebalance has neither, as it waits in any case.
	Last       *MemberName `json:"last,omitempty"`
	LastMillis int64       `json:"last_ms,omitempty"`
	Because    string      `json:"because,omitempty"` // Why, filled in for reports
}

// String names a member for humans.
func (n MemberName) String() string {
	text := Readable(n.Client)
	if n.Instance != "" {
		text = "static member " + Readable(n.Instance)
	} else if text == "" {
		text = Readable(n.ID)
	}
	return text + " at " + Readable(n.Host)
}

// Readable makes text from clients safe to display.
func Readable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(text, "?"))
}

// causeFormats describe the causes; %s is the members, %v the time-out.
var causeFormats = map[Why]string{
	Joined:          "%s joined",
	Left:            "%s left",
	SessionExpired:  "%s sent no heartbeat for %v (session.timeout.ms)",
	NotRejoined:     "%s did not join again within %v (max.poll.interval.ms or rebalance time-out)",
	NotSynced:       "%s joined and did not ask for its partitions within %v",
	NewMemberGone:   "%s was new and waited too long",
	Resubscribed:    "%s subscribed to other topics",
	GaveUp:          "%s gave up partitions, which others get now (cooperative rebalancing)",
	MetadataChanged: "%s joined again with other metadata",
	LeaderRejoined:  "%s joined again as the leader, which it does when the partitions of a topic have changed",
	StaticReplaced:  "%s was restarted",
	GroupFull:       "there was no room for %s (--group-max-size)",
	AssignmentLarge: "%s made an assignment that is too large",
	TakenOver:       "it had begun when another sidecar was active",
	CameBack:        "%s was restarted without leaving the group",
	NotRevoked:      "%s did not give up partitions within %v (max.poll.interval.ms)",
	TopicsChanged:   "topics or partitions that it subscribes to have appeared or gone",
}

// String gives the cause in words.
func (c Cause) String() string {
	var names []string
	for _, m := range c.Members {
		name := m.String()
		if m.Reason != "" && c.Why != Joined { // the reasons of new members do not matter
			name += fmt.Sprintf(" (%q)", m.Reason)
		} else if m.PollInterval > 0 {
			name += fmt.Sprintf(" (which had probably not polled for %v, its max.poll.interval.ms)", duration(m.PollInterval))
		}
		names = append(names, name)
	}
	if more := c.Count - len(names); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	who := cmp.Or(strings.Join(names, ", "), "all members")
	if i := len(names) - 1; i > 0 {
		who = strings.Join(names[:i], ", ") + " and " + names[i]
	}
	text := strings.Replace(causeFormats[c.Why], "%v", duration(c.Timeout).String(), 1)
	return strings.Replace(text, "%s", who, 1)
}

// Why says in words why the group rebalanced, and for which member it waited.
func (r *Rebalance) Why() string {
	var parts []string
	for _, c := range r.Causes {
		parts = append(parts, c.String())
	}
	if r.Last != nil && r.LastMillis >= slowJoinMillis {
		parts = append(parts, fmt.Sprintf("%s was the last to join, after %v", r.Last, time.Duration(r.LastMillis)*time.Millisecond))
	}
	return strings.Join(parts, "; ")
}

// addCause notes an event, and its member if there is one. It gives the member's name in the cause, nil if that only counts it.
func (of *machineBase) addCause(s *State, why Why, who *identity, timeout time.Duration, reason *string) *MemberName {
	i := slices.IndexFunc(of.causes, func(x Cause) bool { return x.Why == why })
	if i < 0 {
		i = len(of.causes)
		of.causes = append(of.causes, Cause{Why: why, At: s.now, Members: []MemberName{}})
	}
	x := &of.causes[i]
	x.Timeout = max(x.Timeout, millis(timeout))
	if who == nil {
		return nil
	}
	if x.Count++; len(x.Members) == maxListedNames {
		return nil
	}
	name := who.name()
	if reason != nil {
		name.Reason = Readable((*reason)[:min(len(*reason), maxReasonBytes)])
	}
	x.Members = append(x.Members, name)
	return &x.Members[len(x.Members)-1]
}

func (i *identity) name() MemberName {
	name := MemberName{ID: i.id, Client: i.clientID, Host: strings.TrimPrefix(i.clientHost, "/")}
	if i.instance != nil {
		name.Instance = *i.instance
	}
	return name
}

// beginRebalance ends the current rebalance, and begins the next.
func (of *machineBase) beginRebalance(s *State) {
	of.endRebalance(s, Interrupted)
	of.rebalance = &Rebalance{Group: of.group.id, Began: s.now}
}

// interruptRebalance ends the current rebalance, if there is one: the group gets another kind.
func (of *machineBase) interruptRebalance(s *State) {
	if r := of.rebalance; r != nil {
		f := of.impl.info()
		r.Generation, r.Members, r.Causes = f.generation, f.members, append(r.Causes, of.causes...)
		of.endRebalance(s, Interrupted)
	}
}

// endRebalance hands out the data on the current rebalance, if there is one.
func (of *machineBase) endRebalance(s *State, how Outcome) {
	r := of.rebalance
	if r == nil {
		return
	}
	of.rebalance = nil
	f := of.impl.info()
	r.Outcome, r.Ended, r.Assignor, r.Type = how, s.now, f.protocol, f.groupType
	s.eff.Rebalances = append(s.eff.Rebalances, *r)
}
