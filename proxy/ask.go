package proxy

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Ask sends one of the sidecar's own requests to the active coordinator, local or remote, by the same path as a
// client's request, and returns the response.
func (p *Proxy) Ask(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	woken := make(chan struct{}, 1)
	wake := func() { signal(woken) }
	callerGone := func() bool { return ctx.Err() != nil }
	s := new(session)
	s.init(p, anyNode, "", wake, callerGone)
	defer s.end()

	clientID := "offset-sidecar"
	frame := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, req, 0)
	c := s.submit(req, frame[4:], &clientID, 0, nil)

	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		result, until, err := c.poll(time.Now())
		switch {
		case err != nil:
			return nil, err
		case result.response != nil:
			return result.response, nil
		case result.frame != nil:
			return wire.DecodeResponse(req.Key(), req.GetVersion(), result.frame)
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

var errNoActive = errors.New("no other sidecar is active")

// AskOther is like Ask, but fails immediately unless another sidecar is active and reachable.
func (p *Proxy) AskOther(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if p.target().link == nil {
		return nil, errNoActive
	}
	return p.Ask(ctx, req)
}
