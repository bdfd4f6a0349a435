package proxy

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Ask sends one of the sidecar's own requests to the active coordinator, local or remote, by the same path as a
// client's request, and returns the response.
func (p *Proxy) Ask(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	woken, name := make(chan struct{}, 1), "offset-sidecar"
	wake := func() {
		select {
		case woken <- struct{}{}:
		default:
		}
	}
	s := new(session)
	s.init(p, anyNode, "", wake, func() bool { return ctx.Err() != nil })
	defer s.end()
	frame := kmsg.NewRequestFormatter(kmsg.FormatterClientID(name)).AppendRequest(nil, req, 0)
	c := s.submit(req, frame[4:], &name, 0, nil)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		a, until, err := c.result(time.Now())
		switch {
		case err != nil:
			return nil, err
		case a.response != nil:
			return a.response, nil
		case a.frame != nil:
			return wire.DecodeResponse(req.Key(), req.GetVersion(), a.frame)
		}
		if !until.IsZero() {
			timer.Reset(time.Until(until))
		}
		select {
		case <-woken:
		case <-timer.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
