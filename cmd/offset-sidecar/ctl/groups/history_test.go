package groups

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A time printed in a table is valid input.
func TestPrintedTimeIsValidInput(t *testing.T) {
	at := time.Now().Truncate(time.Second)
	if got, err := phrase.ParseTime(admin.FormatTime(at), at); err != nil || !got.Equal(at) {
		t.Errorf("ParseTime(%q) = %s, %v; want %s", admin.FormatTime(at), got, err, at)
	}
}

func TestHistoryKeepsCommitsThatKafkaHasCompacted(t *testing.T) {
	local := historyOf(commits{{0, 9, 90}, {0, 5, 50}})
	addMissingCommits(local, historyOf(commits{{0, 5, 95}, {0, 9, 91}, {1, 2, 10}}))
	want := historyOf(commits{{0, 5, 95}, {0, 9, 90}, {0, 5, 50}, {1, 2, 10}})
	if !reflect.DeepEqual(local, want) {
		t.Errorf("got %+v", local.Commits)
	}
}

func TestKafkaSuppliesThinnedCommits(t *testing.T) {
	commit := func(second, offset int64) group.Commit {
		return group.Commit{Topic: "t", Offset: offset, At: time.Unix(second, 0)}
	}
	for want, inKafka := range map[string][]group.Commit{
		"both 30 20 10":  {commit(301, 30), commit(201, 20), commit(101, 10)},
		"both 30 21 10":  {commit(301, 29), commit(299, 31), commit(201, 21)}, // two are out of order
		"sidecars 30 10": {commit(401, 40), commit(390, 30), commit(101, 10)}, // a newer commit, and a late copy
	} {
		local := &lag.CommitHistory{Now: time.Unix(400, 0), Commits: []group.Commit{commit(300, 30), commit(100, 10)}}
		merged := addThinnedCommits(local, &lag.CommitHistory{Commits: inKafka})

		got := merged.Source
		for _, c := range merged.Commits {
			got += fmt.Sprint(" ", c.Offset)
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// commits lists partition, offset and Unix time, newest first.
type commits [][3]int64

func historyOf(all commits) *lag.CommitHistory {
	history := &lag.CommitHistory{Now: time.Unix(200, 0)}
	for _, c := range all {
		commit := group.Commit{Topic: "t", Partition: int32(c[0]), Offset: c[1], At: time.Unix(c[2], 0)}
		history.Commits = append(history.Commits, commit)
	}
	return history
}
