package group

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
)

func TestOffsetIsHiddenOnlyOnEvidence(t *testing.T) {
	const committed = 5000
	log := func(first, timestamp, end int64) *api.TopicSnapshot {
		bounds := &api.LogBounds{First: api.FirstRecord{Offset: first, Timestamp: timestamp}, End: end}
		return &api.TopicSnapshot{Cluster: 1, Logs: []*api.LogBounds{bounds}}
	}
	withID := func(id byte) *api.TopicSnapshot { return &api.TopicSnapshot{Cluster: 1, ID: [16]byte{id}} }
	in := func(cluster uint32, s *api.TopicSnapshot) *api.TopicSnapshot { s.Cluster = cluster; return s }
	of := func(s *api.TopicSnapshot) incarnation { return incarnation{s.ID, s.Cluster, s} }
	for name, c := range map[string]struct {
		then, now *api.TopicSnapshot
		hidden    bool
	}{
		"log has grown":                       {log(0, 1000, 100), log(0, 1000, 500), false},
		"first records were deleted":          {log(0, 1000, 100), log(50, 1500, 500), false},
		"unread records were deleted":         {log(0, 1000, 100), log(400, 9000, 500), false},
		"all records were deleted":            {log(0, 1000, 100), log(100, -1, 100), false},
		"empty log gets a record":             {log(100, -1, 100), log(100, 9000, 101), false},
		"new leader has older records":        {log(50, 1500, 100), log(0, 1000, 100), false},
		"log was truncated":                   {log(0, 1000, 100), log(0, 1000, 80), false},
		"commit was beyond the end":           {log(0, -1, 0), log(0, 9000, 50), false},
		"producer's clock is ahead":           {log(0, 9000, 100), log(0, 9000, 150), false},
		"leader does not answer":              {log(0, 1000, 100), &api.TopicSnapshot{Cluster: 1, Logs: []*api.LogBounds{nil}}, false},
		"upstream gains topic ids":            {log(0, 1000, 100), withID(1), false},
		"cluster id was chosen":               {in(0, log(0, 1000, 100)), log(0, 1000, 100), false},
		"cluster id is unknown":               {log(0, 1000, 100), in(0, log(10, 1100, 100)), false},
		"cluster was renamed":                 {log(0, 1000, 100), in(2, log(0, 1000, 100)), false},
		"same topic id in another cluster":    {withID(1), in(2, withID(1)), false},
		"recreated and filled":                {log(0, 1000, 100), log(0, 9000, 150), true},
		"recreated with older timestamps":     {log(0, 1000, 100), log(0, 500, 150), true},
		"recreated and empty":                 {log(0, 1000, 100), log(0, -1, 0), true},
		"recreated after retention":           {log(50, 1500, 100), log(0, 9000, 150), true},
		"recreated after all records expired": {log(100, -1, 100), log(0, 9000, 150), true},
		"other cluster, first record unknown": {log(0, -1, 0), in(2, log(0, 9000, 150)), true},
		"other cluster gains topic ids":       {log(0, 1000, 100), in(2, withID(1)), true},
		"other cluster lacks topic ids":       {withID(1), in(2, log(0, 9000, 150)), true},
		"other topic id":                      {withID(1), withID(2), true},
	} {
		offset := committedOffset{offset: 100, committedAt: committed, idConfirmedAt: committed, expiresAt: -1}
		of(c.then).stamp(&offset, 0)
		stored, ok := decodeOffset(offset.encode())
		if got := of(c.now).replaces(&stored, 0); !ok || got != c.hidden {
			t.Errorf("%s: hidden is %v, want %v", name, got, c.hidden)
		}
	}
}

// The hash is stored, so it must never change.
func TestClusterHashIsFNV1a(t *testing.T) {
	for id, want := range map[string]uint32{"foobar": 0xbf9cf968, "": 0, api.InitializingClusterID: 0} {
		if got := api.HashClusterID(id); got != want {
			t.Errorf("%q: got %#x, want %#x", id, got, want)
		}
	}
}
