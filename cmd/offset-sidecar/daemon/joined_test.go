package daemon

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

func TestJoinProblem(t *testing.T) {
	alone := func(hasActive bool, outcome gossip.JoinOutcome) joinState {
		return joinState{hasActive: hasActive, attempt: gossip.JoinResult{Outcome: outcome}}
	}
	withPeer := func(hasActive bool, upstream string) joinState {
		return joinState{self: "a", hasActive: hasActive, members: []replicate.MemberInfo{
			{ID: "a", State: "alive", Upstream: "x"}, {ID: "b", State: "alive", Upstream: upstream, Active: hasActive},
		}}
	}
	for name, c := range map[string]struct {
		state joinState
		want  string // "" if it has joined
	}{
		"the only pod":                       {alone(true, gossip.Joined), ""},
		"first pod beside pods without ours": {alone(true, gossip.Refused), ""},
		"bootstrapped with a wrong --join":   {alone(true, gossip.Unresolved), "does not resolve"},
		"bootstrapped before the lookup":     {alone(true, gossip.Pending), "yet"},
		"joined the winner with a wrong --join": {joinState{
			hasActive: true, attempt: gossip.JoinResult{Outcome: gossip.Unresolved},
			members: []replicate.MemberInfo{{ID: "b", State: "alive"}},
		}, "does not resolve"},
		"gossip port blocked":    {alone(false, gossip.NoResponse), "NetworkPolicy"},
		"peer port blocked":      {withPeer(false, "x"), "--peer port"},
		"follower":               {withPeer(true, "x"), ""},
		"other upstream cluster": {withPeer(true, "y"), "different upstream"},
	} {
		if p := c.state.problem(); (p == nil) != (c.want == "") || p != nil && !strings.Contains(p.String(), c.want) {
			t.Errorf("%s: got %v, want %q", name, p, c.want)
		}
	}
}
