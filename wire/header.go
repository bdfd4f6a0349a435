package wire

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// RequestHeader is a decoded Kafka request header.
type RequestHeader struct {
	APIKey, APIVersion int16
	CorrelationID      int32
	ClientID           *string // nil if null, and in ControlledShutdown v0, which has none
	// Length is the size of the header in bytes. For an unknown API key it ends after the client id, because whether
	// tags follow depends on the key.
	Length int
}

// neverFlexible is the first flexible version of a key that has none.
const neverFlexible = 1<<15 - 1

// firstFlexible holds the first version with tagged fields (KIP-482) for each known API key.
var firstFlexible = func() (first [kmsg.MaxKey + 1]int16) {
	for key := range first {
		first[key] = neverFlexible
		r := kmsg.RequestForKey(int16(key))
		if r == nil {
			continue
		}
		for v := r.MaxVersion(); v >= 0; v-- {
			if r.SetVersion(v); !r.IsFlexible() {
				break
			}
			first[key] = v
		}
	}
	return first
}()

// flexible reports whether a key and version use tagged fields. Versions above the highest known one are assumed to
// match it.
func flexible(key, version int16) bool {
	return key >= 0 && int(key) < len(firstFlexible) && version >= firstFlexible[key]
}

// ParseRequestHeader parses a request header of any key and version. frame may be a prefix: ErrShort means that more
// bytes are needed. Any other error is final.
func ParseRequestHeader(frame []byte) (RequestHeader, error) {
	r := reader{b: frame}
	h := RequestHeader{APIKey: r.int16(), APIVersion: r.int16(), CorrelationID: r.int32()}
	// ApiVersions gets a response in any version (KIP-511).
	isBadVersion := h.APIVersion < 0 && h.APIKey != int16(kmsg.ApiVersions)
	if r.err == nil && (h.APIKey < 0 || isBadVersion) {
		return h, fmt.Errorf("%w: api key %d, version %d", ErrMalformed, h.APIKey, h.APIVersion)
	}
	if h.APIKey == 7 && h.APIVersion == 0 { // ControlledShutdown 0: header version 0
		h.Length = r.pos
		return h, r.err
	}
	// The client id is a non-compact string even in header v2, because ApiVersions is sent before versions are known.
	n := r.stringLen()
	r.skipLen(n, true)
	if r.err == nil && n >= 0 {
		id := string(r.b[r.pos-n : r.pos])
		h.ClientID = &id
	}
	r.flexible = flexible(h.APIKey, h.APIVersion)
	r.skipTags()
	h.Length = r.pos
	return h, r.err
}

// ProduceAcks returns the acks and the timeout in milliseconds from a prefix of a Produce request body. A request with
// acks=0 gets no response.
func ProduceAcks(version int16, body []byte) (acks int16, timeout int32, err error) {
	r := reader{b: body, flexible: flexible(0, version)}
	if version >= 3 {
		r.skipString(true) // the transactional id
	}
	acks = r.int16()
	timeout = r.int32()
	return acks, timeout, r.err
}

// TransactionalID returns the transactional id from a prefix of a Produce or TxnOffsetCommit request body. It returns nil
// for other requests, and if the id is null or cannot be read.
func TransactionalID(key, version int16, body []byte) []byte {
	if k := kmsg.Key(key); k != kmsg.TxnOffsetCommit && (k != kmsg.Produce || version < 3) {
		return nil
	}
	r := reader{b: body, flexible: flexible(key, version)}
	return r.string(true)
}

// FetchWait returns the maximum wait in milliseconds from a prefix of a Fetch request body.
func FetchWait(version int16, body []byte) (int32, error) {
	r := reader{b: body}
	if version < 15 {
		r.skip(4) // the replica id
	}
	return r.int32(), r.err
}

// SoleTopic returns the name or id of the topic from a prefix of a Produce or Fetch request body. Both are zero unless
// the request lists exactly one topic.
func SoleTopic(key, version int16, body []byte) (name string, id [16]byte) {
	const firstWithIDs, lastProduce, lastFetch = 13, 13, 18
	r := reader{b: body, flexible: flexible(key, version)}
	switch k := kmsg.Key(key); {
	case k == kmsg.Produce && version >= 3 && version <= lastProduce:
		r.skipString(true) // the transactional id
		r.skip(2 + 4)      // acks and timeout
	case k == kmsg.Fetch && version >= 4 && version <= lastFetch:
		if version < 15 {
			r.skip(4) // the replica id
		}
		r.skip(3*4 + 1) // the wait, two sizes and the isolation level
		if version >= 7 {
			r.skip(2 * 4) // the session
		}
	default:
		return "", id
	}
	switch {
	case r.partialArrayLen() != 1:
	case version >= firstWithIDs:
		copy(id[:], r.bytes(len(id)))
	default:
		name = string(r.string(false))
	}
	return name, id
}

// ShareFetchWait returns the maximum wait in milliseconds from a prefix of a ShareFetch request body.
func ShareFetchWait(version int16, body []byte) (int32, error) {
	r := reader{b: body, flexible: flexible(78, version)}
	r.skipString(true) // group
	r.skipString(true) // member
	r.skip(4)          // session epoch
	return r.int32(), r.err
}

// SASLErrorCode returns the error code of a SaslHandshake or SaslAuthenticate response.
func SASLErrorCode(key, version int16, frame []byte) (int16, error) {
	r := reader{b: frame, flexible: flexible(key, version)}
	r.skip(4) // the correlation id
	r.skipTags()
	code := r.int16()
	return code, r.err
}

// Size limits for decoding requests other than group requests. MaxDecoded applies to those with an entry per consumed
// partition, MaxCommand to IncrementalAlterConfigs, which carries the sidecars' commands, and maxDecodedOther to the rest.
const (
	maxDecodedOther = 256 << 10
	MaxDecoded      = 1 << 20
	MaxCommand      = 6 << 20
)

func decodeLimit(key int16) int {
	switch kmsg.Key(key) {
	case kmsg.Fetch, kmsg.ListOffsets, kmsg.OffsetForLeaderEpoch:
		return MaxDecoded
	case kmsg.IncrementalAlterConfigs:
		return MaxCommand
	}
	return maxDecodedOther
}

// DecodeRequest decodes a request. h must be the result of ParseRequestHeader for the same frame. As in Kafka, bytes
// after the last field are ignored. Requests other than group requests are subject to a size limit.
//
// The body is first validated as strictly as Kafka does, because [kmsg] reads null arrays and bytes as empty, and
// iterates over every claimed tag: five bytes can claim four billion. A flexible version without a schema in this
// package therefore yields ErrVersion.
//
// Byte slices in the result alias frame; strings do not. The caller must not modify frame afterwards, and should copy
// any slice that it keeps for long.
func DecodeRequest(h RequestHeader, frame []byte) (kmsg.Request, error) {
	req := kmsg.RequestForKey(h.APIKey)
	if req == nil || h.APIVersion > req.MaxVersion() {
		return nil, fmt.Errorf("%w: api key %d, version %d", ErrVersion, h.APIKey, h.APIVersion)
	}
	body := frame[h.Length:]
	layout, ours := groupRequests[h.APIKey]
	if !ours {
		if limit := decodeLimit(h.APIKey); len(body) > limit {
			return nil, fmt.Errorf("%s version %d: body of %d bytes exceeds the decoding limit of %d",
				kmsg.NameForKey(h.APIKey), h.APIVersion, len(body), limit)
		}
		layout = otherRequests[h.APIKey]
	}
	r := reader{b: body, flexible: flexible(h.APIKey, h.APIVersion), tagSchemas: taggedStructs[h.APIKey]}
	switch {
	case layout != nil:
		r.checkStruct(layout, h.APIVersion)
		if r.err != nil {
			return nil, fmt.Errorf("%s version %d: %w at byte %d of %d",
				kmsg.NameForKey(h.APIKey), h.APIVersion, r.err, h.Length+r.pos, len(frame))
		}
		body = body[:r.pos]
	case r.flexible:
		return nil, fmt.Errorf("%w: api key %d, version %d", ErrVersion, h.APIKey, h.APIVersion)
	}
	req.SetVersion(h.APIVersion)
	if err := req.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("%s version %d: %w", kmsg.NameForKey(h.APIKey), h.APIVersion, ErrShort)
	}
	return req, nil
}
