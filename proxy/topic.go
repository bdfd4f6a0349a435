package proxy

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"runtime/debug"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The sidecars' own __consumer_offsets (coordinator/topic). The reader takes our part out of a request and sends the rest upstream.
// The writer has our part answered when its turn has come, so a client that does not read holds one reply at most.

const (
	decodedWeight = 8           // the memory of a split request, in sizes of its frame
	readWeight    = maxKept / 5 // of one that reads the log, at least: a few are decoded at a time, the others wait in the socket
	readerBuffer  = 64 << 10    // of a reader's socket: the kernel's own choice, up to 4 MiB, counts in the container's memory
	fetchPrefix   = 1 << 10     // bytes of a reply to Fetch before its topics, at most
)

var errNoActive = errors.New("no other sidecar is active")

// parts are those of a request that names our topic. Theirs may be nil.
type parts struct{ ours, theirs kmsg.Request }

// split sends a request on in parts if it concerns our topic, and says whether it did. Otherwise it stays in the buffer.
func (c *conn) split(h wire.RequestHeader, r *route, total int) (bool, error) {
	if err := c.in.need(total); err != nil {
		return false, err
	}
	t, frame := c.proxy.config.Topic, c.in.buffered()[:total]
	if !t.MayConcern(h.APIKey, frame[4+h.Length:]) {
		return false, nil
	}
	frame = bytes.Clone(frame) // the request points into it
	req := request{RequestHeader: h, frame: frame[4:]}.decode()
	if req == nil {
		return false, nil
	}
	ours, theirs := t.Split(req)
	if ours == nil {
		return false, nil
	}
	c.in.take(total)
	s := slot{kind: slotTopic, key: h.APIKey, version: h.APIVersion, correlation: h.CorrelationID, parts: &parts{ours, theirs}, bytes: decodedWeight * total}
	if topic.ReadsLog(s.key) {
		s.bytes = max(s.bytes, readWeight)
	}
	if !c.reserve(s.bytes) {
		return true, net.ErrClosed
	}
	if s.span = c.proxy.traceData(h); theirs == nil {
		c.push(s)
		return true, nil
	}
	switch theirs := theirs.(type) {
	case *kmsg.FetchRequest:
		t.Share(c.ctx, ours.(*kmsg.FetchRequest), theirs)
		s.wait = millis(theirs.MaxWaitMillis)
	case kmsg.TimeoutRequest:
		s.wait = millis(theirs.Timeout())
	}
	rest := theirs.AppendTo(slices.Clone(frame[:4+h.Length]))
	binary.BigEndian.PutUint32(rest, uint32(len(rest)-4))
	if s.kind = slotRelayed; r.bound {
		return true, c.sendOwn(s, rest, false)
	}
	return true, c.sendToAny(h, r, s, rest)
}

// answerOurs has our part of a request answered. The nodes lead the partitions.
func (c *conn) answerOurs(s *slot, nodes []int32) (_ kmsg.Response, done func()) {
	return c.proxy.config.Topic.Answer(c.ctx, s.parts.ours, func(partition int32) int32 {
		if node, ok := leaderOf(partition, nodes); ok {
			return node
		}
		return -1
	})
}

// replyOurs answers a request without the upstream. Theirs stands for the upstream's answer, if there is such a part.
func (c *conn) replyOurs(s *slot, theirs kmsg.Response) error {
	if err := c.flush(); err != nil { // the answer may wait for records
		return err
	}
	if tcp, ok := c.client.(*net.TCPConn); ok && s.key == keyFetch && theirs == nil && !c.readsTopic {
		c.readsTopic = true
		_ = tcp.SetWriteBuffer(readerBuffer)
	}
	response, done := c.answerOurs(s, c.proxy.table.nodes())
	defer done()
	if theirs != nil {
		response = c.proxy.config.Topic.Join(s.parts.ours, response, theirs)
	}
	c.out = wire.AppendResponse(slices.Grow(c.out, topic.Size(response)), s.correlation, response)
	return c.flushOurs()
}

// flushOurs writes a reply with our records. They take memory that all readers share, so the client has a limited time.
func (c *conn) flushOurs() error {
	_ = c.client.SetWriteDeadline(time.Now().Add(c.proxy.config.UpstreamTimeout))
	defer func() { _ = c.client.SetWriteDeadline(time.Time{}) }()
	return c.flush()
}

// relayJoined passes on the upstream's reply to its part of a Fetch. Our records go first, so the rest is moved unread.
func (c *conn) relayJoined(s *slot, total int) error {
	l, prefix := s.leg, min(total, fetchPrefix)
	if err := c.needReply(l, prefix, c.proxy.config.UpstreamTimeout); err != nil {
		return err
	}
	replaced, err := c.beginFetch(s, l.in.buffered()[4:prefix], total-4)
	if err != nil {
		return err
	}
	l.in.take(4 + replaced)
	return c.moveReply(l, total-4-replaced)
}

// beginFetch writes the beginning of a joined reply, and gives how many bytes of the upstream's, which has that size, it replaces.
func (c *conn) beginFetch(s *slot, prefix []byte, size int) (replaced int, err error) {
	req := s.parts.ours.(*kmsg.FetchRequest)
	req.MaxBytes = int32(max(int(req.MaxBytes)-size, 0))
	ours, done := c.answerOurs(s, nil)
	defer done()
	start := len(c.out)
	out, replaced, err := wire.JoinFetch(append(c.out, 0, 0, 0, 0), prefix, ours.(*kmsg.FetchResponse))
	if err != nil {
		return 0, unpassable(err)
	}
	binary.BigEndian.PutUint32(out[start:], uint32(len(out)-start-4+size-replaced))
	c.out = out
	return replaced, c.flushOurs()
}

// deliver passes on a whole reply of the upstream, with the answer to our part of the request if it had one.
func (c *conn) deliver(s *slot, frame []byte) error {
	if s.key == keyMetadata && s.request != nil {
		c.proxy.rememberTopics(s.request[4:])
		defer c.proxy.closeMisinformed()
	}
	switch {
	case s.parts == nil:
		c.append(frame)
		return nil
	case s.key == keyMetadata:
		return c.deliverMetadata(s, frame)
	case s.key == keyFetch:
		replaced, err := c.beginFetch(s, frame, len(frame))
		if err == nil {
			c.out = append(c.out, frame[replaced:]...)
		}
		return err
	}
	theirs, err := wire.DecodeResponse(s.key, s.version, frame)
	if err != nil {
		return unpassable(err)
	}
	return c.replyOurs(s, theirs)
}

// deliverMetadata names as leaders the brokers of this very reply: clients know no others.
func (c *conn) deliverMetadata(s *slot, frame []byte) error {
	brokers, err := wire.Endpoints(s.key, s.version, frame)
	if err != nil {
		return unpassable(err)
	}
	nodes := make([]int32, len(brokers))
	for i, b := range brokers {
		nodes[i] = b.ID
	}
	ours, done := c.answerOurs(s, nodes)
	defer done()
	var listed []wire.ListedTopic
	frame, err = wire.JoinMetadata(frame, ours.(*kmsg.MetadataResponse), func(t wire.ListedTopic) bool {
		listed = append(listed, t)
		return t.Name != topic.Name
	})
	if err != nil {
		return unpassable(err)
	}
	if s.request != nil && topic.ListsAll(s.parts.theirs.(*kmsg.MetadataRequest)) { // a client with its own login may see other topics
		c.proxy.table.rememberList(listed)
		c.misinformed.Store(false)
	}
	c.append(frame)
	return nil
}

// submit gives a session's request to this sidecar's coordinator, or to its topic.
func (p *Proxy) submit(r *coordinator.Request) {
	if !topic.ReadsLog(r.Body.Key()) {
		p.rejectWithoutTopicIDs(r)
		p.coordinator.Submit(r)
		return
	}
	p.running.Go(func() {
		response, done := r.Body.ResponseKind(), func() {}
		defer func() {
			if broken := recover(); broken != nil {
				p.logger.Error("a forwarded request ended in a panic", "panic", broken, "stack", string(debug.Stack()))
			}
			r.Done(response, nil)
			done()
		}()
		response, done = p.config.Topic.AnswerPeer(p.ctx, r.Body)
	})
}

// AskOther is Ask if another sidecar is active and can be reached. Otherwise it fails at once.
func (p *Proxy) AskOther(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if p.target().link == nil {
		return nil, errNoActive
	}
	return p.Ask(ctx, req)
}

func unpassable(err error) error {
	return blame(tracing.MistakeUpstream, "the upstream's reply cannot be passed on: %v", err)
}
