package groups

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestSavedStartIsLoweredButNeverRaised(t *testing.T) {
	path := filepath.Join(t.TempDir(), "gap.json")
	saved := &savedSkips{
		reset: newReset(&subcommand.Invocation{Args: []string{"g"}}, nil, resetOptions{save: path}, &resetResult{}),
		logs:  map[group.Partition]rangefile.Range{{Topic: "t"}: {Topic: "t", Start: 10}},
	}

	for _, step := range []struct{ replaced, wantStart int64 }{{50, 50}, {70, 50}, {40, 40}, {offsets.None, 10}} {
		seek := offsets.Change{Position: offsets.Position{Topic: "t", Offset: 100}, OldOffset: step.replaced}
		if err := saved.widen([]offsets.Change{seek}); err != nil {
			t.Fatal(err)
		}
		file, err := rangefile.Read(path)
		want := rangefile.Ranges{{Topic: "t", Start: step.wantStart, Stop: 100}}
		if err != nil || !slices.Equal(file.Ranges, want) {
			t.Errorf("after replacing offset %d: got %v, %v; want %v", step.replaced, file.Ranges, err, want)
		}
	}
}

func TestOnlyAConsumersOwnProgressCountsAsCommitted(t *testing.T) {
	log := rangefile.Range{Topic: "t", Start: 10}
	move := func(partition int32, to int64) []group.Event {
		return []group.Event{{Moves: []group.Move{{Topic: "t", Partition: partition, To: to}}}}
	}
	for name, c := range map[string]struct {
		planned int64
		others  []group.Event
		want    int64
	}{
		"progress":                    {planned: 20, want: 30},
		"no progress":                 {planned: 50},
		"no offset":                   {planned: offsets.None},
		"an expired offset":           {planned: 5},
		"another live seek":           {planned: 20, others: move(0, 50)},
		"another plain seek":          {planned: 20, others: []group.Event{{Targets: []group.Target{{Topic: "t", Offset: 40}}}}},
		"an earlier seek":             {planned: 20, others: move(0, 20), want: 30},
		"a seek in another partition": {planned: 20, others: move(1, 40), want: 30},
	} {
		if got := committedSince(log, c.planned, 50, c.others); got.Count() != c.want {
			t.Errorf("%s: %v count as committed, want %d offsets", name, got, c.want)
		}
	}
}
