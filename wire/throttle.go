package wire

import (
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// FetchThrottle returns the throttle time of a Fetch response, given its first bytes from the correlation id on. It
// returns 0 if those are too few, or if the header has tagged fields, of which Kafka defines none.
func FetchThrottle(version int16, start []byte) time.Duration {
	r := kbin.Reader{Src: start}
	r.Int32() // correlation id
	hasTags := flexible(kmsg.Fetch.Int16(), version) && r.Uvarint() != 0
	if version == 0 || hasTags {
		return 0
	}
	return time.Duration(r.Int32()) * time.Millisecond
}
