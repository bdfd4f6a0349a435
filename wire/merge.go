package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Local topics are merged into the upstream's Fetch and Metadata responses without decoding them, as those can be many
// megabytes.

// MergeFetch inserts the topics of ours ahead of those in a Fetch response, of which only a prefix is needed. It
// appends the new start of the response to dst, and returns how many bytes of prefix that replaces.
func MergeFetch(dst, prefix []byte, ours *kmsg.FetchResponse) (_ []byte, replaced int, err error) {
	r := reader{b: prefix, flexible: ours.IsFlexible()}
	r.skipToFetchTopics(ours.Version)
	before := r.pos
	upstreamTopics := r.partialArrayLen()
	if r.err != nil {
		return dst, 0, fmt.Errorf("read Fetch response version %d: %w", ours.Version, r.err)
	}
	own := reader{b: AppendResponseFrame(nil, 0, ours), flexible: r.flexible}
	own.skipToFetchTopics(ours.Version)
	own.partialArrayLen()
	topics := own.b[own.pos:]
	if r.flexible {
		topics = topics[:len(topics)-1] // drop the empty top-level tag section
	}
	dst = appendArrayLen(append(dst, prefix[:before]...), upstreamTopics+len(ours.Topics), r.flexible)
	return append(dst, topics...), r.pos, nil
}

func (r *reader) skipToFetchTopics(version int16) {
	r.skip(4) // the correlation id
	r.skipTags()
	if version >= 1 {
		r.skip(4) // throttle time
	}
	if version >= 7 {
		r.skip(2 + 4) // error code, session id
	}
}

func appendArrayLen(dst []byte, n int, flexible bool) []byte {
	if flexible {
		return binary.AppendUvarint(dst, uint64(n)+1)
	}
	return binary.BigEndian.AppendUint32(dst, uint32(n))
}

// ListedTopic summarizes a topic in a Metadata response.
type ListedTopic struct {
	Name       string
	ID         [16]byte
	Internal   bool
	Partitions int32
}

// MergeMetadata returns a copy of a Metadata response that contains the topics of ours, plus the original topics that
// keep accepts.
func MergeMetadata(frame []byte, ours *kmsg.MetadataResponse, keep func(ListedTopic) bool) ([]byte, error) {
	var topics [][]byte
	own := AppendResponseFrame(nil, 0, ours)
	collect := func(_ ListedTopic, raw []byte) { topics = append(topics, raw) }
	if _, _, err := forEachTopic(own, ours.Version, collect); err != nil {
		return nil, err
	}
	before, after, err := forEachTopic(frame, ours.Version, func(t ListedTopic, raw []byte) {
		if keep(t) {
			topics = append(topics, raw)
		}
	})
	if err != nil {
		return nil, err
	}
	out := append(make([]byte, 0, len(frame)+len(own)), frame[:before]...)
	out = appendArrayLen(out, len(topics), ours.IsFlexible())
	for _, raw := range topics {
		out = append(out, raw...)
	}
	return append(out, frame[after:]...), nil
}

// metadataPartition is the schema of a partition in a Metadata response: error code, index, leader, leader epoch,
// replicas, ISR and offline replicas.
var metadataPartition = []field{num(2+4+4, 0), num(4, 7), int32s(), int32s(), int32s().since(5)}

// forEachTopic calls each for every topic in a Metadata response, and returns the start and end offsets of the topic
// array.
func forEachTopic(frame []byte, version int16, each func(t ListedTopic, raw []byte)) (before, after int, err error) {
	r := &reader{b: frame, flexible: flexible(3, version)}
	r.skip(4) // the correlation id
	r.skipTags()
	new(addresses).findMetadata(r, version)
	if version >= 2 {
		r.skipString(true) // the cluster id
	}
	if version >= 1 {
		r.skip(4) // the controller
	}
	before = r.pos
	for n := r.arrayLen(false); n > 0 && r.err == nil; n-- {
		from := r.pos
		r.skip(2) // error code
		t := ListedTopic{Name: string(r.string(true))}
		if version >= 10 {
			copy(t.ID[:], r.bytes(len(t.ID)))
		}
		t.Internal = version >= 1 && r.int8() != 0
		t.Partitions = int32(r.arrayLen(false))
		for p := t.Partitions; p > 0 && r.err == nil; p-- {
			r.unknownTags = 0 // these tags are never decoded, so maxTags need not apply
			r.checkStruct(metadataPartition, version)
		}
		if version >= 8 {
			r.skip(4) // authorized operations
		}
		if r.skipTags(); r.err == nil {
			each(t, frame[from:r.pos])
		}
	}
	if r.err != nil {
		return 0, 0, fmt.Errorf("read Metadata response version %d: %w", version, r.err)
	}
	return before, r.pos, nil
}
