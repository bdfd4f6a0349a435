package proxy

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Every rejected API has a response that carries an error, in every version that can be decoded.
func TestRejectedRequestsGetAPISpecificErrors(t *testing.T) {
	for key, r := range routes {
		want := int16(35)
		if key == keyAddOffsetsToTxn { // rejected for some groups
			want = 43
		} else if r.action != refuse && !isConsumerProtocolKey(key) { // rejected while hidden
			continue
		}
		for version := int16(0); version <= kmsg.RequestForKey(key).MaxVersion(); version++ {
			resp := unsupported(requestFor(key, version))
			if resp.Key() != key || resp.GetVersion() != version {
				t.Fatalf("api key %d, version %d: answered as %d, %d", key, version, resp.Key(), resp.GetVersion())
			}
			again := kmsg.ResponseForKey(key)
			again.SetVersion(version)
			if err := again.ReadFrom(resp.AppendTo(nil)); err != nil {
				t.Fatalf("api key %d, version %d: %v", key, version, err)
			}
			if text := fmt.Sprintf("%+v", again); !bytes.Contains([]byte(text), fmt.Appendf(nil, "ErrorCode:%d ", want)) {
				t.Errorf("%s version %d: no error %d in %s", kmsg.NameForKey(key), version, want, text)
			}
		}
	}
}

// requestFor returns a request of the given key for one group.
func requestFor(key, version int16) kmsg.Request {
	req := kmsg.RequestForKey(key)
	req.SetVersion(version)
	switch req := req.(type) {
	case *kmsg.ConsumerGroupDescribeRequest:
		req.Groups = []string{"g"}
	}
	return req
}
