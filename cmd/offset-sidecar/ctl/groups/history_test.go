package groups

import (
	"reflect"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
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
