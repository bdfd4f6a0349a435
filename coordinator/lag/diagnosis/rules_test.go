package diagnosis

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/health"
)

const sec = time.Second

// The rules' sentences are enough to predict each row. Unless a row says otherwise, the partition has an offset and lag,
// no scan has fetched its next record, it has no owner, and neither its trend nor the group's pace is measured.
var examples = []struct {
	story     string
	situation Situation
	want      Verdict
}{
	{"an operator pauses a stalled partition",
		Situation{Paused: true, Owner: Proven, Next: Readable, Alarm: health.StatusStalled},
		Verdict{Paused, health.StatusPaused}},
	{"an operator pauses a partition without lag",
		Situation{Paused: true, Next: Nothing},
		Verdict{Paused, health.StatusPaused}},

	{"a consumer reads records as they arrive",
		Situation{Owner: Proven, Next: Nothing, ConsumedRecently: true},
		Verdict{CaughtUp, health.StatusMoving}},
	{"a stopped group has read everything",
		Situation{Next: Nothing, Unowned: 900 * sec},
		Verdict{CaughtUp, health.StatusIdle}},
	{"a consumer commits the last record's offset",
		Situation{Owner: Proven, Next: LastRecord, Stuck: 900 * sec},
		Verdict{CaughtUp, health.StatusIdle}},
	{"that consumer has stopped",
		Situation{Next: LastRecord, Stuck: 900 * sec, Unowned: 100 * sec},
		Verdict{Unread, health.StatusUnread}},

	{"a seek withholds a partition with lag",
		Situation{Seeking: true},
		Verdict{Seeking, health.StatusMoving}},
	{"a seek withholds a partition without lag",
		Situation{Seeking: true, Next: Nothing},
		Verdict{CaughtUp, health.StatusIdle}},

	{"a producer leaves its transaction open",
		Situation{Owner: Proven, Next: InTransaction, Stuck: 900 * sec},
		Verdict{Transaction, health.StatusBehind}},
	{"nobody waits for that transaction",
		Situation{Next: InTransaction, Stuck: 900 * sec, Unowned: 900 * sec},
		Verdict{Unread, health.StatusUnread}},

	{"a limited consumer fills a large batch",
		Situation{Limited: true, Owner: Proven, Next: Readable, Stuck: 900 * sec, Alarm: health.StatusStalled},
		Verdict{Limited, health.StatusMoving}},
	{"more arrives than the limit allows",
		Situation{Limited: true, Owner: Proven, Next: Readable, Pace: FallingBehind},
		Verdict{Limited, health.StatusBehind}},
	{"a limited group has lost its consumers",
		Situation{Limited: true, Next: Readable, Stuck: 900 * sec, Unowned: 900 * sec},
		Verdict{Unread, health.StatusUnread}},

	{"a slow consumer commits",
		Situation{Owner: Proven, Moved: true, Trend: FallingBehind},
		Verdict{Moved, health.StatusBehind}},
	{"a consumer with manual assignment commits",
		Situation{Moved: true, Unowned: 900 * sec, Trend: KeepingUp},
		Verdict{Moved, health.StatusMoving}},
	{"a consumer commits in a backlog, just after a failover",
		Situation{Owner: Proven, Moved: true},
		Verdict{Moved, health.StatusUnknown}},

	{"a consumer keeps exiting on one record",
		Situation{Owner: Unproven, OwnersLost: 2, SinceLoss: 10 * sec, Stuck: 60 * sec},
		Verdict{CrashLoop, health.StatusStalled}},
	{"it closes as it exits, so that scans find no owner",
		Situation{OwnersLost: 12, SinceLoss: 10 * sec, Unowned: 10 * sec, Stuck: 180 * sec},
		Verdict{CrashLoop, health.StatusStalled}},
	{"it crashes on the last record",
		Situation{Owner: Unproven, Next: LastRecord, OwnersLost: 2, SinceLoss: 10 * sec, Stuck: 60 * sec},
		Verdict{CrashLoop, health.StatusStalled}},
	{"it has only just begun to crash",
		Situation{Owner: Unproven, OwnersLost: 2, SinceLoss: 10 * sec, Stuck: 59 * sec},
		Verdict{NoEvidence, health.StatusUnknown}},
	{"it was restarted only once",
		Situation{Owner: Unproven, OwnersLost: 1, SinceLoss: 10 * sec, Stuck: 60 * sec},
		Verdict{NoEvidence, health.StatusUnknown}},
	{"it is no longer restarted",
		Situation{OwnersLost: 12, SinceLoss: 100 * sec, Unowned: 100 * sec, Stuck: 300 * sec, Alarm: health.StatusStalled},
		Verdict{Unread, health.StatusUnread}},

	{"a fast consumer drains another partition first",
		Situation{Owner: Proven, Next: Readable, BusyElsewhere: true, Stuck: 900 * sec, Pace: KeepingUp},
		Verdict{Queued, health.StatusMoving}},
	{"a slow consumer does so",
		Situation{Owner: Proven, Next: Readable, BusyElsewhere: true, Stuck: 900 * sec, Pace: FallingBehind},
		Verdict{Queued, health.StatusBehind}},
	{"a restarted consumer catches up everywhere but at the bad record",
		Situation{Owner: Proven, Next: Readable, BusyElsewhere: true, FollowsOverdue: true, Alarm: health.StatusStalled},
		Verdict{Stalled, health.StatusStalled}},

	{"a consumer has not committed for 29 s",
		Situation{Owner: Proven, Next: Readable, Wait: 29 * sec, Trend: KeepingUp},
		Verdict{BetweenCommits, health.StatusMoving}},
	{"it has not for 30 s",
		Situation{Owner: Proven, Next: Readable, Wait: 30 * sec, Trend: KeepingUp},
		Verdict{Overdue, health.StatusUnknown}},
	{"it has not for 60 s",
		Situation{Owner: Proven, Next: Readable, Wait: 60 * sec},
		Verdict{Stalled, health.StatusStalled}},
	{"its lag may be only transaction markers",
		Situation{Owner: Proven, Next: Unchecked, Wait: 900 * sec},
		Verdict{NoEvidence, health.StatusUnknown}},

	{"a consumer that commits every 90 s skips one commit",
		Situation{Owner: Proven, Next: Readable, Wait: 179 * sec, UsualWait: 90 * sec, Trend: KeepingUp},
		Verdict{BetweenCommits, health.StatusMoving}},
	{"it skips two",
		Situation{Owner: Proven, Next: Readable, Wait: 180 * sec, UsualWait: 90 * sec, Trend: KeepingUp},
		Verdict{Stalled, health.StatusStalled}},

	{"a new member fills its first batch",
		Situation{Owner: Unproven, Next: Readable, Wait: 99 * sec, Trend: KeepingUp},
		Verdict{NoEvidence, health.StatusUnknown}},
	{"it takes 100 s",
		Situation{Owner: Unproven, Next: Readable, Wait: 100 * sec},
		Verdict{Uncommitted, health.StatusUncommitted}},
	{"its predecessor took as long",
		Situation{Owner: Unproven, Next: Readable, Wait: 100 * sec, UsualWait: 100 * sec},
		Verdict{NoEvidence, health.StatusUnknown}},
	{"a member that never commits is restarted",
		Situation{Owner: Unproven, Next: NoOffset, Alarm: health.StatusUncommitted},
		Verdict{Uncommitted, health.StatusUncommitted}},

	{"a healthy consumer has just left",
		Situation{Unowned: 10 * sec, Stuck: 10 * sec, Trend: KeepingUp},
		Verdict{BetweenCommits, health.StatusMoving}},
	{"it has been gone for 30 s",
		Situation{Unowned: 30 * sec, Stuck: 30 * sec, Trend: KeepingUp},
		Verdict{NoEvidence, health.StatusUnknown}},
	{"it has been gone for 100 s",
		Situation{Unowned: 100 * sec, Stuck: 100 * sec},
		Verdict{Unread, health.StatusUnread}},
	{"it is back",
		Situation{Owner: Unproven, Next: Readable, Stuck: 900 * sec, Alarm: health.StatusUnread},
		Verdict{NoEvidence, health.StatusUnknown}},
	{"a record has just arrived for a stopped group",
		Situation{Unowned: 900 * sec, Stuck: 40 * sec},
		Verdict{NoEvidence, health.StatusUnknown}},
	{"a hung consumer has dropped out",
		Situation{Unowned: 99 * sec, Stuck: 400 * sec, Alarm: health.StatusStalled},
		Verdict{OwnerGone, health.StatusStalled}},
	{"a job with manual assignment runs every five minutes",
		Situation{Unowned: 900 * sec, Stuck: 290 * sec, UsualWait: 300 * sec, Trend: KeepingUp},
		Verdict{BetweenCommits, health.StatusMoving}},
}

func TestRules(t *testing.T) {
	hasExample := map[Rule]bool{}
	for _, example := range examples {
		hasExample[example.want.Rule] = true
		example.situation.Thresholds = Defaults

		before := example.situation
		got := Judge(&example.situation)
		if got != example.want {
			t.Errorf("%s: %q by the rule %q, want %q by %q",
				example.story, got.Status, Rules[got.Rule].Name, example.want.Status, Rules[example.want.Rule].Name)
		}
		if example.situation != before {
			t.Errorf("%s: judging has changed the situation", example.story)
		}
	}

	for i, rule := range Rules {
		if !hasExample[Rule(i)] {
			t.Errorf("the rule %q has no example", rule.Name)
		}
	}
}

func TestManualShowsTheRules(t *testing.T) {
	const page = "docs/internals/status-rules.md"
	manual, err := os.ReadFile("../../../" + page)
	if err != nil {
		t.Fatal(err)
	}

	var want strings.Builder
	for i, rule := range Rules {
		fmt.Fprintf(&want, "%d. **%s.** %s\n", i+1, rule.Name, rule.Sentence)
	}
	want.WriteString("\nThe rules use these terms:\n\n")
	for _, term := range Terms {
		fmt.Fprintf(&want, "- %s\n", term)
	}

	unwrap := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	if !strings.Contains(unwrap(string(manual)), unwrap(want.String())) {
		t.Errorf("%s should have this text, wrapped in any way:\n\n%s", page, &want)
	}
}
