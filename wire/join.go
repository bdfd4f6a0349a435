package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Our topics are added to the upstream's replies to Fetch and Metadata without decoding those: they may have many megabytes.

// JoinFetch puts our topics before those of a reply to Fetch, of which a prefix will do. It appends to dst the bytes that replace
// the reply's first ones, and gives how many those are.
func JoinFetch(dst, prefix []byte, ours *kmsg.FetchResponse) (_ []byte, replaced int, err error) {
	r := reader{b: prefix, flexible: ours.IsFlexible()}
	r.toFetchTopics(ours.Version)
	before := r.at
	theirs := r.elementsLen()
	if r.err != nil {
		return dst, 0, fmt.Errorf("reading a reply to Fetch version %d: %w", ours.Version, r.err)
	}
	own := reader{b: AppendResponseFrame(nil, 0, ours), flexible: r.flexible}
	own.toFetchTopics(ours.Version)
	own.elementsLen()
	topics := own.b[own.at:]
	if r.flexible {
		topics = topics[:len(topics)-1] // we send no tags
	}
	dst = appendArrayLen(append(dst, prefix[:before]...), theirs+len(ours.Topics), r.flexible)
	return append(dst, topics...), r.at, nil
}

func (r *reader) toFetchTopics(version int16) {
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

// ListedTopic is a topic in a reply to Metadata.
type ListedTopic struct {
	Name       string
	ID         [16]byte
	Internal   bool
	Partitions int32
}

// JoinMetadata gives a reply to Metadata with our topics, and of its own only those that keep accepts.
func JoinMetadata(frame []byte, ours *kmsg.MetadataResponse, keep func(ListedTopic) bool) ([]byte, error) {
	var topics [][]byte
	own := AppendResponseFrame(nil, 0, ours)
	if _, _, err := eachListed(own, ours.Version, func(_ ListedTopic, raw []byte) { topics = append(topics, raw) }); err != nil {
		return nil, err
	}
	before, after, err := eachListed(frame, ours.Version, func(t ListedTopic, raw []byte) {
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

// listedPartition: error code, number, leader, its epoch, replicas, those in sync, those offline.
var listedPartition = []field{num(2+4+4, 0), num(4, 7), ints(), ints(), ints().since(5)}

// eachListed walks the topics of a reply to Metadata, and gives where their array begins and ends.
func eachListed(frame []byte, version int16, each func(t ListedTopic, raw []byte)) (before, after int, err error) {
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
	before = r.at
	for n := r.arrayLen(false); n > 0 && r.err == nil; n-- {
		from := r.at
		r.skip(2) // error code
		t := ListedTopic{Name: string(r.string(true))}
		if version >= 10 {
			copy(t.ID[:], r.bytes(len(t.ID)))
		}
		t.Internal = version >= 1 && r.int8() != 0
		t.Partitions = int32(r.arrayLen(false))
		for p := t.Partitions; p > 0 && r.err == nil; p-- {
			r.tags = 0 // they are not decoded
			r.checkStruct(listedPartition, version)
		}
		if version >= 8 {
			r.skip(4) // authorized operations
		}
		if r.skipTags(); r.err == nil {
			each(t, frame[from:r.at])
		}
	}
	if r.err != nil {
		return 0, 0, fmt.Errorf("reading a reply to Metadata version %d: %w", version, r.err)
	}
	return before, r.at, nil
}
