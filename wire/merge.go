package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Local topics are merged into the upstream's Fetch responses without decoding them, as those can be many megabytes.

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
