package replicate

// Encrypted reports whether the peer connections with node are encrypted. known is false until there has been one.
func (n *Node) Encrypted(node string) (encrypted, known bool) {
	if n.membership == nil || node == n.ID() {
		return false, false
	}
	return n.membership.port.Encrypted(node)
}
