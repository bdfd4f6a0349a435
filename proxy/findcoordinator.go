package proxy

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Values of FindCoordinatorRequest.CoordinatorType.
const (
	coordinatorOfTransaction = 1
	coordinatorOfShareGroup  = 2
)

// isTransactionLookup reports whether req asks for a transaction coordinator and so must go upstream. A request has a
// single coordinator type, so it never needs splitting.
func isTransactionLookup(req *kmsg.FindCoordinatorRequest) bool {
	return req.CoordinatorType == coordinatorOfTransaction
}

// findGroupCoordinator responds to a FindCoordinator request of any type except transaction. coordinatorOf returns a
// group's node and its listener address, or false while no broker is known. Every group has a coordinator, even "".
func findGroupCoordinator(
	req *kmsg.FindCoordinatorRequest, coordinatorOf func(group string) (nodeID int32, host string, port int32, ok bool),
) *kmsg.FindCoordinatorResponse {
	resp := req.ResponseKind().(*kmsg.FindCoordinatorResponse)
	lookUp := func(key string) kmsg.FindCoordinatorResponseCoordinator {
		c := kmsg.NewFindCoordinatorResponseCoordinator()
		c.Key, c.NodeID, c.Port = key, -1, -1
		var err *kerr.Error
		switch req.CoordinatorType {
		case 0:
			var ok bool
			if c.NodeID, c.Host, c.Port, ok = coordinatorOf(key); !ok {
				c.NodeID, c.Host, c.Port, err = -1, "", -1, kerr.CoordinatorNotAvailable
			}
		default:
			// Only brokers look up share partition coordinators; share groups use the group type. Kafka also rejects
			// the share type below v6, and fails the whole request for an unknown type.
			err = kerr.InvalidRequest
		}
		// As in Kafka: below v4 the message is the error's text, even for NONE. From v4 on it is empty unless the whole
		// request failed.
		text := ""
		if err != nil {
			c.ErrorCode = err.Code
		}
		switch {
		case req.Version < 4 && err == nil:
			text = "NONE"
		case req.Version < 4 || err == kerr.InvalidRequest && req.CoordinatorType != coordinatorOfShareGroup:
			text = kafkaMessage(err)
		}
		c.ErrorMessage = &text
		return c
	}
	if req.Version >= 4 {
		for _, key := range req.CoordinatorKeys {
			resp.Coordinators = append(resp.Coordinators, lookUp(key))
		}
		return resp
	}
	c := lookUp(req.CoordinatorKey)
	resp.NodeID, resp.Host, resp.Port = c.NodeID, c.Host, c.Port
	resp.ErrorCode, resp.ErrorMessage = c.ErrorCode, c.ErrorMessage
	return resp
}

// kafkaMessage returns Kafka's text for either of the two errors that FindCoordinator can return.
func kafkaMessage(err *kerr.Error) string {
	if err == kerr.CoordinatorNotAvailable {
		return "The coordinator is not available."
	}
	return "This most likely occurs because of a request being malformed by the client library " +
		"or the message was sent to an incompatible broker. See the broker logs for more details."
}
