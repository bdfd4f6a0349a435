package groups

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

type commits [][3]int64 // partition, offset and Unix time, newest first; the plan is for time 100

func planOf(all commits, upstream bool) *undoPlan {
	history := &lag.CommitHistory{Upstream: upstream}
	for _, c := range all {
		history.Commits = append(history.Commits,
			group.Commit{Topic: "t", Partition: int32(c[0]), Offset: c[1], At: time.Unix(c[2], 0)})
	}
	return planFromSidecars(history, &historyQuery{target: group.Target{Partition: -1}}, time.Unix(100, 0))
}

func TestUndoTakesKafkasHistoryOnlyIfItKnowsMore(t *testing.T) {
	for name, c := range map[string]struct {
		sidecars, kafka commits
		upstream, want  bool
	}{
		"the same":                 {commits{{0, 5, 50}}, commits{{0, 5, 55}}, false, false},
		"lost disk":                {commits{{0, 9, 150}}, commits{{0, 5, 50}}, false, true},
		"old tombstone in Kafka":   {commits{{0, 9, 90}}, commits{{0, 5, 50}, {1, -1, 10}}, false, false},
		"thinned":                  {commits{{0, 9, 150}, {0, 2, 20}}, commits{{0, 5, 90}}, false, true},
		"rewound directly":         {commits{{0, 9, 20}, {0, 2, 10}}, commits{{0, 2, 90}}, false, true},
		"mirror lags":              {commits{{0, 9, 90}}, commits{{0, 5, 50}}, false, false},
		"Kafka's clock is behind":  {commits{{0, 9, 101}, {0, 5, 50}}, commits{{0, 9, 100}}, false, false},
		"rewind was not mirrored":  {commits{{0, 1, 90}}, commits{{0, 5, 50}, {1, 5, 50}}, false, false},
		"one partition compacted":  {commits{{0, 2, 20}, {1, 2, 20}}, commits{{0, 5, 90}}, false, false},
		"compacted after handover": {commits{{0, 2, 20}}, commits{{0, 9, 150}}, true, true},
		"before the handover":      {commits{{0, 5, 120}, {0, 2, 20}}, commits{{0, 9, 150}}, true, false},
	} {
		if got := planOf(c.kafka, false).improvesOn(planOf(c.sidecars, c.upstream)); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestUndoNeverRestoresAnOffsetThatHadBeenRewound(t *testing.T) {
	for name, c := range map[string]struct {
		sidecars, kafka   commits
		upstream          bool
		restored, skipped string
	}{
		"mirror lags":                 {commits{{0, 9, 90}}, commits{{0, 5, 91}}, false, "0:9", ""},
		"Kafka lacks a partition":     {commits{{0, 9, 20}, {1, 2, 20}}, commits{{0, 5, 90}}, false, "1:2", "t-0"},
		"deleted in Kafka":            {commits{{0, 9, 20}, {1, 2, 20}}, commits{{0, -1, 90}}, false, "1:2", "t-0"},
		"only Kafka has a partition":  {commits{{0, 1, 90}}, commits{{0, 5, 50}, {1, 5, 50}}, false, "0:1", "t-1"},
		"each has a rewind":           {commits{{1, 1, 90}, {0, 9, 20}}, commits{{0, 5, 90}, {1, 5, 50}}, false, "1:1", "t-0"},
		"before a handover":           {commits{{0, 1, 90}}, commits{{0, 1, 110}, {0, 5, 50}}, true, "", "t-0"},
		"late copy":                   {commits{{0, 1, 90}, {0, 9, 89}}, commits{{0, 9, 92}}, false, "0:1", ""},
		"late copy before a handover": {commits{{0, 1, 90}, {0, 9, 89}}, commits{{0, 9, 92}}, true, "", "t-0"},
	} {
		var skips skipped
		wanted, _ := choosePlan(planOf(c.sidecars, c.upstream), planOf(c.kafka, false)).positions("g", &skips)
		var restored, reported string
		for _, w := range wanted {
			restored += fmt.Sprint(w.Partition, ":", w.Offset)
		}
		for _, s := range skips {
			reported += strings.Join(s.partitions, " ")
		}
		if restored != c.restored || reported != c.skipped {
			t.Errorf("%s: restored %q and skipped %q", name, restored, reported)
		}
	}
}

func TestUndoNamesTheHistoryThatHasALeftOutCommit(t *testing.T) {
	for other, plan := range map[string]*undoPlan{"kafka": planOf(nil, false), "sidecars": {}} {
		var skips skipped
		plan.leftOut = []group.Partition{{Topic: "t"}}
		if plan.positions("g", &skips); len(skips) != 1 || !strings.HasSuffix(skips[0].why, "--source "+other) {
			t.Errorf("want a hint at %s, got %v", other, skips)
		}
	}
}

func TestUndoNeedsKafkasHistoryForATimeAfterAHandover(t *testing.T) {
	denied := errors.New("denied")
	if _, err := planOf(commits{{0, 9, 20}}, true).withoutKafka(denied); !errors.Is(err, denied) {
		t.Errorf("after the handover: %v", err)
	}
	if _, err := planOf(commits{{0, 12, 120}, {0, 9, 20}}, true).withoutKafka(denied); err != nil {
		t.Errorf("before the handover: %v", err)
	}
}

// Without its id, an offset would be restored in a recreated topic.
func TestKafkasPlanKeepsTheSidecarsTopicIDs(t *testing.T) {
	sidecars := planOf(commits{{0, 1, 150}, {0, 2, 20}}, false)
	sidecars.local.Commits[0].TopicID, sidecars.local.Commits[1].TopicID = []byte("new"), []byte("old")
	plan := choosePlan(sidecars, planOf(commits{{0, 5, 90}, {1, 5, 90}}, false))
	for i := range int32(2) {
		if got := plan.Commits[group.Partition{Topic: "t", Index: i}]; got.Offset != 5 || string(got.TopicID) != "old" {
			t.Errorf("got %+v", got)
		}
	}
}

func TestNewPartitionIsNotTakenForACompactedOne(t *testing.T) {
	for historyStart, want := range map[int64]bool{20: false, 120: true} {
		kafka := planOf(commits{{1, 7, 150}, {0, 5, 90}}, false)
		kafka.Compacted = true
		if got := choosePlan(planOf(commits{{1, 7, 150}, {0, 2, historyStart}}, false), kafka); got != kafka || got.Compacted != want {
			t.Errorf("with a history from %d, got %+v", historyStart, got)
		}
	}
}
