package upstream

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// guardedConn applies Config.WriteDeadline. The caller of Request cannot do that: kgo queues and retries requests, so
// it may send one long after the call.
type guardedConn struct {
	net.Conn
	renew  func(context.Context) (time.Time, error)
	sendBy time.Time
}

// Write sends a frame. kgo writes one whole request at a time.
func (c *guardedConn) Write(frame []byte) (n int, err error) {
	if isUnfenced(frame) && !time.Now().Before(c.sendBy) {
		ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
		defer cancel()
		if c.sendBy, err = c.renew(ctx); err != nil {
			return 0, fmt.Errorf("%w: confirm that this sidecar is active: %v", net.ErrClosed, err) // kgo retries ErrClosed
		}
	}
	return c.Conn.Write(frame)
}

// isUnfenced reports whether a request changes offsets without naming a member, so that Kafka accepts it however late.
func isUnfenced(frame []byte) bool {
	frame = frame[min(4, len(frame)):] // the size
	header, err := wire.ParseRequestHeader(frame)
	if req := kmsg.RequestForKey(header.APIKey); err != nil || req == nil || !api.TraitsOf(req).WritesOffsets {
		return false
	}
	req, err := wire.DecodeRequest(header, frame)
	return err != nil || isUnfencedRequest(req)
}

// isUnfencedRequest is isUnfenced for a decoded request.
func isUnfencedRequest(req kmsg.Request) bool {
	commit, commits := req.(*kmsg.OffsetCommitRequest)
	return api.TraitsOf(req).WritesOffsets && (!commits || commit.MemberID == "")
}
