package proxy

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

// minNotedThrottle is the shortest throttle time that suggests a quota that can starve a consumer.
const minNotedThrottle = time.Second

// noteThrottle remembers a throttled Fetch response, given as much of its frame as has arrived.
func (p *Proxy) noteThrottle(version int16, frame []byte) {
	if throttle := wire.FetchThrottle(version, frame[4:]); throttle >= minNotedThrottle {
		p.clients.throttledUntil.Store(time.Now().Add(throttle).UnixMilli())
	}
}

// ThrottledUntil returns the end of the last wait that a broker's quota has imposed on any client's fetches.
func (p *Proxy) ThrottledUntil() time.Time { return time.UnixMilli(p.clients.throttledUntil.Load()) }
