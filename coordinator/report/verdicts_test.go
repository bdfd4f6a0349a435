package report

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// withLag sets up one partition with a status, whose offset is 11 minutes old.
func (r *Report) withLag(status string) {
	since := r.Now.Add(-11 * time.Minute)
	r.Offsets = []group.OffsetDescription{{
		Topic: "t", Offset: 100, Committed: since, Lag: new(int64(800)), Behind: new(660.0), Status: status, StatusSince: since,
	}}
}

func (r *Report) withoutMembers() {
	r.withLag("unread")
	r.State = "Empty"
	r.Members = nil
}

// withUnseenMember makes the group a relayed one, whose member c has not shown its id to this activation.
func (r *Report) withUnseenMember(activeFor time.Duration) {
	r.Home = "upstream"
	r.Reason = ReasonMembers
	r.ActiveSince = r.Now.Add(-activeFor)
	r.RelayedMembers = []string{"id-a", "id-b"}
	r.WasRelayedBefore = true
	r.findDirectMembers()
}

// withReplay makes the group catch up after a rewind. A request was rejected some time ago.
func (r *Report) withReplay(refusedAgo time.Duration) {
	r.withLag("moving")
	r.Offsets[0].Committed = r.Now
	r.Activity = &health.Activity{Backlog: true, Rates: &health.Rates{Consumed: 9, Produced: 5}, CatchUpSeconds: 200}
	r.Refusals = []Refusal{refusedAt(r.Now.Add(-refusedAgo), group.RejectNonMember)}

	at := r.Now.Add(-4 * time.Minute)
	rewind := group.Move{Topic: "t", From: 700, To: 0, Written: at.UnixMilli()}
	r.Events = []group.Event{{Action: group.SeekAction, At: at, Moves: []group.Move{rewind}}}
}

// withMembersBehind gives each member 10 records a second. The first falls behind.
func (r *Report) withMembersBehind(seconds ...float64) {
	for i, behind := range seconds {
		r.Offsets = append(r.Offsets, group.OffsetDescription{
			Topic: "t", Partition: int32(i), Offset: 100, Lag: new(int64(10 * behind)), Behind: &behind, Status: "moving",
		})
	}
	r.Offsets[0].Status = "behind"
	r.Activity = &health.Activity{Backlog: true, Rates: &health.Rates{Consumed: 25, Produced: 30}}
}

// withHotPartition gives t-0 100 records a second, and t-1 5.
func (r *Report) withHotPartition() {
	r.Offsets = []group.OffsetDescription{
		{Topic: "t", Offset: 100, Lag: new(int64(8087)), Behind: new(80.0), Status: "moving"},
		{Topic: "t", Partition: 1, Offset: 100, Lag: new(int64(65)), Behind: new(13.0), Status: "behind"},
	}
	r.Activity = &health.Activity{Backlog: true, Rates: &health.Rates{Consumed: 50, Produced: 105}}
}

var verdictCases = map[string]struct {
	change    func(r *Report)
	want, not string // "…" in want stands for any text
}{
	"a hot partition, beside one that falls behind": {func(r *Report) { r.withHotPartition() },
		"t-0 is a hot partition…8,087 unread records…pause --topic t:0 --execute…" +
			"--topic t:0 --by-key…--assume-paused…resume --topic t:0 --execute", "add consumers"},
	"a hot partition in a group that keeps up": {func(r *Report) {
		r.withHotPartition()
		r.Offsets[1].Status = "moving"
	}, "t-0 is a hot partition", "add consumers"},
	"a hot partition in a group that cannot be backfilled": {func(r *Report) {
		r.withHotPartition()
		r.Reason = ReasonTransactions
	}, "t-0 is a hot partition…spread their keys", "backfill"},
	"a backlog that has arrived at the usual rate": {func(r *Report) {
		r.withHotPartition()
		r.Offsets[0].Behind = new(800.0)
		r.Activity.Rates.Produced = 20
	}, "too slow", "is a hot partition"},

	"a backlog just after a failover": {func(r *Report) {
		r.withLag("")
		r.ActiveSince = r.Now.Add(-20 * time.Second)
	}, "being measured again", "is healthy"},
	"a backlog long after a failover": {func(r *Report) {
		r.withLag("")
		r.ActiveSince = r.Now.Add(-5 * time.Minute)
	}, "not known yet", "measured again"},

	"the consumers stopped before a failover": {func(r *Report) {
		r.withoutMembers()
		r.ActiveSince = r.Now.Add(-2 * time.Minute)
	}, "restart any that hangs", "delete"},
	"the last member's session expired": {func(r *Report) {
		r.withoutMembers()
		cause := group.Cause{Why: group.SessionExpired, Members: []group.MemberName{{Client: "c"}}}
		r.Rebalances = []group.Rebalance{{Ended: r.Now, Outcome: group.Emptied, Causes: []group.Cause{cause}}}
	}, "restart it if it hangs", "delete"},
	"the consumers were seen to stop": {func(r *Report) {
		r.withoutMembers()
		r.ActiveSince = r.Now.Add(-time.Hour)
	}, "groups delete", "hangs"},

	"a restarted consumer waits in its join": {func(r *Report) {
		r.State = "PreparingRebalance"
		r.withUnseenMember(4 * time.Minute)
	}, "Kafka is waiting for members", "bypass"},
	"a consumer has crashed just before a failover": {func(r *Report) {
		r.withUnseenMember(40 * time.Second)
	}, "The sidecars relay", "bypass"},
	"a consumer connects directly": {func(r *Report) {
		r.withUnseenMember(time.Minute)
	}, "c at 10.0.0.1 (bypasses", "b at 10.0.0.1 (bypasses"},

	"a replay after an old refusal": {func(r *Report) {
		r.withReplay(5 * time.Minute)
	}, "since the rewind at 15:00:05…is catching up…in about 3 minutes…A request from", "is healthy"},
	"a replay while a client is being refused": {func(r *Report) {
		r.withReplay(5 * time.Second)
	}, "A request from…is catching up", "is healthy"},
	"a backlog after a replay has ended": {func(r *Report) {
		r.withReplay(time.Hour)
		r.Offsets[0].Offset = 700
	}, "is catching up", "rewind"},

	"one member lags": {func(r *Report) {
		r.withMembersBehind(90, 3, 4)
	}, "Member a at 10.0.0.1 is too slow…90 seconds behind in t-0…compare a at", "consumers"},
	"one member lags, and its share of the traffic is small": {func(r *Report) {
		r.withMembersBehind(90, 3, 4)
		r.Offsets[0].Status = "moving"
	}, "Member a at 10.0.0.1 is too slow", "consumers"},
	"one member has most of the traffic": {func(r *Report) {
		r.withMembersBehind(90, 3, 4)
		r.Activity.Rates.Produced = 12
	}, "Member a at…More records arrive there…add partitions", "restart"},
	"all members lag": {func(r *Report) {
		r.withMembersBehind(90, 70, 80)
	}, "The group is too slow", "Member a"},

	"a new group's members keep leaving": {func(r *Report) {
		causes := []group.Cause{{Why: group.Joined, At: r.Now}, {Why: group.Left, At: r.Now}}
		r.Rebalances = slices.Repeat([]group.Rebalance{{Ended: r.Now, Causes: causes}}, 3)
	}, "lost 3 members, and has never committed…max.poll.interval.ms", "not known"},
	"a new group is rolled out on an empty topic": {func(r *Report) {
		causes := []group.Cause{{Why: group.Joined, At: r.Now}, {Why: group.Left, At: r.Now}}
		r.Rebalances = slices.Repeat([]group.Rebalance{{Ended: r.Now, Causes: causes}}, 3)
		r.Offsets = []group.OffsetDescription{{Topic: "t", Offset: -1, End: new(int64(0))}}
	}, "", "lost 3 members"},

	"a backlog without rates": {func(r *Report) {
		r.withLag("moving")
		r.Activity = &health.Activity{Backlog: true}
	}, "whether it will catch up is not known yet", "not catching up"},
	"a steady backlog": {func(r *Report) {
		r.withLag("moving")
		r.Activity = &health.Activity{Backlog: true, Rates: &health.Rates{Consumed: 5, Produced: 5}}
	}, "is not catching up", "not known"},
	"a backlog of hours": {func(r *Report) {
		r.withLag("moving")
		r.Offsets[0].Lag = new(int64(200_000))
		r.Activity = &health.Activity{Backlog: true, CatchUpSeconds: 7200}
	}, "docs/guides/backfill.md", "healthy"},
	"a backlog that is nearly done": {func(r *Report) {
		r.withLag("moving")
		r.Offsets[0].Lag = new(int64(200_000))
		r.Activity = &health.Activity{Backlog: true, CatchUpSeconds: 20}
	}, "has a backlog", "backfill"},

	"a stopped group's offset is before the log": {func(r *Report) {
		r.withoutMembers()
		r.Offsets[0].Start = new(int64(500))
	}, "auto.offset.reset=latest will skip…seek --topic t:0 --to earliest --execute orders'…start the group's", "--live"},
	"some offsets of a running group are": {func(r *Report) {
		start := new(int64(500))
		r.Offsets = []group.OffsetDescription{
			{Topic: "t", Partition: 0, Offset: 100, Start: start},
			{Topic: "t", Partition: 1, Offset: 500, Start: start},
			{Topic: "t", Partition: 2, Offset: 499, Start: start},
			{Topic: "u", Partition: 0, Offset: 0, Start: start},
		}
	}, "seek --topic t:0,2 --topic u:0 --to earliest --live", "stop the consumers"},
}

func TestVerdictsClaimOnlyWhatIsKnown(t *testing.T) {
	for name, test := range verdictCases {
		got := reported(func(r *Report, _ time.Time) { test.change(r) })
		want := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(test.want), "…", "(?s:.*)"))
		if !want.MatchString(got) || strings.Contains(got, test.not) {
			t.Errorf("%s: want %q, and not %q, in:\n%s", name, test.want, test.not, got)
		}
	}
}

func TestListAfterFailoverRanksBacklogsAboveHealthyGroups(t *testing.T) {
	now := time.Date(2030, 1, 2, 15, 4, 5, 0, time.UTC)
	list := &List{ActiveSince: now.Add(-20 * time.Second)}
	scanned := &health.Groups{}
	add := func(name string, status health.Status, records int64, seconds float64) {
		topics := []health.GroupTopic{{LagKnown: true, Lag: records, SecondsMax: seconds}}
		scanned.Groups = append(scanned.Groups, health.Group{Name: name, Progress: status, Topics: topics})
		list.Groups = append(list.Groups, GroupSummary{Summary: group.Summary{Group: name}})
	}
	add("busy", health.StatusMoving, 90_000, 2)
	add("far", health.StatusUnknown, 3000, 300)
	add("further", health.StatusUnknown, 6600, 660)
	add("new", health.StatusUnknown, 5, 1)
	add("slow", health.StatusBehind, 10, 40)

	list.addScan(scanned, now)
	slices.SortFunc(list.Groups, func(a, b GroupSummary) int { return WorstFirst(&a, &b) })

	var names []string
	for _, g := range list.Groups {
		names = append(names, g.Group)
	}
	if got := strings.Join(names, " "); got != "slow further far busy new" || !list.Measuring {
		t.Errorf("the order is %q, and Measuring is %v", got, list.Measuring)
	}
}
