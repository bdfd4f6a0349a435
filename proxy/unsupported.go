package proxy

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// unsupported returns the error response for a rejected request.
//
// A producer that may not commit offsets in transactions gets UNSUPPORTED_FOR_MESSAGE_FORMAT. That code is fatal for
// just that producer in Java (TransactionManager's AddOffsetsToTxnHandler, like any unknown error), librdkafka
// (rd_kafka_txn_handle_AddOffsetsToTxn, explicitly) and franz-go (failProducerID for non-retriable errors). Other codes
// cause endless retries or aborts.
//
// KIP-848 requests and SaslHandshake v0 get UNSUPPORTED_VERSION, as from a broker with the consumer protocol disabled.
func unsupported(req kmsg.Request) kmsg.Response {
	code := kerr.UnsupportedVersion.Code
	resp := api.ErrorResponse(req, code)
	switch resp := resp.(type) {
	case *kmsg.SASLHandshakeResponse:
		resp.ErrorCode = code
	case *kmsg.AddOffsetsToTxnResponse:
		resp.ErrorCode = kerr.UnsupportedForMessageFormat.Code
	}
	return resp
}

// notCoordinator returns a NOT_COORDINATOR response to a transactional request, or nil if the API has none.
func notCoordinator(req kmsg.Request) kmsg.Response {
	code := kerr.NotCoordinator.Code
	resp := req.ResponseKind()
	switch resp := resp.(type) {
	case *kmsg.InitProducerIDResponse:
		resp.ErrorCode = code
		resp.ProducerID = -1
		resp.ProducerEpoch = -1
	case *kmsg.AddOffsetsToTxnResponse:
		resp.ErrorCode = code
	case *kmsg.EndTxnResponse:
		resp.ErrorCode = code
	case *kmsg.AddPartitionsToTxnResponse:
		// Only brokers send these versions.
		if resp.Version >= 4 {
			return nil
		}

		for _, requested := range req.(*kmsg.AddPartitionsToTxnRequest).Topics {
			t := kmsg.AddPartitionsToTxnResponseTopic{Topic: requested.Topic}
			for _, p := range requested.Partitions {
				partition := kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: p, ErrorCode: code}
				t.Partitions = append(t.Partitions, partition)
			}
			resp.Topics = append(resp.Topics, t)
		}
	default:
		return nil
	}
	return resp
}
