package groups

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

func TestBrokersTotalLagNamesWhatItLeavesOut(t *testing.T) {
	r := &report.Report{}
	r.Offsets = []group.OffsetDescription{
		{Offset: 4, Lag: new(int64(6))},
		{Partition: 1, Offset: -1, Start: new(int64(10)), End: new(int64(80))},
	}
	g := summarize(r)
	note := report.LagNote(g.Activity)
	if *g.Lag != 6 || g.Offsets != 1 || !strings.Contains(note, "1 partition") || !strings.Contains(note, "70") {
		t.Errorf("lag %d in %d partitions, with the note %q", *g.Lag, g.Offsets, note)
	}
}
