package production

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

var (
	spans    = rangefile.Ranges{{Topic: "t", Start: 5, Stop: 10}, {Topic: "t", Partition: 1, Start: 5, Stop: 10}}
	claim    = []string{"shop"}
	consumer = []remote.Member{{ClientID: "app", Host: "10.0.0.1"}}
	paused   = group.Pauses{{Partition: group.AllPartitions}}
)

func offsetsAt(first, second int64) map[group.Partition]int64 {
	return map[group.Partition]int64{{Topic: "t"}: first, {Topic: "t", Index: 1}: second}
}

func TestGroupMustBeStoppedAtTheStarts(t *testing.T) {
	timed := group.Pauses{{Partition: group.AllPartitions, Until: time.Unix(2e9, 0)}}
	strict := Condition{Spans: spans}
	assumed := Condition{Spans: spans, AssumesPaused: true}
	inJob := Condition{Spans: spans, AssumesPaused: true, MayBePrivate: true}

	for name, test := range map[string]struct {
		condition Condition
		state     State
		problem   string
	}{
		"stopped":                {strict, State{}, ""},
		"stopped and paused":     {strict, State{Pauses: timed}, ""},
		"claimed":                {assumed, State{Claims: claim}, "not paused in t-0"},
		"claimed and paused":     {strict, State{Claims: claim, Pauses: paused}, "--assume-paused"},
		"assumed to be paused":   {assumed, State{Claims: claim, Pauses: paused}, ""},
		"paused at its sidecars": {strict, State{Consumers: consumer, IsCoordinated: true, Pauses: paused}, "--assume-paused"},
		"still holding": {assumed, State{
			Consumers: consumer, IsCoordinated: true, Pauses: paused, Revoking: make([]group.MemberName, 1),
		}, "not yet given up"},
		"one partition paused": {assumed, State{Claims: claim, Pauses: group.Pauses{{Topic: "t"}}}, "not paused in t-1"},
		"a time limit":         {assumed, State{Claims: claim, Pauses: timed}, "ends at"},
		"around the pause":     {assumed, State{Consumers: consumer, Pauses: paused}, "app at 10.0.0.1"},
		"rewound":              {assumed, State{Offsets: offsetsAt(5, 4)}, "offset 4 of t-1"},
		"moved on":             {inJob, State{Offsets: offsetsAt(6, 5)}, "offset 6 of t-0"},
		"private":              {inJob, State{Offsets: map[group.Partition]int64{}}, ""},
		"mirrored and rewound": {inJob, State{Offsets: offsetsAt(4, 5), Pauses: paused}, "offset 4 of t-0"},
	} {
		if test.state.Offsets == nil {
			test.state.Offsets = offsetsAt(5, 5)
		}
		err := test.condition.Check(&test.state)
		if (err == nil) != (test.problem == "") || !strings.Contains(fmt.Sprint(err), test.problem) {
			t.Errorf("%s: got %v, want %q", name, err, test.problem)
		}
	}
}

func TestRepairSeeksOnlyBackAndOnlyWhereProductionMayHaveRead(t *testing.T) {
	for name, test := range map[string]struct {
		state State
		want  string
	}{
		"one is past its start":    {State{Offsets: offsetsAt(7, 5)}, "t:0"},
		"one was rewound":          {State{Offsets: offsetsAt(4, 7), Claims: claim}, "t:1"},
		"nothing is committed yet": {State{Offsets: offsetsAt(5, 5), Consumers: consumer}, "t:0 t:1"},
		"members, but paused":      {State{Offsets: offsetsAt(5, 5), Claims: claim, Pauses: paused}, ""},
	} {
		var got []string
		for word := range strings.FieldsSeq(test.state.DescribeRepair(spans)) {
			if strings.HasPrefix(word, "t:") {
				got = append(got, word)
			}
		}
		if strings.Join(got, " ") != test.want {
			t.Errorf("%s: seeks in %v, want %s", name, got, test.want)
		}
	}
}
