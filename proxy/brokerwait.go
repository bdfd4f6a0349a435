package proxy

import (
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// brokerWait specifies when a request expects its response.
type brokerWait struct {
	max   time.Duration // how long the broker may wait on purpose, for records or replicas
	noAck bool          // it is a Produce with acks=0, which gets no response
}

// startsWithTimeout reports whether requests with this key carry their timeout near the start of the body.
func startsWithTimeout(key int16) bool {
	return key == keyProduce || key == keyFetch || key == keyShareFetch
}

// readBrokerWait reads just enough of a Produce or a fetch to learn its wait, so that a large one can still be spliced.
// It returns the zero value for other requests.
func (c *conn) readBrokerWait(h wire.RequestHeader, total int) (brokerWait, error) {
	if !startsWithTimeout(h.APIKey) {
		return brokerWait{}, nil
	}

	// Eight bytes of the body are enough, unless it starts with a transactional id or a group.
	need := 4 + h.Length + 8
	for {
		if err := c.in.fill(min(need, total)); err != nil {
			return brokerWait{}, err
		}
		wait, err := parseBrokerWait(h, c.bufferedBody(h, total))
		if err == nil {
			return wait, nil
		}

		have := len(c.in.buffered())
		moreMayHelp := errors.Is(err, wire.ErrShort) && have < total && have <= maxHeader
		if !moreMayHelp {
			return brokerWait{}, unreadableWaitError(h.APIKey, err)
		}
		need = 2 * have
	}
}

// parseBrokerWait parses the start of the body of a Fetch, ShareFetch or Produce.
func parseBrokerWait(h wire.RequestHeader, body []byte) (brokerWait, error) {
	switch h.APIKey {
	case keyFetch:
		// A truncated request is left for the broker to reject.
		wait, _ := wire.FetchWait(h.APIVersion, body)
		return brokerWait{max: millis(wait)}, nil
	case keyShareFetch:
		wait, err := wire.ShareFetchWait(h.APIVersion, body)
		return brokerWait{max: millis(wait)}, err
	}

	// The timeout of a Produce applies only to the wait for the other replicas.
	const allReplicas = -1
	acks, timeout, err := wire.ProduceAcks(h.APIVersion, body)
	if acks == allReplicas {
		return brokerWait{max: millis(timeout)}, err
	}
	return brokerWait{noAck: acks == 0}, err
}

func unreadableWaitError(key int16, cause error) error {
	field := "acks"
	if key == keyShareFetch {
		field = "max wait"
	}
	return protocolErrorf(tracing.ProtocolErrorRequest, "cannot read %s from %s request: %v",
		field, kmsg.NameForKey(key), cause)
}

// adminTimeout returns the timeout field of an admin request, or 0 if it has none.
func adminTimeout(h wire.RequestHeader, frame []byte) time.Duration {
	if _, ok := kmsg.RequestForKey(h.APIKey).(kmsg.TimeoutRequest); !ok {
		return 0
	}
	req, err := wire.DecodeRequest(h, frame)
	if err != nil {
		// The broker will reject it.
		return 0
	}
	return millis(req.(kmsg.TimeoutRequest).Timeout())
}

// millis converts a timeout field of a request. A negative one counts as 0.
func millis(n int32) time.Duration { return time.Duration(max(n, 0)) * time.Millisecond }
