package upstream

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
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
	if writesOffsets(frame) && !time.Now().Before(c.sendBy) {
		ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
		defer cancel()
		if c.sendBy, err = c.renew(ctx); err != nil {
			return 0, fmt.Errorf("%w: confirm that this sidecar is active: %v", net.ErrClosed, err) // kgo retries ErrClosed
		}
	}
	return c.Conn.Write(frame)
}

func writesOffsets(frame []byte) bool {
	const keyAt = 4 // after the size
	if len(frame) < keyAt+2 {
		return false
	}
	req := kmsg.RequestForKey(int16(binary.BigEndian.Uint16(frame[keyAt:])))
	return req != nil && api.TraitsOf(req).WritesOffsets
}
