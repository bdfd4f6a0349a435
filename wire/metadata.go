package wire

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A Metadata response for all topics of a large cluster has many megabytes, and twenty times that once it is decoded.
// So it is only scanned, and never copied.

// ListedTopic summarizes a topic in a Metadata response.
type ListedTopic struct {
	Name       string
	ID         [16]byte
	Internal   bool
	Partitions int32
}

// CutMetadata cuts a Metadata response after its brokers. The head is enough for [Endpoints] and [RewriteResponse].
func CutMetadata(frame []byte, version int16) (head, rest []byte, err error) {
	r := &reader{b: frame, flexible: flexible(3, version)}
	r.skip(4) // the correlation id
	r.skipTags()
	new(addresses).findMetadata(r, version)
	if r.err != nil {
		return nil, nil, metadataError(version, r.err)
	}
	return frame[:r.pos], frame[r.pos:], nil
}

// MergeMetadata takes the rest of a response from [CutMetadata]. It returns the parts of one with the topics of ours,
// plus the original topics that keep accepts. The parts point into rest.
func MergeMetadata(rest []byte, ours *kmsg.MetadataResponse, keep func(ListedTopic) bool) ([][]byte, error) {
	version := ours.Version
	r := &reader{b: rest, flexible: ours.IsFlexible()}
	r.skipToTopics(version)
	start := slices.Clone(rest[:r.pos])

	var kept [][]byte
	listed := r.arrayLen(false)
	total := len(ours.Topics) + listed
	keptFrom := r.pos
	for ; listed > 0 && r.err == nil; listed-- {
		from := r.pos
		if t, _ := r.readTopic(version); r.err == nil && !keep(t) {
			kept = append(kept, rest[keptFrom:from])
			keptFrom = r.pos
			total--
		}
	}
	if r.err != nil {
		return nil, metadataError(version, r.err)
	}

	start = appendArrayLen(start, total, r.flexible)
	return slices.Concat([][]byte{start, encodeTopics(ours)}, kept, [][]byte{rest[keptFrom:]}), nil
}

// encodeTopics returns the elements of a response's array of topics.
func encodeTopics(resp *kmsg.MetadataResponse) []byte {
	r := &reader{b: resp.AppendTo(nil), flexible: resp.IsFlexible()}
	new(addresses).findMetadata(r, resp.Version)
	r.skipToTopics(resp.Version)
	r.arrayLen(false)

	from := r.pos
	for range resp.Topics {
		r.readTopic(resp.Version)
	}
	return r.b[from:r.pos]
}

// skipToTopics skips the fields between the brokers and the topics.
func (r *reader) skipToTopics(version int16) {
	if version >= 2 {
		r.skipString(true) // the cluster id
	}
	if version >= 1 {
		r.skip(4) // the controller
	}
}

// metadataPartition is the schema of a partition in a Metadata response: error code, index, leader, leader epoch,
// replicas, ISR and offline replicas.
var metadataPartition = []field{num(2+4+4, 0), num(4, 7), int32s(), int32s(), int32s().since(5)}

// byteRange is a part of a reader's input.
type byteRange struct{ start, end int }

// readTopic reads a topic, and also returns where its array of partitions is.
func (r *reader) readTopic(version int16) (t ListedTopic, partitions byteRange) {
	r.skip(2) // error code
	t.Name = string(r.string(true))
	if version >= 10 {
		copy(t.ID[:], r.bytes(len(t.ID)))
	}
	t.Internal = version >= 1 && r.int8() != 0

	partitions.start = r.pos
	t.Partitions = int32(r.arrayLen(false))
	for p := t.Partitions; p > 0 && r.err == nil; p-- {
		// Nothing here is decoded, so the limits on a request need not apply.
		r.unknownTags, r.elements = 0, 0
		r.checkStruct(metadataPartition, version)
	}
	partitions.end = r.pos

	if version >= 8 {
		r.skip(4) // authorized operations
	}
	r.skipTags()
	return t, partitions
}

func metadataError(version int16, cause error) error {
	return fmt.Errorf("read Metadata response version %d: %w", version, cause)
}
