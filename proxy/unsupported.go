package proxy

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// unsupported answers refused requests, each in its own form.
//
// A producer that may not commit offsets in transactions gets UNSUPPORTED_FOR_MESSAGE_FORMAT, which ends only that producer:
// the Java client (TransactionManager's AddOffsetsToTxnHandler, like any unknown error), librdkafka
// (rd_kafka_txn_handle_AddOffsetsToTxn, by name) and franz-go (failProducerID for non-retriable errors) make it fatal, while
// other codes are retried or abort one transaction over and over. Other requests get UNSUPPORTED_VERSION: the
// protocol of KIP-848, as from a Kafka that has it switched off, and SaslHandshake 0.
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

// notCoordinator says that the transaction's coordinator is elsewhere; nil if a request has no such answer.
func notCoordinator(req kmsg.Request) kmsg.Response {
	code, resp := kerr.NotCoordinator.Code, req.ResponseKind()
	switch resp := resp.(type) {
	case *kmsg.InitProducerIDResponse:
		resp.ErrorCode, resp.ProducerID, resp.ProducerEpoch = code, -1, -1
	case *kmsg.AddOffsetsToTxnResponse:
		resp.ErrorCode = code
	case *kmsg.EndTxnResponse:
		resp.ErrorCode = code
	case *kmsg.AddPartitionsToTxnResponse:
		if resp.Version >= 4 { // only brokers send that
			return nil
		}
		for _, asked := range req.(*kmsg.AddPartitionsToTxnRequest).Topics {
			t := kmsg.AddPartitionsToTxnResponseTopic{Topic: asked.Topic}
			for _, p := range asked.Partitions {
				t.Partitions = append(t.Partitions, kmsg.AddPartitionsToTxnResponseTopicPartition{Partition: p, ErrorCode: code})
			}
			resp.Topics = append(resp.Topics, t)
		}
	default:
		return nil
	}
	return resp
}
