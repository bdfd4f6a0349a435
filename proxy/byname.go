package proxy

import (
	"encoding/binary"
	"net"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// KIP-848 clients look up their assigned topics by id: librdkafka always, Java after subscribing to a pattern. Both
// fail fatally without Metadata v12. Kafka 2.8 and 3.0 have topic ids but stop at v11, so the proxy advertises v12
// along with the protocol and sends such requests upstream as v11, by name. The two versions have the same encoding, so
// the response needs no conversion.
const (
	lastMetadataByName = 11
	firstMetadataByID  = 12
)

// downgradeMetadata converts a Metadata v12 request to v11. Ids unknown to the upstream are omitted, and the client
// retries. librdkafka treats an omitted topic as deleted, so if the lookup itself failed, downgradeMetadata returns
// errUpstreamUnreachable instead.
func (c *conn) downgradeMetadata(h wire.RequestHeader, frame []byte) ([]byte, error) {
	req, _ := request{RequestHeader: h, frame: frame[4:]}.decode().(*kmsg.MetadataRequest)
	if req == nil {
		// The broker will reject it.
		return frame, nil
	}

	lookupErr := c.resolveTopicIDs(req.Topics)
	cache := topicCache{table: &c.proxy.table}
	for i := range req.Topics {
		t := &req.Topics[i]
		if quirks.AsksByID(t) {
			t.Topic = nil
			if name, known := c.proxy.upstream.TopicName(t.TopicID); known {
				t.Topic = &name
			} else if lookupErr != nil {
				cached, known := cache.find(*t)
				if !known {
					return nil, errUpstreamUnreachable
				}
				t.Topic = &cached.Name
			}

			// The topic may have been deleted since, and asking for it by name must not create it again.
			req.AllowAutoTopicCreation = false
		}
		t.TopicID = [16]byte{}
	}
	req.Topics = slices.DeleteFunc(req.Topics, func(t kmsg.MetadataRequestTopic) bool { return t.Topic == nil })

	// The version appears in the header too, after the size and the API key.
	req.Version = lastMetadataByName
	downgraded := replaceBody(h, frame, req)
	binary.BigEndian.PutUint16(downgraded[4+2:], lastMetadataByName)
	return downgraded, nil
}

// resolveTopicIDs makes the upstream client look up the ids it does not know, and waits for the result.
func (c *conn) resolveTopicIDs(topics []kmsg.MetadataRequestTopic) error {
	var unknown [][16]byte
	for _, t := range topics {
		if _, known := c.proxy.upstream.TopicName(t.TopicID); quirks.AsksByID(&t) && !known {
			unknown = append(unknown, t.TopicID)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	return c.refreshTopics(nil, unknown)
}

// refreshTopics calls Upstream.Refresh and waits for it, which takes at most 2s. It blocks the client's later requests.
func (c *conn) refreshTopics(names []string, ids [][16]byte) error {
	done := make(chan error, 1)
	c.proxy.upstream.Refresh(names, ids, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-c.ctx.Done():
		return net.ErrClosed
	}
}
