package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// pipeline measures how long one connection takes for 600 requests that are sent without waiting for responses. They
// alternate between a request that the sidecar forwards and one that it serves itself.
func (b *bench) pipeline() error {
	const count = 600
	fetch, list := kmsg.NewPtrOffsetFetchRequest(), kmsg.NewPtrListOffsetsRequest()
	fetch.Version, fetch.Group, list.Version = 3, "pipeline", 4
	var requests []byte
	for i := range int32(count) {
		requests = append(requests, kmsg.NewRequestFormatter().AppendRequest(nil, []kmsg.Request{fetch, list}[i%2], i)...)
	}
	var p50 []time.Duration
	for _, addr := range []string{b.kafka.Addrs(), b.sidecar.Addr()} {
		var took []time.Duration
		for range 20 {
			d, err := timePipeline(addr, fetch.Group, requests, count)
			if err != nil {
				return err
			}
			took = append(took, d.Round(100*time.Microsecond))
		}
		p50 = append(p50, quantile(took, 0.5))
	}
	row(fmt.Sprintf("%d pipelined requests, p50", count), p50[0].String(), p50[1].String(), "")
	return nil
}

// timePipeline writes the requests to a new connection and returns the time until count responses have arrived.
func timePipeline(addr, group string, requests []byte, count int) (time.Duration, error) {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }()
	if err := waitCoordinator(c, group); err != nil {
		return 0, err
	}
	started := time.Now()
	_ = c.SetDeadline(started.Add(20 * time.Second))
	go func() { _, _ = c.Write(requests) }() // a failed write shows as a failed read
	for range count {
		var size [4]byte
		if _, err := io.ReadFull(c, size[:]); err != nil {
			return 0, err
		}
		if _, err := io.CopyN(io.Discard, c, int64(binary.BigEndian.Uint32(size[:]))); err != nil {
			return 0, err
		}
	}
	return time.Since(started), nil
}
