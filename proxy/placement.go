package proxy

import (
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// coordinatorOf returns the node that we name as a group's coordinator: by rendezvous hashing of the group's partition of
// __consumer_offsets over the brokers, so that one that comes or goes moves only the groups of its own partitions. Any node
// would do, as every listener serves every group; but all answers must agree, since franz-go looks the id up in Metadata and
// librdkafka overwrites its broker table with the address. Not ok if there is no broker.
func coordinatorOf(groupID string, nodes []int32) (node int32, ok bool) {
	return leaderOf(core.PartitionOf(groupID), nodes)
}

// leaderOf returns the node that we name as the leader of a partition of __consumer_offsets.
func leaderOf(partition int32, nodes []int32) (node int32, ok bool) {
	var best uint64
	for _, n := range nodes {
		if w := weight(partition, n); !ok || w > best || w == best && n < node {
			best, node, ok = w, n, true
		}
	}
	return node, ok
}

// Node returns the broker that clients see as a group's coordinator; -1 while none is known.
func (p *Proxy) Node(group string) int32 {
	node, ok := coordinatorOf(group, p.table.nodes())
	if !ok {
		return -1
	}
	return node
}

// weight mixes partition and node id (the finalizer of splitmix64, twice). It must never change: sidecars of different
// versions have to agree.
func weight(partition, node int32) uint64 {
	return mix(mix(uint64(uint32(partition))) ^ uint64(uint32(node)))
}

func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
