package proxy

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestLongFetchThrottlesAreRemembered(t *testing.T) {
	for version := int16(1); version <= new(kmsg.FetchResponse).MaxVersion(); version++ {
		for millis, want := range map[int32]bool{0: false, 5: false, 9000: true} {
			var p Proxy
			began := time.Now()
			frame := wire.AppendResponse(nil, 7, &kmsg.FetchResponse{Version: version, ThrottleMillis: millis})
			p.noteThrottle(version, frame[:responseHeaderBytes])
			p.noteThrottle(version, frame)
			if p.ThrottledUntil().After(began) != want {
				t.Errorf("version %d, %d ms: throttled until %v", version, millis, p.ThrottledUntil())
			}
		}
	}
}
