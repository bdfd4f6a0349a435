package daemon

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/replicate"
)

func TestJoinProblem(t *testing.T) {
	alone := func(hasActive bool, outcome replicate.JoinOutcome) joinState {
		return joinState{hasActive: hasActive, attempt: replicate.JoinResult{Outcome: outcome}}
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
		"the only pod":                       {alone(true, replicate.JoinSucceeded), ""},
		"first pod beside pods without ours": {alone(true, replicate.JoinRefused), ""},
		"bootstrapped with a wrong --join":   {alone(true, replicate.JoinUnresolved), "does not resolve"},
		"bootstrapped before the lookup":     {alone(true, replicate.JoinPending), "yet"},
		"joined the winner with a wrong --join": {joinState{
			hasActive: true, attempt: replicate.JoinResult{Outcome: replicate.JoinUnresolved},
			members: []replicate.MemberInfo{{ID: "b", State: "alive"}},
		}, "does not resolve"},
		"gossip port blocked":    {alone(false, replicate.JoinNoResponse), "NetworkPolicy"},
		"peer port blocked":      {withPeer(false, "x"), "--peer port"},
		"follower":               {withPeer(true, "x"), ""},
		"other upstream cluster": {withPeer(true, "y"), "different upstream"},
	} {
		if p := c.state.problem(); (p == nil) != (c.want == "") || p != nil && !strings.Contains(p.String(), c.want) {
			t.Errorf("%s: got %v, want %q", name, p, c.want)
		}
	}
}
