package timeline

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// commits lists partition, offset, Unix time and optionally imported, newest first. Plans are for the time 100.
type commits [][4]int64

const imported = 1

func historyOf(all commits) *lag.CommitHistory {
	history := &lag.CommitHistory{Now: time.Unix(200, 0)}
	for _, c := range all {
		history.Commits = append(history.Commits, group.Commit{
			Topic: "t", Partition: int32(c[0]), Offset: c[1], At: time.Unix(c[2], 0), Imported: c[3] == imported,
		})
	}
	return history
}

// planOf returns the plan for a mirrored group. Kafka's history is compacted, or unreadable if it is nil.
func planOf(sidecars, kafka commits, prepare func(*Histories)) *Plan {
	then := time.Unix(100, 0)
	h := Histories{Sidecars: historyOf(sidecars), Current: map[group.Partition]int64{}}
	for _, c := range h.Sidecars.AsOf(h.Sidecars.Now) {
		h.Current[c.TopicPartition()] = c.Offset
	}
	if prepare != nil {
		prepare(&h)
	}
	if kafka != nil {
		h.Kafka, _ = ReadKafka(snapshotsOf(historyOf(kafka), true), h.Sidecars, then)
	}
	return PlanUndo(h, UndoOptions{Time: then})
}

// snapshotsOf stands in for the reader of Kafka's history.
func snapshotsOf(kafka *lag.CommitHistory, isCompacted bool) SnapshotFunc {
	return func(then time.Time, visit func(group.Commit)) (*Snapshot, error) {
		s := &Snapshot{
			Commits: map[group.Partition]group.Commit{}, Missing: map[group.Partition]time.Time{},
			Deleted: map[string]bool{}, Compacted: isCompacted,
		}
		for _, c := range kafka.Commits {
			visit(c)
			s.Missing[c.TopicPartition()] = c.At
			if c.Offset == none && c.At.After(then) {
				s.Deleted[c.Topic] = true
			}
		}
		for _, c := range kafka.AsOf(then) {
			s.Commits[c.TopicPartition()] = c
			delete(s.Missing, c.TopicPartition())
		}
		return s, nil
	}
}

func handedOver(h *Histories)   { h.Sidecars.Upstream = true }
func anHourLater(h *Histories)  { h.Sidecars.Now = h.Sidecars.Now.Add(time.Hour) }
func movedInKafka(h *Histories) { h.Current[group.Partition{Topic: "t"}] = 77 }

func transactional(h *Histories) {
	h.Sidecars.Upstream = true
	h.Sidecars.Transactional = true
}

// undoCases has plans by name. want lists the restored PARTITION:OFFSET, and then the partitions in doubt.
type undoCases map[string]struct {
	sidecars, kafka commits
	prepare         func(*Histories)
	want            string
}

func (cases undoCases) check(t *testing.T) {
	t.Helper()
	for name, c := range cases {
		plan := planOf(c.sidecars, c.kafka, c.prepare)

		var results []string
		for _, p := range plan.Partitions(InSidecars, InKafka) {
			if past := plan.Offsets[p]; past.IsRestorable() {
				results = append(results, fmt.Sprint(p.Index, ":", past.Offset))
			}
		}
		for _, p := range plan.Partitions(InGap, Compacted, InDeletedTopic) {
			results = append(results, fmt.Sprint("t-", p.Index))
		}
		if got := strings.Join(results, " "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestUndoTakesKafkasHistoryOnlyIfItKnowsMore(t *testing.T) {
	undoCases{
		"the same":                {commits{{0, 5, 50}}, commits{{0, 5, 55}}, nil, "0:5"},
		"lost disk":               {commits{{0, 9, 150}}, commits{{0, 5, 50}}, nil, "0:5"},
		"old tombstone":           {commits{{0, 9, 90}}, commits{{0, 5, 50}, {1, -1, 10}}, nil, "0:9"},
		"thinned":                 {commits{{0, 9, 150}, {0, 2, 20}}, commits{{0, 5, 90}}, nil, "0:2"},
		"mirror lags":             {commits{{0, 9, 90}}, commits{{0, 5, 91}}, nil, "0:9"},
		"Kafka's clock is behind": {commits{{0, 9, 101}, {0, 5, 50}}, commits{{0, 9, 100}}, nil, "0:5"},
		"one partition compacted": {commits{{0, 2, 20}, {1, 2, 20}}, commits{{0, 5, 90}}, nil, "0:2 1:2"},
		"before the handover":     {commits{{0, 5, 120}, {0, 2, 20}}, commits{{0, 9, 150}}, handedOver, "0:2"},
		"transaction not copied":  {commits{{0, 9, 101}, {0, 5, 99}}, commits{{0, 9, 100}}, transactional, "0:9"},
	}.check(t)
}

func TestUndoSkipsNothingIfTheBrokersClockIsOff(t *testing.T) {
	gap := commits{{0, 12, 190}, {0, 11, 180, imported}, {0, 2, 20}}
	rewound := commits{{0, 9, 150}, {0, 3, 85}, {0, 50, 80}}
	undoCases{
		"the clocks agree":  {gap, commits{{0, 12, 192}, {0, 7, 95}, {0, 5, 60}}, nil, "0:7"},
		"behind":            {gap, commits{{0, 12, 160}, {0, 7, 95}, {0, 5, 60}}, nil, "0:5"},
		"behind, compacted": {gap, commits{{0, 12, 160}, {0, 7, 95}}, nil, "t-0"},
		"behind, rewound":   {gap, commits{{0, 12, 160}, {0, 7, 95}, {0, 1, 68}, {0, 5, 60}}, nil, "0:1"},
		"ahead, rewound":    {gap, commits{{0, 12, 220}, {0, 1, 125}, {0, 7, 95}}, nil, "0:1"},
		"ahead, covered":    {rewound, commits{{0, 49, 98}}, nil, "0:3"},
	}.check(t)
}

func TestUndoNeverRestoresAnOffsetThatHadBeenRewound(t *testing.T) {
	undoCases{
		"rewound directly":        {commits{{0, 9, 20}, {0, 2, 10}}, commits{{0, 2, 90}}, nil, "0:2"},
		"Kafka lacks a partition": {commits{{0, 9, 20}, {1, 2, 20}}, commits{{0, 5, 90}}, nil, "0:5 1:2"},
		"deleted in Kafka":        {commits{{0, 9, 20}, {1, 2, 20}}, commits{{0, -1, 90}}, nil, "1:2"},
		"rewind was not mirrored": {commits{{0, 1, 90}}, commits{{0, 5, 50}, {1, 5, 50}}, nil, "0:1 1:5"},
		"each has a rewind":       {commits{{1, 1, 90}, {0, 9, 20}}, commits{{0, 5, 90}, {1, 5, 50}}, nil, "0:5 1:1"},
		"before a handover":       {commits{{0, 1, 90}}, commits{{0, 1, 110}, {0, 5, 50}}, handedOver, "0:1"},
		"late copy":               {commits{{0, 1, 90}, {0, 9, 89}}, commits{{0, 9, 92}}, nil, "0:1"},
		"late copy, gap":          {commits{{0, 4, 150, imported}, {0, 1, 90}, {0, 9, 89}}, commits{{0, 9, 92}}, nil, "0:1"},
		"late copy, handover":     {commits{{0, 1, 90}, {0, 9, 89}}, commits{{0, 9, 92}}, handedOver, "0:1"},
	}.check(t)
}

func TestUndoNeedsKafkasHistoryInAGap(t *testing.T) {
	gap := commits{{0, 11, 150, imported}, {0, 10, 20}, {1, 3, 20}}
	undoCases{
		"denied":             {gap, nil, nil, "1:3 t-0"},
		"compacted":          {gap, commits{{0, 11, 140}}, nil, "1:3 t-0"},
		"readable":           {gap, commits{{0, 11, 140}, {0, 1, 90}}, nil, "0:1 1:3"},
		"unchanged import":   {commits{{0, 10, 150, imported}, {0, 10, 20}}, nil, nil, "t-0"},
		"time of the entry":  {commits{{0, 11, 150, imported}, {0, 10, 100}}, nil, nil, "0:10"},
		"after the import":   {commits{{0, 12, 150}, {0, 11, 50, imported}}, nil, nil, "0:11"},
		"after a handover":   {commits{{1, 4, 120}, {1, 3, 20}, {0, 9, 20}}, nil, handedOver, "1:3 t-0"},
		"not imported yet":   {commits{{0, 9, 20}}, nil, movedInKafka, "t-0"},
		"own transactions":   {commits{{1, 4, 120}, {1, 3, 20}, {0, 9, 20}}, nil, transactional, "0:9 1:3"},
		"deleted":            {commits{{0, -1, 150}, {0, 9, 20}}, nil, anHourLater, "0:9"},
		"deleted, then used": {commits{{0, 50, 160}, {0, -1, 150}, {0, 9, 20}}, nil, nil, "0:9"},
	}.check(t)
}

// A direct reset of a group whose offsets are upstream leaves no trace in the sidecars' history.
func TestUndoOfUpstreamOffsetsNeedsKafkasHistory(t *testing.T) {
	denied := func(h *Histories) {
		transactional(h)
		h.KafkaFailed = true
	}
	undoCases{
		"between commits":   {commits{{0, 12, 150}, {0, 9, 20}}, nil, denied, "t-0"},
		"time of the entry": {commits{{0, 12, 150}, {0, 9, 100}}, nil, denied, "0:9"},
	}.check(t)
}

func TestUndoRefusesTopicThatMayHaveBeenRecreated(t *testing.T) {
	undoCases{
		"offsets deleted": {nil, commits{{0, 3, 160}, {0, -1, 150}, {0, 9, 20}}, nil, "t-0"},
		"at the start":    {nil, commits{{0, 3, 160}, {0, -1, 150}, {0, 0, 20}}, nil, "0:0"},
		"no topic id":     {nil, commits{{0, 12, 160}, {0, 9, 20}}, nil, "0:9"},
	}.check(t)
}

func TestUndoSuspectsGapsInHistoriesOfOlderVersions(t *testing.T) {
	undoCases{
		"adoption":         {commits{{0, 11, 110, imported}, {0, -1, 110}, {0, 10, 90}}, nil, nil, "t-0"},
		"thinned adoption": {commits{{0, 12, 180}, {0, -1, 110}, {0, 10, 90}}, nil, anHourLater, "t-0"},
	}.check(t)
}

// Without its id, an offset would be restored in a recreated topic.
func TestKafkasPlanKeepsTheSidecarsTopicIDs(t *testing.T) {
	plan := planOf(commits{{0, 1, 150}, {0, 7, 20}}, commits{{0, 5, 90}, {1, 5, 90}}, func(h *Histories) {
		h.Sidecars.Commits[0].TopicID = []byte("new")
		h.Sidecars.Commits[1].TopicID = []byte("old")
	})
	for i := range int32(2) {
		if got := plan.Offsets[group.Partition{Topic: "t", Index: i}]; got.Offset != 5 || string(got.TopicID) != "old" {
			t.Errorf("got %+v", got)
		}
	}
}

func TestNewPartitionIsNotTakenForACompactedOne(t *testing.T) {
	kafka := commits{{1, 7, 150}, {0, 5, 90}}
	undoCases{
		"new":           {commits{{1, 7, 150}, {0, 2, 20}}, kafka, nil, "0:2"},
		"short history": {commits{{1, 7, 150}, {0, 2, 120}}, kafka, nil, "0:5 t-1"},
		"imported":      {commits{{1, 7, 150, imported}, {0, 2, 20}}, kafka, nil, "0:2 t-1"},
	}.check(t)
}
