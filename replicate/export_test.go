package replicate

import "github.com/hashicorp/raft"

// TransferLeadership transfers the leadership of term to a voter, as the role manager does.
func (n *Node) TransferLeadership(term uint64, to string) error {
	r := n.runningReplica.Load()
	return rolesRaft{promotingRaft{r.raft}, r, term, n.membership.isStaying}.LeadershipTransferToServer(raft.ServerID(to), raft.ServerAddress(to)).Error()
}
