package timeline

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestRangeStopsAtACommitWithTheBatchInProgress(t *testing.T) {
	// Each commit is its time in seconds from the window's end, and its offset.
	for name, test := range map[string]struct {
		commits [][2]int64
		delay   time.Duration
		want    int64
	}{
		"after each batch":  {commits: [][2]int64{{-1, 10}, {1, 20}, {2, 30}}, want: 20},
		"automatic":         {commits: [][2]int64{{-4, 10}, {1, 20}, {6, 20}, {11, 30}, {16, 40}}, want: 30},
		"a quiet partition": {commits: [][2]int64{{-900, 10}, {900, 11}, {1800, 12}}, want: 11},
		"mirrored":          {commits: [][2]int64{{-1, 10}, {1, 20}, {3, 30}}, delay: 2 * time.Second, want: 30},
		"stalled":           {commits: [][2]int64{{-4, 10}, {1, 10}, {6, 10}}, want: none},
	} {
		h := &Consumption{start: &Plan{}, partitions: map[group.Partition]*progress{}}
		feed := h.newFeed(time.Unix(0, 0), test.delay)
		for _, commit := range test.commits {
			feed.add(group.Commit{At: time.Unix(commit[0], 0), Offset: commit[1]})
		}
		if got := h.of(group.Partition{}).next; got != test.want {
			t.Errorf("%s: the range stops at %d, want %d", name, got, test.want)
		}
	}
}
