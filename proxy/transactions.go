package proxy

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

// offsetCommitWait is how long a producer has to find its group's coordinator, connect and send TxnOffsetCommit.
const offsetCommitWait = 2 * time.Second

// observeAddOffsets handles the upstream's response to AddOffsetsToTxn, before the client gets it.
func (c *conn) observeAddOffsets(s *slot, frame []byte) {
	response, err := wire.DecodeResponse(s.apiKey, s.version, frame)
	if err != nil {
		return // relay it unchanged
	}
	h, request, err := s.decodeRequest()
	if err != nil {
		return
	}
	req := request.(*kmsg.AddOffsetsToTxnRequest)
	switch code := response.(*kmsg.AddOffsetsToTxnResponse).ErrorCode; code {
	case 0:
		if c.librdkafka.Load() {
			c.addedOffsets.Store(true)
			c.expectOffsetCommit(req)
		}
	case kerr.GroupAuthorizationFailed.Code, kerr.TransactionalIDAuthorizationFailed.Code:
		// The client cannot commit offsets at all, and only the coordinator knows how its group is configured.
		if c.acls == nil { // otherwise the client lacks the ACL, not the sidecar
			c.proxy.coordinator.TransactionDenied(req.Group, c.clientOf(h), req.TransactionalID, code)
		}
	}
}

// expectOffsetCommit closes the connection if, after offsetCommitWait, it is idle, its transaction is still open, and
// no TxnOffsetCommit has followed req on any connection. That wakes a librdkafka producer that would hang.
//
// Such a producer caches the broker that coordinates its group. Since 2.10 it discards a broker that leaves the
// metadata, and all brokers if it can reach none, but keeps the cache entry. It then waits for that broker, whatever
// its timeout, until one of its connections opens or closes (rd_kafka_coord_req_fsm). With Kafka this is rare, because
// a broker that shuts down responds with NOT_COORDINATOR, which clears the entry. A sidecar keeps responding.
func (c *conn) expectOffsetCommit(req *kmsg.AddOffsetsToTxnRequest) {
	producer := producerKey{req.TransactionalID, req.ProducerID}
	c.proxy.expectedCommits.Store(producer, req)
	time.AfterFunc(offsetCommitWait, func() {
		stillExpected := c.proxy.expectedCommits.CompareAndDelete(producer, req)
		if !stillExpected || !c.addedOffsets.Load() || c.ctx.Err() != nil {
			return
		}
		if c.inflight.len() > 0 {
			c.expectOffsetCommit(req)
			return
		}
		c.proxy.logger.Info("closing an idle connection so that a librdkafka producer finds its coordinator again",
			"group", req.Group, "transactional_id", req.TransactionalID)
		c.close()
	})
}

// producerKey identifies a transactional producer.
type producerKey struct {
	transactionalID string
	producerID      int64
}
