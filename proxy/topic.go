package proxy

import (
	"bytes"
	"encoding/binary"
	"net"
	"runtime/debug"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/proxy/acl"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file serves the sidecars' own __consumer_offsets (coordinator/topic). The reader splits a request into a local
// part and an upstream part, and sends the latter. The writer executes the local part only when the slot's turn comes,
// so a client that stops reading ties up at most one response.

const (
	splitMemoryFactor   = 8                    // memory of a split request, as a multiple of its frame size
	minLogReadCharge    = maxRetainedBytes / 5 // minimum charge for a log read, so that few are decoded at a time
	topicSendBuffer     = 64 << 10             // SO_SNDBUF; the default of up to 4 MiB counts as container memory
	maxFetchPrefixBytes = 1 << 10              // upper bound on the bytes before the topics in a Fetch response

	maxSplitConfigsBytes = 16 << 10 // of a DescribeConfigs request; about 400 topics
)

// splitRequest is a request divided between the local offsets topic and the upstream. upstream may be nil.
type splitRequest struct {
	local, upstream kmsg.Request
	access          acl.TopicAccess // what the client may not do to the local part
}

// split dispatches a request in two parts if it involves the local offsets topic, and reports whether it did. Otherwise
// the request stays in the buffer.
func (c *conn) split(h wire.RequestHeader, r *route, total int) (bool, error) {
	// The settings of thousands of topics are too many to decode, so that response has the upstream's for this one.
	if kmsg.Key(h.APIKey) == kmsg.DescribeConfigs && total > maxSplitConfigsBytes {
		return false, nil
	}
	if err := c.in.fill(total); err != nil {
		return false, err
	}
	frame := c.in.buffered()[:total]
	if !c.proxy.config.Topic.MayConcern(h.APIKey, frame[4+h.Length:]) {
		return false, nil
	}

	// The decoded request points into its frame, which must outlive the read buffer.
	frame = bytes.Clone(frame)
	req := request{RequestHeader: h, frame: frame[4:]}.decode()
	if req == nil {
		return false, nil
	}
	localPart, upstreamPart := c.proxy.config.Topic.Split(req)
	if localPart == nil {
		return false, nil
	}

	access, err := c.checkOffsetsTopic(h, localPart)
	if err != nil {
		return false, err
	}

	// A command that may not read the upstream's topic must not take ours for it.
	if asksForUpstreamTopic(h) && topic.ReadsLog(h.APIKey) {
		access.Denied = true
	}

	// The upstream will deny the request for its own topic of that name. Only reads of the log are denied locally,
	// because a fetch may use a topic id that the upstream does not know.
	if access.Denied && !topic.ReadsLog(h.APIKey) {
		return false, nil
	}

	c.in.take(total)
	return true, c.sendSplit(h, r, frame, &splitRequest{local: localPart, upstream: upstreamPart, access: access})
}

// sendSplit pushes the slot of a split request, and sends its upstream part if it has one.
func (c *conn) sendSplit(h wire.RequestHeader, r *route, frame []byte, parts *splitRequest) error {
	s := slot{
		kind:          slotTopic,
		apiKey:        h.APIKey,
		version:       h.APIVersion,
		correlation:   h.CorrelationID,
		split:         parts,
		retainedBytes: splitMemoryFactor * len(frame),
	}

	if topic.ReadsLog(s.apiKey) {
		s.retainedBytes = max(s.retainedBytes, minLogReadCharge)
	}
	if !c.reserve(s.retainedBytes) {
		return net.ErrClosed
	}

	s.span = c.proxy.traceData(h, nil)
	if parts.upstream == nil {
		if topic.ReadsLog(s.apiKey) {
			c.markServedLocally()
		}
		c.push(s)
		return nil
	}

	s.kind = slotRelayed
	switch req := parts.upstream.(type) {
	case *kmsg.FetchRequest:
		if !parts.access.Denied {
			c.proxy.config.Topic.BalanceFetch(c.ctx, parts.local.(*kmsg.FetchRequest), req)
		}
		s.maxWait = millis(req.MaxWaitMillis)
	case kmsg.TimeoutRequest:
		s.maxWait = millis(req.Timeout())
	}

	upstreamFrame := replaceBody(h, frame, parts.upstream)
	if r.pinnedToBroker {
		return c.sendToPrimary(s, upstreamFrame)
	}
	return c.sendToAny(h, r, s, upstreamFrame)
}

// executeLocal executes the local part of a split request. Partition leaders are chosen from nodes. The caller calls
// done once it no longer needs the response, whose records use memory that all readers share.
func (c *conn) executeLocal(s *slot, nodes []int32) (_ kmsg.Response, done func()) {
	if s.split.access.Denied {
		return topic.Unauthorized(s.split.local), func() {}
	}

	response, done := c.proxy.config.Topic.Answer(c.ctx, s.split.local, func(partition int32) int32 {
		if node, ok := leaderOf(partition, nodes); ok {
			return node
		}
		return -1
	})
	s.split.access.Restrict(response)
	return response, done
}

// respondLocal executes the local part of a split request and writes the response, merged with remote if that is not
// nil.
func (c *conn) respondLocal(s *slot, remote kmsg.Response) error {
	// The local part may wait for records, which must not delay the earlier responses.
	if err := c.flush(); err != nil {
		return err
	}

	isFirstLocalFetch := s.apiKey == keyFetch && remote == nil && !c.readsOffsetsTopic
	if tcp, ok := socketOf(c.client); ok && isFirstLocalFetch {
		c.readsOffsetsTopic = true
		_ = tcp.SetWriteBuffer(topicSendBuffer)
	}

	response, done := c.executeLocal(s, c.proxy.table.nodes())
	defer done()

	if remote != nil {
		response = c.proxy.config.Topic.Join(s.split.local, response, remote)
	}
	c.out = wire.AppendResponse(slices.Grow(c.out, topic.Size(response)), s.correlation, response)
	return c.flushLocal()
}

// flushLocal flushes with a write deadline, because records of the local topic use memory that all readers share.
func (c *conn) flushLocal() error {
	_ = c.client.SetWriteDeadline(time.Now().Add(c.proxy.config.UpstreamTimeout))
	defer func() { _ = c.client.SetWriteDeadline(time.Time{}) }()
	return c.flush()
}

// relayMergedFetch relays the response to a split Fetch. The local records go first, so that the upstream's can be
// streamed without decoding.
func (c *conn) relayMergedFetch(s *slot, total int) error {
	up := s.upstream
	prefix := min(total, maxFetchPrefixBytes)
	if err := c.fillResponse(up, prefix, c.proxy.config.UpstreamTimeout); err != nil {
		return err
	}

	replaced, err := c.beginFetch(s, up.in.buffered()[4:prefix], total-4)
	if err != nil {
		return err
	}
	up.in.take(4 + replaced)
	return c.moveResponse(up, total-4-replaced)
}

// beginFetch writes the start of a merged Fetch response, and returns how many leading bytes of the upstream's response
// that replaces. size is the size of the upstream's response.
func (c *conn) beginFetch(s *slot, prefix []byte, size int) (replaced int, err error) {
	// The local records get what the upstream's have left of the client's limit.
	req := s.split.local.(*kmsg.FetchRequest)
	req.MaxBytes = int32(max(int(req.MaxBytes)-size, 0))
	localPart, done := c.executeLocal(s, nil)
	defer done()

	start := len(c.out)
	out, replaced, err := wire.MergeFetch(append(c.out, 0, 0, 0, 0), prefix, localPart.(*kmsg.FetchResponse))
	if err != nil {
		return 0, badResponseError(err)
	}

	// The size prefix also covers the rest of the upstream's response, which the caller writes.
	writtenNow := len(out) - start - 4
	writtenLater := size - replaced
	binary.BigEndian.PutUint32(out[start:], uint32(writtenNow+writtenLater))
	c.out = out
	return replaced, c.flushLocal()
}

// deliver relays a fully read upstream response, merged with the local part if the request was split.
func (c *conn) deliver(s *slot, response rewrittenFrame) error {
	if s.apiKey == keyMetadata && s.request != nil {
		c.proxy.rememberTopics(s.request[4:])
		defer c.proxy.closeCachedListClients()
	}

	frame := response.head
	switch {
	case s.split == nil:
		return c.writeFrame(response.head, response.rest)
	case s.apiKey == keyMetadata:
		return c.deliverMetadata(s, response)
	case s.apiKey == keyFetch:
		replaced, err := c.beginFetch(s, frame, len(frame))
		if err != nil {
			return err
		}
		return c.writeParts(frame[replaced:])
	}
	remote, err := wire.DecodeResponse(s.apiKey, s.version, frame)
	if err != nil {
		return badResponseError(err)
	}
	return c.respondLocal(s, remote)
}

// deliverMetadata merges the local offsets topic into a Metadata response. Its leaders are chosen from the brokers in
// that response, because the client knows no others.
func (c *conn) deliverMetadata(s *slot, response rewrittenFrame) error {
	brokers, err := wire.Endpoints(s.apiKey, s.version, response.head)
	if err != nil {
		return badResponseError(err)
	}

	nodes := make([]int32, len(brokers))
	for i, b := range brokers {
		nodes[i] = b.ID
	}

	localPart, done := c.executeLocal(s, nodes)
	defer done()

	var listed []wire.ListedTopic
	rest, err := wire.MergeMetadata(response.rest, localPart.(*kmsg.MetadataResponse), func(t wire.ListedTopic) bool {
		listed = append(listed, t)
		return t.Name != topic.Name
	})
	if err != nil {
		return badResponseError(err)
	}

	// A client with its own login may see other topics.
	if s.request != nil && topic.ListsAll(s.split.upstream.(*kmsg.MetadataRequest)) {
		c.proxy.table.rememberList(listed)
		c.gotCachedList.Store(false)
	}
	return c.writeFrame(slices.Insert(rest, 0, response.head)...)
}

// submit passes a request to the local coordinator, or to the offsets topic if it reads the log.
func (p *Proxy) submit(r *coordinator.Request) {
	if topic.ReadsLog(r.Body.Key()) {
		// A fetch may wait for records, which must not block the peer's other requests.
		p.running.Go(func() { p.readLogForPeer(r) })
		return
	}

	p.rejectWithoutTopicIDs(r)
	p.backend().Coordinator.Submit(r)
}

// readLogForPeer serves a forwarded read of the offsets topic. After a panic, the peer gets an empty response.
func (p *Proxy) readLogForPeer(r *coordinator.Request) {
	response := r.Body.ResponseKind()
	freeRecords := func() {}
	defer func() {
		if recovered := recover(); recovered != nil {
			p.logger.Error("panic while serving a forwarded request",
				"panic", recovered, "stack", string(debug.Stack()))
		}
		r.Done(response, nil)
		freeRecords()
	}()

	response, freeRecords = p.config.Topic.AnswerPeer(p.ctx, r.Body)
}
