package wire

import (
	"encoding/binary"
	"fmt"
)

// Advertise returns the address at which clients reach a broker through the proxy. ok is false if there is none.
type Advertise func(nodeID int32) (host string, port int32, ok bool)

// Endpoint is a broker's address as the upstream reports it.
type Endpoint struct {
	ID   int32
	Host string
	Port int32
	Rack *string // nil if null or absent from the response
}

// address locates a broker address in a response. Every response encodes one as consecutive id, host and port fields.
type address struct {
	id         int32
	start, end int // byte range of host and port, including the host's length prefix
	host       []byte
	port       int32
	rack       []byte // nil for none
	flexible   bool
}

// addresses holds everything that must be rewritten in a response.
type addresses struct {
	all []address
	// In Produce the addresses are inside a tag, whose size changes with them. These are the byte range of the size
	// field and the end of the tag.
	tagSizeStart, tagSizeEnd, tagEnd int
}

// MaxRewriteVersion returns the highest version of an API that RewriteResponse supports. known is false if the API's
// responses are not rewritten.
func MaxRewriteVersion(key int16) (version int16, known bool) {
	switch key {
	case 0, 3:
		return 13, true
	case 10:
		return 6, true
	case 60, 78, 79:
		return 2, true
	}
	return 0, false
}

// RewriteResponse returns frame with every broker address replaced by the result of adv. frame starts at the response
// header and is not modified; it is returned as is if it contains no addresses. After an error the response must not be
// sent.
func RewriteResponse(key, version int16, frame []byte, adv Advertise) ([]byte, error) {
	var found addresses
	if err := found.find(key, version, frame); err != nil {
		return nil, fmt.Errorf("rewrite response for api key %d, version %d: %w", key, version, err)
	}
	if len(found.all) == 0 {
		return frame, nil
	}
	out := make([]byte, 0, len(frame)+32*len(found.all))
	done := found.tagSizeEnd // the bytes before this are prepended below
	for i := range found.all {
		b := &found.all[i]
		host, port, ok := adv(b.id)
		if !ok {
			return nil, fmt.Errorf("rewrite response for api key %d, version %d: %w %d",
				key, version, ErrUnknownNode, b.id)
		}
		out = append(out, frame[done:b.start]...)
		if b.flexible {
			out = binary.AppendUvarint(out, uint64(len(host))+1)
		} else {
			out = binary.BigEndian.AppendUint16(out, uint16(len(host)))
		}
		out = append(out, host...)
		out = binary.BigEndian.AppendUint32(out, uint32(port))
		done = b.end
	}
	if found.tagSizeEnd == 0 {
		return append(out, frame[done:]...), nil
	}
	out = append(out, frame[done:found.tagEnd]...)
	whole := append(make([]byte, 0, len(frame)+len(out)), frame[:found.tagSizeStart]...)
	whole = binary.AppendUvarint(whole, uint64(len(out)))
	whole = append(whole, out...)
	return append(whole, frame[found.tagEnd:]...), nil
}

// Endpoints returns the brokers in a response, with their upstream addresses, so that listeners can be opened before
// the response is sent. It supports the same keys and versions as [RewriteResponse].
func Endpoints(key, version int16, frame []byte) ([]Endpoint, error) {
	var found addresses
	if err := found.find(key, version, frame); err != nil {
		return nil, fmt.Errorf("read response for api key %d, version %d: %w", key, version, err)
	}
	var all []Endpoint
	for _, b := range found.all {
		e := Endpoint{ID: b.id, Host: string(b.host), Port: b.port}
		if b.rack != nil {
			rack := string(b.rack)
			e.Rack = &rack
		}
		all = append(all, e)
	}
	return all, nil
}

func (a *addresses) find(key, version int16, frame []byte) error {
	newest, known := MaxRewriteVersion(key)
	if !known || version < 0 || version > newest {
		return ErrVersion
	}
	r := &reader{b: frame, flexible: flexible(key, version)}
	r.int32() // the correlation id
	r.skipTags()
	switch key {
	case 0:
		if version >= 9 { // KIP-951 adds them in v10, but kmsg also reads and writes the tag in v9
			a.findProduce(r, version)
		}
	case 3:
		a.findMetadata(r, version)
	case 10:
		a.findCoordinators(r, version)
	case 60:
		a.findCluster(r, version)
	case 78, 79:
		a.findShare(r, version, key == 78)
	}
	return r.err
}

// readBroker reads a broker's id, host, port and, if rack is set, rack. It ignores an empty host, which is how Kafka
// encodes a coordinator that was not found.
func (a *addresses) readBroker(r *reader, rack bool) {
	b := address{id: r.int32(), start: r.pos, flexible: r.flexible}
	b.host = r.string(false)
	b.port = r.int32()
	b.end = r.pos
	if rack {
		b.rack = r.string(true)
	}
	if r.err == nil && len(b.host) > 0 {
		a.all = append(a.all, b)
	}
}

func (a *addresses) findMetadata(r *reader, version int16) {
	if version >= 3 {
		r.skip(4) // throttle time
	}
	for n := r.arrayLen(false); n > 0 && r.err == nil; n-- {
		a.readBroker(r, version >= 1)
		r.skipTags()
	}
}

func (a *addresses) findCoordinators(r *reader, version int16) {
	if version >= 1 {
		r.skip(4) // throttle time
	}
	if version <= 3 {
		r.skip(2) // error code
		if version >= 1 {
			r.skipString(true)
		}
		a.readBroker(r, false)
		return
	}
	for n := r.arrayLen(false); n > 0 && r.err == nil; n-- {
		r.skipString(false) // the key
		a.readBroker(r, false)
		r.skip(2) // error code
		r.skipString(true)
		r.skipTags()
	}
}

func (a *addresses) findCluster(r *reader, version int16) {
	r.skip(4 + 2) // throttle time, error code
	r.skipString(true)
	endpoints := int8(1)
	if version >= 1 {
		endpoints = r.int8()
	}
	r.skipString(false) // the cluster id
	r.skip(4)           // the controller
	for n := r.arrayLen(false); n > 0 && r.err == nil; n-- {
		if endpoints != 1 {
			// These are controllers. Their ids are not broker ids, and their addresses must not leak.
			r.fail(ErrUnknownNode)
			return
		}
		a.readBroker(r, true)
		if version >= 2 {
			r.skip(1) // is fenced
		}
		r.skipTags()
	}
}

// findProduce finds NodeEndpoints, which is tag 0 at the very end. The whole response must be scanned: a final 0 byte
// may mean either no tags or a last endpoint without tags.
func (a *addresses) findProduce(r *reader, version int16) {
	for topics := r.arrayLen(false); topics > 0 && r.err == nil; topics-- {
		if version <= 12 {
			r.skipString(false)
		} else {
			r.skip(16)
		}
		for partitions := r.arrayLen(false); partitions > 0 && r.err == nil; partitions-- {
			r.skip(4 + 2 + 8 + 8 + 8) // partition, error code, base offset, append time, log start offset
			for records := r.arrayLen(false); records > 0 && r.err == nil; records-- {
				r.skip(4)
				r.skipString(true)
				r.skipTags()
			}
			r.skipString(true) // error message
			r.skipTags()
		}
		r.skipTags()
	}
	r.skip(4) // throttle time
	for tags := r.uvarint(); tags > 0 && r.err == nil; tags-- {
		tag, sizeAt := r.uvarint(), r.pos
		size := int(r.uvarint())
		sizeEnd := r.pos
		if tag != 0 {
			r.skip(size)
			continue
		}
		if a.tagSizeEnd > 0 {
			r.fail(ErrMalformed) // the same tag twice
			return
		}
		a.tagSizeStart = sizeAt
		a.tagSizeEnd = sizeEnd
		a.tagEnd = sizeEnd + size
		for n := r.arrayLen(false); n > 0 && r.err == nil; n-- {
			a.readBroker(r, true)
			r.skipTags()
		}
		if r.err == nil && r.pos != a.tagEnd {
			r.fail(ErrMalformed)
		}
	}
}
