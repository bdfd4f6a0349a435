package preflight

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestProductionStandsStillOnlyIfPausedOrEmptyAtTheFilesEnd(t *testing.T) {
	file := rangefile.File{Ranges: rangefile.Ranges{
		{Topic: "t", Start: 0, Stop: 5}, {Topic: "t", Start: 8, Stop: 10}, {Topic: "t", Partition: 1, Stop: 10},
	}}
	placeholder := []remote.Member{{ClientID: api.SidecarClientIDPrefix + "shop"}}
	consumer := []remote.Member{{ClientID: "app", Host: "10.0.0.1"}}
	all := group.Pause{Partition: group.AllPartitions}
	timed := group.Pause{Partition: group.AllPartitions, Until: time.Unix(2e9, 0)}

	for name, test := range map[string]struct {
		members []remote.Member
		pauses  group.Pauses
		offset  int64 // of partition 0
		want    Stillness
		problem string
	}{
		"stopped":            {nil, nil, 10, Stopped, ""},
		"paused":             {placeholder, group.Pauses{all}, 10, Paused, ""},
		"paused and empty":   {nil, group.Pauses{all}, 10, Paused, ""},
		"the topic":          {placeholder, group.Pauses{{Topic: "t", Partition: group.AllPartitions}}, 10, Paused, ""},
		"one partition":      {placeholder, group.Pauses{{Topic: "t"}}, 10, Unchecked, "not paused in t-1"},
		"partly resumed":     {placeholder, group.Pauses{all, {Topic: "t", Resumed: true}}, 10, Unchecked, "not paused in t-0"},
		"running":            {placeholder, nil, 10, Unchecked, "not paused in t-0"},
		"a time limit":       {placeholder, group.Pauses{timed}, 10, Unchecked, "time limit"},
		"without sidecars":   {consumer, nil, 10, Unchecked, "app at 10.0.0.1"},
		"around the pause":   {consumer, group.Pauses{all}, 10, Unchecked, "has members"},
		"at an earlier stop": {nil, nil, 5, Unchecked, "offset 5 of t-0"},
		"past the file":      {placeholder, group.Pauses{all}, 11, Unchecked, "offset 11 of t-0"},
		"private offsets":    {nil, nil, -1, Unchecked, "no offset in t-0"},
	} {
		copied, _ := json.Marshal(group.Control{Pauses: test.pauses})
		offsets := []group.Offset{
			{Partition: group.Partition{Topic: "t"}, Offset: test.offset},
			{Partition: group.Partition{Topic: "t", Index: 1}, Offset: 10},
			{Partition: group.PauseCopyPartition, Offset: -1, Metadata: string(copied)},
		}
		got, problem := judgeProduction(file.Ranges, test.members, offsets)
		if got.Stillness != test.want || !strings.Contains(problem, test.problem) || (problem == "") != (test.problem == "") {
			t.Errorf("%s: got %v and %q, want %v and %q", name, got.Stillness, problem, test.want, test.problem)
		}
	}
}
