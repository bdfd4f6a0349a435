package proxy

import core "github.com/offset-sidecar/offset-sidecar/coordinator/group"

// coordinatorOf returns the node advertised as a group's coordinator, or false if there are no nodes. It uses
// rendezvous hashing on the group's __consumer_offsets partition, so adding or removing a broker moves only the groups
// of that broker's partitions.
//
// Every listener serves every group, so any node would work, but all responses must agree: franz-go looks the id up in
// Metadata, and librdkafka overwrites its broker table with the address.
func coordinatorOf(groupID string, nodes []int32) (node int32, ok bool) {
	return leaderOf(core.PartitionOf(groupID), nodes)
}

// leaderOf returns the node advertised as the leader of a __consumer_offsets partition.
func leaderOf(partition int32, nodes []int32) (leader int32, ok bool) {
	var bestWeight uint64
	for i, node := range nodes {
		// Ties go to the lower id, so that the order of nodes does not matter.
		weight := rendezvousHash(partition, node)
		winsTie := weight == bestWeight && node < leader
		if i == 0 || weight > bestWeight || winsTie {
			bestWeight = weight
			leader = node
		}
	}
	return leader, len(nodes) > 0
}

// Node returns the broker that clients see as a group's coordinator, or -1 if no broker is known.
func (p *Proxy) Node(group string) int32 {
	node, ok := coordinatorOf(group, p.table.nodes())
	if !ok {
		return -1
	}
	return node
}

// rendezvousHash hashes a partition and a node (the splitmix64 finalizer, applied twice). It must never
// change, because sidecars of different versions have to agree.
func rendezvousHash(partition, node int32) uint64 {
	return splitMix64(splitMix64(uint64(uint32(partition))) ^ uint64(uint32(node)))
}

func splitMix64(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
