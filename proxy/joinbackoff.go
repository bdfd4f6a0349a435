package proxy

import (
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
)

// delayRejectedJoin blocks until quirks.JoinBackoff has passed since began, if result rejects a joining heartbeat with
// COORDINATOR_LOAD_IN_PROGRESS. Java clients would otherwise resend it in a tight loop.
func (c *conn) delayRejectedJoin(s *slot, result outcome, began time.Time) error {
	if !api.IsJoinHeartbeat(s.call.request) {
		return nil
	}

	response := result.response
	if response == nil {
		// A frame that cannot be decoded is relayed without a delay.
		response, _ = wire.DecodeResponse(s.apiKey, s.call.request.GetVersion(), result.frame)
	}
	if !api.HasError(response, kerr.CoordinatorLoadInProgress.Code) {
		return nil
	}

	if err := c.flush(); err != nil {
		return err
	}

	// This cannot use waitForWork, which returns at once for a request that has its response.
	select {
	case <-time.After(time.Until(began.Add(quirks.JoinBackoff))):
		return nil
	case <-c.ctx.Done():
		return net.ErrClosed
	}
}
