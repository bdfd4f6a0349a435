package proxy

import (
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A Fetch is decoded only while a live seek is watched (reads.go, gate.go), or if its client has a rate limit
// (limitedfetch.go). One that is changed has no fetch session, because in a session a request names only the partitions
// whose offsets have changed (KIP-227).

// controlFetch sends the next request, a Fetch, if a gate or a rate limit applies to it. Otherwise it stays in the buffer.
func (c *conn) controlFetch(h wire.RequestHeader, total int) (handled bool, err error) {
	c.fetchRound = c.proxy.limits.round.Load()
	isWatching := c.proxy.reads.isWatching()
	if c.fetchRound == 0 && !isWatching {
		return false, nil
	}

	sender := c.clientOf(h)
	client := clientKey{sender.ID, sender.Host}
	limits := c.proxy.limitsOf(client)
	if len(limits) == 0 && !isWatching || total > int(c.proxy.config.MaxGroupFrame) {
		return false, nil
	}
	if err := c.in.fill(total); err != nil {
		return false, err
	}
	frame := c.in.buffered()[4:total]
	req, ok := request{RequestHeader: h, frame: frame}.decode().(*kmsg.FetchRequest)
	if !ok {
		return false, nil
	}

	// The local offsets topic has neither gates nor limits.
	mayChange := !c.mayInvolveOffsetsTopic(h, total) || !c.proxy.config.Topic.MayConcern(h.APIKey, frame[h.Length:])
	gated, hidesSeek := c.observeFetch(client, req, mayChange)
	var limited *limitedFetch
	var hidesLimit bool
	if mayChange {
		limited, hidesLimit = c.limitFetch(limits, req)
	}

	switch {
	case req.SessionEpoch > 0 && (gated != nil || limited != nil || hidesSeek || hidesLimit):
		// The first request of the next session names all its partitions.
		wire.BreakFetchSession(h.APIVersion, frame[h.Length:])
		return false, nil
	case gated == nil && limited == nil:
		return false, nil
	}
	return true, c.sendFilteredFetch(h, req, total, c.prepareFetch(req, gated, limited))
}

// prepareFetch changes a request for its gates and its limit, of which one may be nil. It returns the filter for the response.
func (c *conn) prepareFetch(req *kmsg.FetchRequest, gated *gatedFetch, limited *limitedFetch) responseFilter {
	if limited != nil {
		limited.prepare(req)
	}
	if gated == nil {
		return limited.trim
	}

	gated.prepare(req)
	sent := slot{limitRound: c.fetchRound}
	return func(resp *kmsg.FetchResponse) (hold func()) {
		holdAtGate, holdForLimit := gated.cut(resp), func() {}
		switch {
		case limited != nil:
			holdForLimit = limited.trim(resp)
		case c.precedesLimit(&sent):
			holdForLimit = c.withholdLimited(resp)
		}
		return func() {
			holdAtGate()
			holdForLimit()
		}
	}
}
