package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// listWindow is how much of a topic list is read at a time, unless a single topic is larger.
const listWindow = 64 << 10

// TopicListRequest is a Metadata request for all topics, whose response is a [*TopicList]. It works with kgo's Request.
// Its Topics must be nil.
type TopicListRequest struct {
	kmsg.MetadataRequest
	// WithPartitions selects the topics that keep their partitions. If it is nil, none does.
	WithPartitions func(ListedTopic) bool
}

// TopicList is a Metadata response without the partitions that nobody has asked for.
type TopicList struct {
	kmsg.MetadataResponse
	withPartitions func(ListedTopic) bool
}

// ResponseKind implements [kmsg.Request].
func (r *TopicListRequest) ResponseKind() kmsg.Response {
	return &TopicList{kmsg.MetadataResponse{Version: r.Version}, r.WithPartitions}
}

// RoundTrip is like the function [RoundTrip], but never holds the whole response, which may therefore have any size.
func (r *TopicListRequest) RoundTrip(conn io.ReadWriter, clientID string) (*TopicList, error) {
	size, err := SendFrame(conn, formatRequest(clientID, r), math.MaxInt32)
	if err != nil {
		return nil, err
	}

	in := &window{from: &io.LimitedReader{R: conn, N: int64(size)}, flexible: r.IsFlexible()}
	header, err := in.next(func(r *reader) {
		r.skip(4)
		r.skipTags()
	})
	if err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint32(header) != roundTripCorrelation {
		return nil, errCorrelationMismatch
	}

	list := r.ResponseKind().(*TopicList)
	return list, list.read(in)
}

// ReadFrom implements [kmsg.Response].
func (l *TopicList) ReadFrom(body []byte) error {
	return l.read(&window{from: &io.LimitedReader{R: bytes.NewReader(body), N: int64(len(body))}, flexible: l.IsFlexible()})
}

// read copies a response's body without the unwanted partitions, and decodes that.
func (l *TopicList) read(in *window) error {
	var topics int
	head, err := in.next(func(r *reader) {
		new(addresses).findMetadata(r, l.Version)
		r.skipToTopics(l.Version)
		topics = r.partialArrayLen()
	})
	if err != nil {
		return metadataError(l.Version, err)
	}

	body := bytes.Clone(head)
	for range topics {
		var topic ListedTopic
		var partitions byteRange
		raw, err := in.next(func(r *reader) { topic, partitions = r.readTopic(l.Version) })
		switch {
		case err != nil:
			return metadataError(l.Version, err)
		case l.withPartitions != nil && l.withPartitions(topic):
			body = append(body, raw...)
		default:
			body = appendArrayLen(append(body, raw[:partitions.start]...), 0, in.flexible)
			body = append(body, raw[partitions.end:]...)
		}
	}

	end, err := ReadBytes(in.from, in.from.N)
	if err != nil {
		return err
	}
	return l.MetadataResponse.ReadFrom(append(append(body, in.unread...), end...))
}

// window scans a frame as it arrives.
type window struct {
	from     *io.LimitedReader
	flexible bool
	buffer   []byte
	unread   []byte // the end of buffer
}

// next consumes what scan reads, and calls it again with more of the frame while it runs out of bytes. The result is
// valid until the next call.
func (w *window) next(scan func(*reader)) ([]byte, error) {
	for {
		r := reader{b: w.unread, flexible: w.flexible}
		scan(&r)
		if !errors.Is(r.err, ErrShort) || w.from.N == 0 {
			w.unread = w.unread[r.pos:]
			return r.b[:r.pos], r.err
		}

		more := min(max(listWindow, len(w.unread)), int(w.from.N))
		w.buffer = append(append(w.buffer[:0], w.unread...), make([]byte, more)...)
		if _, err := io.ReadFull(w.from, w.buffer[len(w.unread):]); err != nil {
			return nil, err
		}
		w.unread = w.buffer
	}
}
