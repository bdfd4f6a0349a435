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
	// Sidecar "d" is new. The others are voters, and have an old --upstream unless their cluster id is its own.
	rollout := func(active, own string, others ...string) joinState {
		j := joinState{self: "d", hasActive: true, upstreamReached: true, upstreamHasID: true}
		for i, id := range others {
			name := string(rune('a' + i))
			j.members = append(j.members, replicate.MemberInfo{
				ID: name, State: "alive", Role: replicate.RoleVoter, Active: name == active,
				Upstream: id, OtherSeeds: id != own,
			})
		}
		j.members = append(j.members, replicate.MemberInfo{ID: "d", State: "alive", Upstream: own, Active: active == "d"})
		return j
	}
	leaving := rollout("a", "new", "old")
	leaving.members[0].State = "leaving"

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

		"the last old pod is active":          {rollout("c", "new", "old", "old", "old"), "new --cluster and --join"},
		"the active pod is leaving":           {leaving, "different upstream"},
		"own id is not gossiped yet":          {rollout("a", "", "old"), "connecting"},
		"the active pod has no id yet":        {rollout("a", "new", "", "old", "old"), "different upstream"},
		"the new pod has won an election":     {rollout("d", "new", "old", "old"), "different upstream"},
		"a rollback beside a stuck pod":       {rollout("b", "old", "new", "old", "old"), ""},
		"a rollout that fixes a typing error": {rollout("a", "new", "", "", ""), ""},
	} {
		if p := c.state.problem(); (p == nil) != (c.want == "") || p != nil && !strings.Contains(p.String(), c.want) {
			t.Errorf("%s: got %v, want %q", name, p, c.want)
		}
	}
}
