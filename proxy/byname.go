package proxy

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// With the consumer protocol clients ask for their assigned topics by id: librdkafka always, Java after a pattern. Both die if Metadata
// has no version for that. Kafka 2.8 and 3.0 have ids, and not that version. So it is shown with the protocol, and its requests go
// upstream in the version before, by name. Both versions have the same bytes: the reply needs no change.
const (
	lastByName = 11
	firstByID  = 12

	nameWait = time.Second // for the names of unknown ids; the client's later requests wait, too
)

// byName gives a Metadata request in version 11. An id of no known topic is left out: its client asks again.
func (c *conn) byName(h wire.RequestHeader, frame []byte) []byte {
	req, _ := request{RequestHeader: h, frame: frame[4:]}.decode().(*kmsg.MetadataRequest)
	if req == nil {
		return frame // the broker judges it
	}
	c.learnNames(req.Topics)
	for i := range req.Topics {
		t := &req.Topics[i]
		if asksByID(t) {
			t.Topic = nil
			if name, known := c.proxy.upstream.TopicName(t.TopicID); known {
				t.Topic = &name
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
	return older
}

// asksByID: beside an id Java sends an empty name, others none.
func asksByID(t *kmsg.MetadataRequestTopic) bool {
	return t.Topic == nil || *t.Topic == "" && t.TopicID != [16]byte{}
}

// learnNames has the upstream's client ask for the ids that it does not know, and waits a moment for that.
func (c *conn) learnNames(topics []kmsg.MetadataRequestTopic) {
	var unknown [][16]byte
	for _, t := range topics {
		if _, known := c.proxy.upstream.TopicName(t.TopicID); asksByID(&t) && !known {
			unknown = append(unknown, t.TopicID)
		}
	}
	if len(unknown) == 0 {
		return
	}
	done := make(chan struct{})
	c.proxy.upstream.Refresh(nil, unknown, func(error) { close(done) })
	select {
	case <-done:
	case <-time.After(nameWait):
	case <-c.ctx.Done():
	}
}
