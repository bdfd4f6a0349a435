package proxy

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file shows requests to the beginningTracker, and sends its reports to the active coordinator. A client's Fetch and
// ListOffsets requests are decoded only while it has an open window.

// observeGroupResponse is called before the response to a group request is sent to its client.
func (c *conn) observeGroupResponse(s *slot, result outcome) {
	// A backfill worker chooses what its copy reads.
	if c.proxy.config.Filter != nil {
		return
	}

	decode := func() kmsg.Response {
		if result.response != nil {
			return result.response
		}
		response, _ := wire.DecodeResponse(s.apiKey, s.version, result.frame)
		return response
	}
	switch req := s.call.request.(type) {
	case *kmsg.OffsetCommitRequest:
		c.observeCommit(req, decode)
	case *kmsg.OffsetFetchRequest:
		c.observeOffsetFetch(req, decode)
	default:
		if _, isNew := api.Joins(req); isNew {
			c.proxy.beginnings.noteNewMember(c.registration.key, api.GroupsOf(req)[0])
		}
	}
}

// partitionOf names a partition whose topic a request identifies by name or by id.
func (p *Proxy) partitionOf(group, topic string, topicID [16]byte, index int32) beginningKey {
	if topic == "" {
		topic, _ = p.upstream.TopicName(topicID)
	}
	return beginningKey{group, core.Partition{Topic: topic, Index: index}}
}

// observeCommit notes the partitions that get their first offset.
func (c *conn) observeCommit(req *kmsg.OffsetCommitRequest, decode func() kmsg.Response) {
	t := &c.proxy.beginnings
	if t.count.Load() == 0 {
		return
	}

	var first []beginningKey
	t.with(c.registration.key, func(b *beginner) {
		for _, topic := range req.Topics {
			for _, committed := range topic.Partitions {
				p := c.proxy.partitionOf(req.Group, topic.Topic, topic.TopicID, committed.Partition)
				if committed.Offset >= 0 && b.awaitsOffset(p) {
					first = append(first, p)
				}
			}
		}
	})
	if len(first) == 0 {
		return
	}
	if response := decode(); response == nil || api.FirstError(response) != 0 {
		return
	}

	t.with(c.registration.key, func(b *beginner) {
		for _, p := range first {
			b.noteOffset(p)
		}
	})

	// The consumer may leave at once, and its release's span needs the beginning before that.
	if t.hasNews.Load() {
		c.proxy.sendBeginnings(t.report(time.Now()))
	}
}

// observeOffsetFetch notes in which partitions a client with members is told of no offset.
func (c *conn) observeOffsetFetch(req *kmsg.OffsetFetchRequest, decode func() kmsg.Response) {
	t, client := &c.proxy.beginnings, c.registration.key
	hasMembers := false
	t.with(client, func(*beginner) { hasMembers = true })
	if !hasMembers {
		return
	}
	response, ok := decode().(*kmsg.OffsetFetchResponse)
	if !ok {
		return
	}

	var lacking []beginningKey
	t.with(client, func(b *beginner) {
		api.EachFetched(response, func(topic api.FetchedTopic, fetched *api.FetchedPartition) {
			p := c.proxy.partitionOf(cmp.Or(topic.Group, req.Group), topic.Name, topic.ID, fetched.Partition)
			switch {
			case p.Topic == "" || topic.GroupCode != 0 || fetched.ErrorCode != 0:
			case fetched.Offset < 0:
				lacking = append(lacking, p)
			default:
				b.noteOffset(p)
			}
		})
	})

	if opened := t.noteNoOffsets(client, lacking, time.Now()); len(opened) > 0 {
		c.proxy.lookUpBeginningTopics(client, opened)
	}
}

// lookUpBeginningTopics finds the ids of the topics in the background. A Fetch may name a topic only by its id, and a
// topic that is recreated later must not inherit the beginnings.
func (p *Proxy) lookUpBeginningTopics(client clientKey, opened map[beginningKey]*beginning) {
	topics := map[string]bool{}
	for partition := range opened {
		topics[partition.Topic] = true
	}

	p.upstream.Refresh(slices.Collect(maps.Keys(topics)), nil, func(err error) {
		ids := map[string][16]byte{}
		for name := range topics {
			if id, _, isKnown := p.upstream.Topic(name); isKnown && err == nil {
				ids[name] = id
			}
		}
		p.beginnings.noteTopics(client, opened, ids)
	})
}

// observeBeginning looks at the next request, if it may show a beginning. The request stays in the buffer.
func (c *conn) observeBeginning(h wire.RequestHeader, total int) error {
	t := &c.proxy.beginnings
	c.listOffsets = nil
	mayShowBeginning := h.APIKey == keyFetch || h.APIKey == keyListOffsets
	if !mayShowBeginning || !t.hasOpenWindow.Load() || total > int(c.proxy.config.MaxGroupFrame) {
		return nil
	}

	isWatched := false
	t.with(c.registration.key, func(b *beginner) { isWatched = len(b.watched) > 0 })
	if !isWatched {
		return nil
	}
	if err := c.in.fill(total); err != nil {
		return err
	}

	// The decoded request must outlast the buffer.
	frame := slices.Clone(c.in.buffered()[4:total])
	switch req := (request{RequestHeader: h, frame: frame}).decode().(type) {
	case *kmsg.ListOffsetsRequest:
		c.listOffsets = req
	case *kmsg.FetchRequest:
		c.observeFirstFetches(req)
	}
	return nil
}

func (c *conn) observeFirstFetches(req *kmsg.FetchRequest) {
	t, now := &c.proxy.beginnings, time.Now()
	t.with(c.registration.key, func(b *beginner) {
		for _, topic := range req.Topics {
			for _, p := range topic.Partitions {
				fetch := connPartition{c, fetchedPartition{topic.Topic, topic.TopicID, p.Partition}}
				b.keepEarlyFetch(fetch, p.FetchOffset)
				if b.noteFetch(fetch, p.FetchOffset, now) {
					t.announce()
				}
			}
		}
	})
}

// observeListOffsets notes the response to s.listOffsets.
func (c *conn) observeListOffsets(s *slot, frame []byte) {
	decoded, err := wire.DecodeResponse(s.apiKey, s.version, frame)
	if err != nil {
		return
	}

	askedForStart := map[core.Partition]bool{}
	for _, topic := range s.listOffsets.Topics {
		for _, p := range topic.Partitions {
			askedForStart[core.Partition{Topic: topic.Topic, Index: p.Partition}] = p.Timestamp == listoffsets.Earliest
		}
	}

	t, now := &c.proxy.beginnings, time.Now()
	t.with(c.registration.key, func(b *beginner) {
		for _, topic := range decoded.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range topic.Partitions {
				// Version 0 has a list in place of the offset.
				if len(p.OldStyleOffsets) > 0 {
					p.Offset = p.OldStyleOffsets[0]
				}
				at := core.Partition{Topic: topic.Topic, Index: p.Partition}
				listed := listedOffset{core.Beginning{Offset: p.Offset, FromStart: askedForStart[at]}, c}
				if p.ErrorCode == 0 && p.Offset >= 0 && b.noteListed(at, listed, now) {
					t.announce()
				}
			}
		}
	})
}

// reportBeginnings sends reports while there are beginnings, until the proxy stops. Each one is complete, and is
// repeated for the sake of the next coordinator.
func (p *Proxy) reportBeginnings() {
	var repeat <-chan time.Time
	for {
		select {
		case <-repeat:
		case <-p.beginnings.wake:
			sleep.For(p.ctx, core.BeginningReportDelay)
		case <-p.ctx.Done():
			return
		}

		report := p.beginnings.report(time.Now())
		p.sendBeginnings(report)
		repeat = nil
		if len(report) > 0 {
			repeat = time.After(core.BeginningReportInterval)
		}
	}
}

func (p *Proxy) sendBeginnings(report []core.TopicBeginnings) {
	switch to := p.target(); {
	case to.link != nil:
		to.link.post(wire.PeerBeginnings, listMessage(wire.PeerBeginnings, report))
	case to.term != 0:
		p.backend().Coordinator.ReportBeginnings("", report)
	}
}
