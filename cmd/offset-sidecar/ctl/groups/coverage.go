package groups

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// covers reports whether a target includes a partition. A target without a topic includes all of them.
func covers(t group.Target, topic string, partition int32) bool {
	if t.Topic == "" {
		return true
	}
	return t.Topic == topic && (t.Partition == group.AllPartitions || t.Partition == partition)
}

// anyCovers reports whether one of the targets includes a partition.
func anyCovers(targets []group.Target, topic string, partition int32) bool {
	return slices.ContainsFunc(targets, func(t group.Target) bool { return covers(t, topic, partition) })
}

// coverage is a set of targets. Its method has is like anyCovers, but stays fast if they name every partition.
type coverage map[group.Partition]bool

func coverageOf(targets []group.Target) coverage {
	c := coverage{}
	for _, t := range targets {
		c[coveredBy(t)] = true
	}
	return c
}

func (c coverage) has(topic string, partition int32) bool {
	over := targetsOver(group.Partition{Topic: topic, Index: partition})
	return c[over[0]] || c[over[1]] || c[over[2]]
}

// coveredBy returns the key of a target in a coverage.
func coveredBy(t group.Target) group.Partition {
	if t.Topic == "" {
		return group.Partition{}
	}
	return partitionOf(t)
}

// targetsOver returns the keys of the targets that include a partition: itself, its topic and the whole group.
func targetsOver(p group.Partition) [3]group.Partition {
	return [3]group.Partition{p, {Topic: p.Topic, Index: group.AllPartitions}, {}}
}

func partitionOf(t group.Target) group.Partition {
	return group.Partition{Topic: t.Topic, Index: t.Partition}
}
