package proxy

import (
	"encoding/binary"
	"net"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// With the consumer protocol clients ask for their assigned topics by id: librdkafka always, Java after a pattern. Both die if Metadata
// has no version for that. Kafka 2.8 and 3.0 have ids, and not that version. So it is shown with the protocol, and its requests go
// upstream in the version before, by name. Both versions have the same bytes: the reply needs no change.
const (
	lastByName = 11
	firstByID  = 12
)

// byName gives a Metadata request in version 11. An id that the upstream does not have is left out: its client asks again.
// librdkafka takes that for a deleted topic, so the result is errUnsent if the upstream could not be asked.
func (c *conn) byName(h wire.RequestHeader, frame []byte) ([]byte, error) {
	req, _ := request{RequestHeader: h, frame: frame[4:]}.decode().(*kmsg.MetadataRequest)
	if req == nil {
		return frame, nil // the broker judges it
	}
	lookupErr, cache := c.learnNames(req.Topics), topicCache{table: &c.proxy.table}
	for i := range req.Topics {
		t := &req.Topics[i]
		if asksByID(t) {
			t.Topic = nil
			if name, known := c.proxy.upstream.TopicName(t.TopicID); known {
				t.Topic = &name
			} else if lookupErr != nil {
				cached, known := cache.find(*t)
				if !known {
					return nil, errUnsent
				}
				t.Topic = &cached.Name
			}
			req.AllowAutoTopicCreation = false // it may have been deleted since
		}
		t.TopicID = [16]byte{}
	}
	req.Topics = slices.DeleteFunc(req.Topics, func(t kmsg.MetadataRequestTopic) bool { return t.Topic == nil })
	req.Version = lastByName
	older := req.AppendTo(slices.Clone(frame[:4+h.Length]))
	binary.BigEndian.PutUint32(older, uint32(len(older)-4))
	binary.BigEndian.PutUint16(older[6:], lastByName)
	return older, nil
}

// asksByID: beside an id Java sends an empty name, others none.
func asksByID(t *kmsg.MetadataRequestTopic) bool {
	return t.Topic == nil || *t.Topic == "" && t.TopicID != [16]byte{}
}

// learnNames has the upstream's client ask for the ids that it does not know, and waits a moment for that.
func (c *conn) learnNames(topics []kmsg.MetadataRequestTopic) error {
	var unknown [][16]byte
	for _, t := range topics {
		if _, known := c.proxy.upstream.TopicName(t.TopicID); asksByID(&t) && !known {
			unknown = append(unknown, t.TopicID)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	return c.refresh(nil, unknown)
}

// refresh waits for Upstream.Refresh, which gives up after 2 s. The client's later requests wait, too.
func (c *conn) refresh(names []string, ids [][16]byte) error {
	done := make(chan error, 1)
	c.proxy.upstream.Refresh(names, ids, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-c.ctx.Done():
		return net.ErrClosed
	}
}
