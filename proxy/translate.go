package proxy

import (
	"encoding/binary"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// translateRequest converts a group request that only some coordinators accept to the nearest version that all accept:
// an older active sidecar, and any supported upstream that owns the group. It changes req in place and returns its
// frame. Both frames lack the length prefix.
//
// Unlike Kafka: the per-partition timestamp of OffsetCommit v1 is dropped. As with every later version, the commit time
// is the coordinator's.
func translateRequest(h wire.RequestHeader, req kmsg.Request, frame []byte) []byte {
	switch {
	case h.APIKey == keyOffsetCommit && h.APIVersion == 1:
		// Kafka 4.0 has removed this version (KIP-896).
		req.SetVersion(2)
	case h.APIKey == keyDeleteGroups && h.APIVersion == 3:
		// Kafka 4.4 has added this version, for an optional error message.
		req.SetVersion(2)
	default:
		return frame
	}

	frame = req.AppendTo(slices.Clone(frame[:h.Length]))
	binary.BigEndian.PutUint16(frame[2:], uint16(req.GetVersion()))
	return frame
}

// replaceBody returns a copy of a request frame with another body. Both frames have a size prefix.
func replaceBody(h wire.RequestHeader, frame []byte, body kmsg.Request) []byte {
	replaced := wire.Unlimited(body).AppendTo(slices.Clone(frame[:4+h.Length]))
	binary.BigEndian.PutUint32(replaced, uint32(len(replaced)-4))
	return replaced
}

// translateResponse converts the response to a translated request to the version that the client sent.
func translateResponse(s *slot, result outcome) (_ outcome, err error) {
	executed := s.call.request.GetVersion()
	if executed == s.version {
		return result, nil
	}
	if result.response == nil {
		result.response, err = wire.DecodeResponse(s.apiKey, executed, result.frame)
		if err != nil {
			return result, err
		}
	}
	result.response.SetVersion(s.version)
	return result, nil
}
