package peertest

import "sync"

// Directory maps nodes to peer addresses, in place of gossip.
type Directory struct {
	mu   sync.Mutex
	addr map[string]string
}

// Set records the address of node.
func (d *Directory) Set(node, addr string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.addr == nil {
		d.addr = map[string]string{}
	}
	d.addr[node] = addr
}

// Resolve returns the address of node.
func (d *Directory) Resolve(node string) (string, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	addr, known := d.addr[node]
	return addr, known
}
