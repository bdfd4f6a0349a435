package stray

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
)

func TestOnlyANewConsumerOnThisHostCountsAsAStrayCopy(t *testing.T) {
	before := []remote.Member{{ID: "old", Host: "10.0.0.1"}}
	now := append(before,
		remote.Member{ID: "pod", Host: "10.0.0.2"},
		remote.Member{ID: "claim", Host: "10.0.0.1", ClientID: api.SidecarClientIDPrefix + "shop"},
		remote.Member{ID: "copy", Host: "10.0.0.1"},
		remote.Member{ID: "copy6", Host: "0:0:0:0:0:0:0:1"})

	got := newLocalMembers(before, now, []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.IPv6Loopback()})
	if !slices.Equal(got, now[3:]) {
		t.Errorf("got %v, want %v", got, now[3:])
	}
}
