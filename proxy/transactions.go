package proxy

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// offsetCommitWait is how long a producer has to find its group's coordinator, connect and send TxnOffsetCommit.
	offsetCommitWait    = 2 * time.Second
	maxOffsetCommitWait = 32 * time.Second // the last interval in expectOffsetCommit
)

// observeAddOffsets handles the upstream's response to AddOffsetsToTxn, before the client gets it.
func (c *conn) observeAddOffsets(s *slot, frame []byte) {
	response, err := wire.DecodeResponse(s.apiKey, s.version, frame)
	if err != nil {
		// The client still gets the response, unchanged.
		return
	}

	h, request, err := s.decodeRequest()
	if err != nil {
		return
	}

	req := request.(*kmsg.AddOffsetsToTxnRequest)
	switch code := response.(*kmsg.AddOffsetsToTxnResponse).ErrorCode; code {
	case 0:
		if c.librdkafka.Load() {
			c.proxy.expectedCommits.Store(producerKey{req.TransactionalID, req.ProducerID}, req)
			sender := c.clientOf(h)
			c.expectOffsetCommit(req, clientKey{sender.ID, sender.Host}, offsetCommitWait)
		}
	case kerr.GroupAuthorizationFailed.Code, kerr.TransactionalIDAuthorizationFailed.Code:
		// The client cannot commit offsets at all, and only the coordinator knows how its group is configured.
		// If ACLs are checked, it is the client that lacks one, and not the sidecar.
		if c.acls == nil {
			c.proxy.backend().Coordinator.TransactionDenied(req.Group, c.clientOf(h), req.TransactionalID, code)
		}
	}
}

// observeEndTxn ends the wait for a TxnOffsetCommit. The producer may have added its offsets on another connection.
func (c *conn) observeEndTxn(s *slot) {
	if _, request, err := s.decodeRequest(); err == nil {
		req := request.(*kmsg.EndTxnRequest)
		c.proxy.expectedCommits.Delete(producerKey{req.TransactionalID, req.ProducerID})
	}
}

// expectOffsetCommit closes the connection if, after wait, it is idle, its transaction is still open, and
// no TxnOffsetCommit has followed req on any connection. That wakes a librdkafka producer that would hang.
//
// Such a producer caches the broker that coordinates its group. Since 2.10 it discards a broker that leaves the
// metadata, and all brokers if it can reach none, but keeps the cache entry. It then waits for that broker, whatever
// its timeout, until one of its connections opens or closes (rd_kafka_coord_req_fsm). With Kafka this is rare, because
// a broker that shuts down responds with NOT_COORDINATOR, which clears the entry. A sidecar keeps responding.
//
// The producer can also stall after this connection has closed. The check therefore repeats at growing intervals, and
// closes the client's unused connections instead: one of them has replaced this one.
func (c *conn) expectOffsetCommit(req *kmsg.AddOffsetsToTxnRequest, client clientKey, wait time.Duration) {
	p := c.proxy
	producer := producerKey{req.TransactionalID, req.ProducerID}
	time.AfterFunc(wait, func() {
		// A TxnOffsetCommit or EndTxn removes the entry, and a later AddOffsetsToTxn replaces it.
		expected, _ := p.expectedCommits.Load(producer)
		hasMovedOn := expected != req
		if hasMovedOn || wait > maxOffsetCommitWait || p.ctx.Err() != nil {
			p.expectedCommits.CompareAndDelete(producer, req)
			return
		}

		var idle []*conn
		switch {
		case c.ctx.Err() != nil:
			idle = p.unusedConns(client)
		case c.inflight.len() == 0:
			idle = []*conn{c}
		default:
			// Closing now would fail the requests in flight.
			c.expectOffsetCommit(req, client, wait)
			return
		}

		for _, idleConn := range idle {
			p.logger.Info("closing an idle connection so that a librdkafka producer finds its coordinator again",
				"group", req.Group, "transactional_id", req.TransactionalID)
			idleConn.close()
		}
		c.expectOffsetCommit(req, client, 2*wait)
	})
}

// unusedConns returns a librdkafka client's connections that have sent nothing but ApiVersions and a login.
func (p *Proxy) unusedConns(client clientKey) (unused []*conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		if key := c.unusedBy.Load(); key != nil && *key == client && c.inflight.len() == 0 {
			unused = append(unused, c)
		}
	}
	return unused
}

// producerKey identifies a transactional producer.
type producerKey struct {
	transactionalID string
	producerID      int64
}
