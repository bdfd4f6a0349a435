package replicate

// Encrypted reports whether the open peer connections with node are encrypted, and whether there are any.
func (n *Node) Encrypted(node string) (encrypted, connected bool) {
	if n.membership == nil || node == n.ID() {
		return false, false
	}
	return n.membership.port.Encrypted(node)
}
