package proxy

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Values of FindCoordinatorRequest.CoordinatorType.
const (
	coordinatorOfGroup       = 0
	coordinatorOfTransaction = 1
	coordinatorOfShareGroup  = 2
)

// isTransactionLookup reports whether req asks for a transaction coordinator and so must go upstream. A request has a
// single coordinator type, so it never needs splitting.
func isTransactionLookup(req *kmsg.FindCoordinatorRequest) bool {
	return req.CoordinatorType == coordinatorOfTransaction
}

// firstBatchedLookup is the first version of FindCoordinator that has a list of keys (KIP-699).
const firstBatchedLookup = 4

// locateFunc returns a group's node and the address of its listener, or false while no broker is known.
type locateFunc func(group string) (node int32, host string, port int32, ok bool)

// findGroupCoordinator responds to a FindCoordinator request of any type except transaction. Every group has a
// coordinator, even "".
func findGroupCoordinator(req *kmsg.FindCoordinatorRequest, locate locateFunc) *kmsg.FindCoordinatorResponse {
	resp := req.ResponseKind().(*kmsg.FindCoordinatorResponse)
	if req.Version >= firstBatchedLookup {
		for _, key := range req.CoordinatorKeys {
			resp.Coordinators = append(resp.Coordinators, findOneCoordinator(req, key, locate))
		}
		return resp
	}

	found := findOneCoordinator(req, req.CoordinatorKey, locate)
	resp.NodeID = found.NodeID
	resp.Host = found.Host
	resp.Port = found.Port
	resp.ErrorCode = found.ErrorCode
	resp.ErrorMessage = found.ErrorMessage
	return resp
}

// findOneCoordinator returns the result for one key of a request.
func findOneCoordinator(
	req *kmsg.FindCoordinatorRequest, key string, locate locateFunc,
) kmsg.FindCoordinatorResponseCoordinator {
	failure := func(err *kerr.Error) kmsg.FindCoordinatorResponseCoordinator {
		return kmsg.FindCoordinatorResponseCoordinator{
			Key: key, NodeID: -1, Port: -1, ErrorCode: err.Code, ErrorMessage: new(kafkaMessage(req, err)),
		}
	}

	// Only brokers look up share partition coordinators; share groups use the group type. Kafka also rejects the share
	// type below v6, and fails the whole request for an unknown type.
	if req.CoordinatorType != coordinatorOfGroup {
		return failure(kerr.InvalidRequest)
	}

	node, host, port, ok := locate(key)
	if !ok {
		return failure(kerr.CoordinatorNotAvailable)
	}
	return kmsg.FindCoordinatorResponseCoordinator{
		Key: key, NodeID: node, Host: host, Port: port, ErrorMessage: new(kafkaMessage(req, nil)),
	}
}

// kafkaMessage returns the message that Kafka sends with a result of FindCoordinator. Below v4 that is the error's
// text, even for NONE. From v4 on it is empty unless the whole request has failed.
func kafkaMessage(req *kmsg.FindCoordinatorRequest, err *kerr.Error) string {
	failsWholeRequest := err == kerr.InvalidRequest && req.CoordinatorType != coordinatorOfShareGroup
	switch {
	case req.Version >= firstBatchedLookup && !failsWholeRequest:
		return ""
	case err == nil:
		return "NONE"
	case err == kerr.CoordinatorNotAvailable:
		return "The coordinator is not available."
	}
	return "This most likely occurs because of a request being malformed by the client library " +
		"or the message was sent to an incompatible broker. See the broker logs for more details."
}
