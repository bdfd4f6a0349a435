package replicate

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

func TestStoppingVotersWaitLongerWhileTheyHaveAQuorum(t *testing.T) {
	const usual, longer = time.Second, slowElectionFactor * time.Second
	configuration := raft.Configuration{Servers: []raft.Server{
		{ID: "self"}, {ID: "peer"}, {ID: "gone"}, {ID: "standby", Suffrage: raft.Nonvoter},
	}}

	for peerState, want := range map[gossip.State]time.Duration{
		gossip.Leaving: longer,
		gossip.Alive:   usual, // it may have crashed a moment ago
		gossip.Left:    usual,
		gossip.Failed:  usual,
	} {
		l := leaver{node: "self", members: func() []gossip.Member {
			return []gossip.Member{
				{ID: "self", State: gossip.Leaving},
				{ID: "peer", State: peerState},
				{ID: "gone", State: gossip.Left},
				{ID: "standby", State: gossip.Leaving},
			}
		}}
		if got := l.electionWait(configuration, usual); got != want {
			t.Errorf("with a voter that is %v, the wait is %v, want %v", peerState, got, want)
		}
	}
}
