package replicate

import (
	"context"
	"net"

	"github.com/hashicorp/raft"
)

// DialBy overrides how the node dials peer ports.
func (c *ClusterConfig) DialBy(dial func(ctx context.Context, network, addr string) (net.Conn, error)) {
	c.hooks.dial = dial
}

// TransferLeadership transfers the leadership of term to a voter, as the role manager does.
func (n *Node) TransferLeadership(term uint64, to string) error {
	r := n.runningReplica.Load()
	return rolesRaft{promotingRaft{r.raft}, r, term, n.membership.isStaying}.LeadershipTransferToServer(raft.ServerID(to), raft.ServerAddress(to)).Error()
}
