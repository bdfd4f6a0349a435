package ctl

import (
	"cmp"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
)

func TestAdoptionVerdict(t *testing.T) {
	five, six := int64(5), int64(6)
	for _, c := range []struct {
		found AdoptionStatus
		mode  mirror.Mode
		ok    bool
		want  string
	}{
		{AdoptionStatus{}, mirror.MirrorOffsets, false, "there is no such group"},
		{AdoptionStatus{Protocol: "classic"}, mirror.MirrorOffsets, true, "has committed nothing"},
		{AdoptionStatus{Positions: []PositionStatus{{Upstream: &five}}}, mirror.ImportOffsets, true, "go on where they were, in 1 partition"},
		{AdoptionStatus{upstreamAddrs: "kafka:9092", Positions: []PositionStatus{{Upstream: &five}}}, mirror.Off, false, "'offset-sidecar groups import --from kafka:9092 --group g --execute'"},
		{AdoptionStatus{Positions: []PositionStatus{{Upstream: &five, Sidecar: &five}}}, mirror.Off, true, "are where the upstream is"},
		{AdoptionStatus{Positions: []PositionStatus{{Sidecar: &five}, {Sidecar: &six}}}, mirror.Off, true, "go on from their own positions; the upstream has none in 2 partitions"},
		{AdoptionStatus{Positions: []PositionStatus{{Upstream: &five, Sidecar: &six}}}, mirror.MirrorOffsets, false, "of which 1 differ"},
		{AdoptionStatus{Positions: []PositionStatus{{Upstream: &five}, {Sidecar: &six}}}, mirror.MirrorOffsets, false, "of which 1 differ"},
		{AdoptionStatus{Members: []member{{ClientID: "a"}, {ClientID: "offset-sidecar/orders"}}}, mirror.MirrorOffsets, false, "not yet: it has 2 members"},
		{AdoptionStatus{Group: "g", Members: []member{{ClientID: "a"}}}, mirror.Passthrough, true, "'offset-sidecar adopt --execute g'"},
		{AdoptionStatus{Group: "g", Owner: "upstream", Members: []member{{ClientID: "a"}}}, mirror.MirrorOffsets, true, "'offset-sidecar adopt --execute g'"},
		{AdoptionStatus{Owner: "here", Members: []member{{ClientID: "a"}}}, mirror.Passthrough, false, "not yet: it has 1 member"},
		{AdoptionStatus{Owner: "adopting, waits for a", Members: []member{{ClientID: "a"}}}, mirror.MirrorOffsets, true, "taking it over: adopting, waits for a"},
		{AdoptionStatus{ProtocolDisabled: true, Members: []member{{ClientID: "a"}}}, mirror.Passthrough, true, "each with group.protocol=classic"},
		{AdoptionStatus{Members: []member{{ClientID: "offset-sidecar/orders@127.0.0.1:19091"}}}, mirror.MirrorOffsets, true, "of the cluster orders hold the group"},
		{AdoptionStatus{Protocol: "consumer", Members: []member{{ClientID: "a"}}}, mirror.MirrorOffsets, true, "one by one, and stay in the group"},
		{AdoptionStatus{Protocol: "consumer", Members: []member{{ClientID: "a"}}}, mirror.ImportOffsets, false, "stop them"},
		{AdoptionStatus{Protocol: "consumer", ProtocolDisabled: true, Members: []member{{ClientID: "a"}}}, mirror.MirrorOffsets, true, "group.protocol=classic"},
		{AdoptionStatus{ProtocolDisabled: true, Protocol: "consumer"}, mirror.MirrorOffsets, true, "they need group.protocol=classic"},
		{AdoptionStatus{Protocol: "share"}, mirror.MirrorOffsets, false, "it is a share group, which only your Kafka can serve"},
		{AdoptionStatus{Owner: "upstream", Transactional: true, Members: []member{{ClientID: "a"}}}, mirror.MirrorOffsets, true, "here only until the next one"},
		{AdoptionStatus{MissingACLs: []string{"to describe the group"}}, mirror.MirrorOffsets, false, "without the right to describe"},
		{AdoptionStatus{MissingACLs: []string{"to read the group"}, Positions: []PositionStatus{{Upstream: &five}}}, mirror.MirrorOffsets, true, "by the sidecars alone"},
	} {
		c.found.Group = cmp.Or(c.found.Group, "g")
		if c.found.setVerdict(c.mode); c.found.OK != c.ok || !strings.Contains(c.found.Verdict, c.want) {
			t.Errorf("no %q: %v %s", c.want, c.found.OK, c.found.Verdict)
		}
	}
}
