package checks

import (
	"cmp"
	"errors"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

func TestAdoptionVerdict(t *testing.T) {
	five, six := int64(5), int64(6)
	for _, c := range []struct {
		status AdoptionStatus
		mode   ownership.Mode
		ok     bool
		want   string
	}{
		{AdoptionStatus{}, ownership.MirrorOffsets, false, "has no such group"},
		{AdoptionStatus{Protocol: "classic"}, ownership.MirrorOffsets, true, "no committed offsets are visible"},
		{AdoptionStatus{Positions: []PositionStatus{{Upstream: &five}}}, ownership.ImportOffsets, true,
			"resume from their committed offsets in 1 partition"},
		{AdoptionStatus{upstreamAddrs: "kafka:9092", Positions: []PositionStatus{{Upstream: &five}}}, ownership.Off, false,
			"'offset-sidecar groups import --from kafka:9092 --group g --execute'"},
		{AdoptionStatus{Positions: []PositionStatus{{Upstream: &five, Sidecar: &five}}}, ownership.Off, true, "have the same offsets as the upstream"},
		{AdoptionStatus{Positions: []PositionStatus{{Sidecar: &five}, {Sidecar: &six}}}, ownership.Off, true,
			"existing offsets; the upstream cluster has none in 2 partitions"},
		{AdoptionStatus{Positions: []PositionStatus{{Upstream: &five, Sidecar: &six}}}, ownership.MirrorOffsets, false,
			"differ from the upstream offsets in 1 partition"},
		{AdoptionStatus{Positions: []PositionStatus{{Upstream: &five}, {Sidecar: &six}}}, ownership.MirrorOffsets, false,
			"differ from the upstream offsets in 1 partition"},
		{AdoptionStatus{Members: []remote.Member{{ClientID: "a"}, {ClientID: "offset-sidecar/orders"}}}, ownership.MirrorOffsets,
			true, "the sidecars adopt it once all have"},
		{AdoptionStatus{Group: "g", Members: []remote.Member{{ClientID: "a"}}}, ownership.Passthrough, true, "'offset-sidecar adopt --execute g'"},
		{AdoptionStatus{Group: "g", Owner: "upstream", Members: []remote.Member{{ClientID: "a"}}}, ownership.MirrorOffsets, true,
			"'offset-sidecar adopt --execute g'"},
		{AdoptionStatus{sidecarArgs: []string{"--bootstrap", "pod:9"}, Members: []remote.Member{{ClientID: "a"}}},
			ownership.Passthrough, true, "'offset-sidecar adopt --bootstrap pod:9 --execute g'"},
		{AdoptionStatus{Owner: "here", Members: []remote.Member{{ClientID: "a"}}}, ownership.Passthrough, true, "the sidecars adopt it once all have"},
		{AdoptionStatus{Members: []remote.Member{{ClientID: "a"}}}, ownership.ImportOffsets, false, "not yet: the group has 1 member"},
		{AdoptionStatus{Owner: "adopting, waits for a", ownership: sidecars.Ownership{Home: "adopting", WaitsFor: "a"},
			Members: []remote.Member{{ClientID: "a"}}}, ownership.MirrorOffsets, true,
			"in progress: migrating to the sidecars, waiting for a"},
		{AdoptionStatus{ProtocolDisabled: true, Members: []remote.Member{{ClientID: "a"}}}, ownership.Passthrough, true, "each with group.protocol=classic"},
		{AdoptionStatus{Members: []remote.Member{{ClientID: "offset-sidecar/orders@127.0.0.1:19091"}}}, ownership.MirrorOffsets,
			true, "cluster orders has already claimed the group"},
		{AdoptionStatus{notServed: true, Members: []remote.Member{{ClientID: "offset-sidecar/orders@127.0.0.1:19091"}}},
			ownership.MirrorOffsets, false, "cluster orders has claimed the group, and these sidecars do not serve it"},
		{AdoptionStatus{Owner: "here", notServed: true, Members: []remote.Member{{ClientID: "offset-sidecar/orders"}}},
			ownership.Passthrough, true, "cluster orders has already claimed the group"},
		{AdoptionStatus{refusal: errors.New("it is claimed"), Members: []remote.Member{{ClientID: "offset-sidecar/orders"}}},
			ownership.MirrorOffsets, false, "no: it is claimed"},
		{AdoptionStatus{Protocol: "consumer", Members: []remote.Member{{ClientID: "a"}}}, ownership.MirrorOffsets, true,
			"one at a time while the group keeps running"},
		{AdoptionStatus{Protocol: "consumer", Members: []remote.Member{{ClientID: "a"}}}, ownership.ImportOffsets, false, "Stop all consumers"},
		{AdoptionStatus{Protocol: "consumer", ProtocolDisabled: true, Members: []remote.Member{{ClientID: "a"}}},
			ownership.MirrorOffsets, true, "group.protocol=classic"},
		{AdoptionStatus{ProtocolDisabled: true, Protocol: "consumer"}, ownership.MirrorOffsets, true, "need group.protocol=classic"},
		{AdoptionStatus{Protocol: "share"}, ownership.MirrorOffsets, false, "only the upstream cluster can coordinate a share group"},
		{AdoptionStatus{MissingACLs: []string{"to describe the group"}, DescribeDenied: true}, ownership.MirrorOffsets, false, "need the Describe ACL"},
		{AdoptionStatus{MissingACLs: []string{"to read the group"}, relayDenied: true, Members: []remote.Member{{ClientID: "a"}}},
			ownership.MirrorOffsets, false, "need permission to read the group"},
		{AdoptionStatus{MissingACLs: []string{"to read the topic abandoned"}, Members: []remote.Member{{ClientID: "a"}}},
			ownership.Passthrough, true, "can switch to the sidecars"},
		{AdoptionStatus{MissingACLs: []string{"to read the group"}, Positions: []PositionStatus{{Upstream: &five}}},
			ownership.MirrorOffsets, true, "will not be mirrored"},
	} {
		c.status.Group = cmp.Or(c.status.Group, "g")
		if c.status.setVerdict(c.mode); c.status.OK != c.ok || !strings.Contains(c.status.Verdict, c.want) {
			t.Errorf("got %v, %q; want %v, %q", c.status.OK, c.status.Verdict, c.ok, c.want)
		}
	}
}
