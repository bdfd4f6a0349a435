package rangefile

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"fmt"
	"math"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// TopicID is Kafka's id of a topic. It is zero if unknown, as with brokers before 2.8.
type TopicID [16]byte

// IsZero reports whether the id is unknown.
func (id TopicID) IsZero() bool { return id == TopicID{} }

// String formats the id as kafka-topics does.
func (id TopicID) String() string { return base64.RawURLEncoding.EncodeToString(id[:]) }

// Range is the offsets of one partition from Start up to, but not including, Stop.
type Range struct {
	Topic     string
	TopicID   TopicID
	Partition int32
	Start     int64
	Stop      int64
}

// Count returns the number of offsets. Compaction and transactions can make the number of records lower.
func (r Range) Count() int64 { return max(0, r.Stop-r.Start) }

// String formats the range for messages, with its first and last offsets: "orders-2 offsets 100 to 199".
func (r Range) String() string {
	return fmt.Sprintf("%s offsets %d to %d", phrase.Partition(r.Topic, r.Partition), r.Start, r.Stop-1)
}

// compareLogs orders ranges by their partitions. A recreated topic's partitions differ from the old ones.
func compareLogs(a, b Range) int {
	return cmp.Or(
		cmp.Compare(a.Topic, b.Topic),
		bytes.Compare(a.TopicID[:], b.TopicID[:]),
		cmp.Compare(a.Partition, b.Partition),
	)
}

// Ranges is a set of offsets, with any number of ranges per partition. Its methods accept any ranges and change none.
// The ranges that they return are sorted and not empty, and neither overlap nor touch.
type Ranges []Range

// Count returns the number of offsets.
func (rs Ranges) Count() (total int64) {
	for _, r := range rs.normalized() {
		total += r.Count()
	}
	return total
}

// Topics returns the names of the topics in order, each once.
func (rs Ranges) Topics() (names []string) {
	for _, r := range rs.normalized() {
		names = append(names, r.Topic)
	}
	return slices.Compact(names)
}

// OfTopics returns the offsets in some topics.
func (rs Ranges) OfTopics(names ...string) Ranges {
	return slices.DeleteFunc(rs.normalized(), func(r Range) bool { return !slices.Contains(names, r.Topic) })
}

// ByPartition returns the ranges of each partition.
func (rs Ranges) ByPartition() (partitions []Ranges) {
	for rest := rs.normalized(); len(rest) > 0; {
		end := 1
		for end < len(rest) && compareLogs(rest[0], rest[end]) == 0 {
			end++
		}
		partitions = append(partitions, rest[:end:end])
		rest = rest[end:]
	}
	return partitions
}

// Spans returns one range for each partition, from its first offset to its last.
func (rs Ranges) Spans() (spans Ranges) {
	for _, pieces := range rs.ByPartition() {
		span := pieces[0]
		span.Stop = pieces[len(pieces)-1].Stop
		spans = append(spans, span)
	}
	return spans
}

// From returns the offsets of rs that are at or after the first one that other has in their partition.
func (rs Ranges) From(other Ranges) Ranges {
	tails := other.Spans()
	for i := range tails {
		tails[i].Stop = math.MaxInt64
	}
	return rs.Intersect(tails)
}

// First returns the first n offsets of each partition.
func (rs Ranges) First(n int64) (first Ranges) {
	for _, pieces := range rs.ByPartition() {
		left := n
		for _, r := range pieces {
			r.Stop = r.Start + min(left, r.Count())
			left -= r.Count()
			first = append(first, r)
		}
	}
	return first.normalized()
}

// Without is like Subtract for ranges that name their topics without an id.
func (rs Ranges) Without(named Ranges) Ranges {
	ids := map[string]TopicID{}
	for _, r := range rs {
		ids[r.Topic] = r.TopicID
	}
	identified := slices.Clone(named)
	for i := range identified {
		identified[i].TopicID = ids[identified[i].Topic]
	}
	return rs.Subtract(identified)
}

// Intersect returns the offsets that are in both rs and other.
func (rs Ranges) Intersect(other Ranges) Ranges { return rs.Subtract(rs.Subtract(other)) }

// String formats the first few ranges for a message.
func (rs Ranges) String() string {
	var names []string
	for _, r := range rs {
		names = append(names, r.String())
	}
	return phrase.ShortList(names, " and ")
}

// Union returns the offsets that are in rs or in other.
func (rs Ranges) Union(other Ranges) Ranges { return slices.Concat(rs, other).normalized() }

// Subtract returns the offsets that are in rs but not in other. Ranges with different topic ids share no offset.
func (rs Ranges) Subtract(other Ranges) Ranges {
	holes := other.normalized()

	var rest Ranges
	for _, r := range rs.normalized() {
		first, _ := slices.BinarySearchFunc(holes, r, compareLogs)
		for _, hole := range holes[first:] {
			if compareLogs(hole, r) != 0 || hole.Start >= r.Stop {
				break
			}
			before := r
			before.Stop = hole.Start
			rest = append(rest, before)
			r.Start = max(r.Start, hole.Stop)
		}
		rest = append(rest, r)
	}
	return rest.normalized()
}

// Split lays the ranges end to end, and cuts them into n parts whose sizes differ by at most one. n must be positive.
//
// No part is empty, and none has two ranges of one partition, because a worker reads each partition without a gap.
// There are therefore fewer than n parts if there are fewer than n offsets, and can be more if a partition has several
// ranges.
//
// The pods of a Job each compute their own part, so the result must stay the same in every version.
func (rs Ranges) Split(n int) (parts []Ranges) {
	rest := rs.normalized()
	total := rest.Count()

	for i := range min(int64(n), total) {
		size := total / int64(n)
		if i < total%int64(n) {
			size++
		}

		var piece Ranges
		for size > 0 {
			head := rest[0]
			head.Stop = head.Start + min(size, head.Count())
			piece = append(piece, head)
			size -= head.Count()

			rest[0].Start = head.Stop
			if rest[0].Count() == 0 {
				rest = rest[1:]
			}
		}
		parts = append(parts, piece.layers()...)
	}
	return parts
}

// Slice returns parts of which the Ith has the Ith slice of each partition. So a part has work for every thread of an
// application, and the first part has every partition. n must be positive.
//
// No slice spans a gap. There are fewer than n parts if no partition has n offsets, and can be more if a partition has
// several ranges. As with Split, the result must stay the same in every version.
func (rs Ranges) Slice(n int) []Ranges {
	var all Ranges
	for _, pieces := range rs.ByPartition() {
		for i, count := range pieces.sliceCounts(n) {
			all = append(all, slices.Concat(pieces[i:i+1].Split(count)...)...)
		}
	}
	return all.layers()
}

// sliceCounts returns into how many slices each range of a partition is cut. The range with the largest slices gets one
// more, until there are n, and none is more than half above an Nth of the partition. That tolerance lets the remainders
// of n interrupted parts stay n parts, unless they differ much.
func (rs Ranges) sliceCounts(n int) []int {
	counts := slices.Repeat([]int{1}, len(rs))
	sizeOf := func(i int) int64 { return rs[i].Count() / int64(counts[i]) }
	fair := rs.Count()/int64(n) + 1

	for total := len(rs); ; total++ {
		largest := 0
		for i := range rs {
			if sizeOf(i) > sizeOf(largest) {
				largest = i
			}
		}
		if total >= n && sizeOf(largest)-fair <= fair/2 {
			return counts
		}
		counts[largest]++
	}
}

// layers returns the first range of every partition, then the second ones, and so on. rs must be sorted.
func (rs Ranges) layers() (layers []Ranges) {
	depth := 0
	for i, r := range rs {
		if i > 0 && compareLogs(rs[i-1], r) == 0 {
			depth++
		} else {
			depth = 0
		}
		if depth == len(layers) {
			layers = append(layers, nil)
		}
		layers[depth] = append(layers[depth], r)
	}
	return layers
}

// normalized returns a sorted copy without empty ranges, in which ranges that overlap or touch are merged.
func (rs Ranges) normalized() (merged Ranges) {
	sorted := slices.SortedFunc(slices.Values(rs), func(a, b Range) int {
		return cmp.Or(compareLogs(a, b), cmp.Compare(a.Start, b.Start))
	})
	for _, r := range sorted {
		if r.Count() == 0 {
			continue
		}
		last := len(merged) - 1
		if last >= 0 && compareLogs(merged[last], r) == 0 && r.Start <= merged[last].Stop {
			merged[last].Stop = max(merged[last].Stop, r.Stop)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}
