package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// commit measures commit throughput and latency over 1 and 64 connections. Each connection commits one offset of its
// own group in a closed loop. The sidecar syncs its log to disk, and Kafka does not.
func (b *bench) commit() error {
	if err := b.createTopic("committed", 1); err != nil {
		return err
	}
	for _, connections := range []int{1, 64} {
		if err := b.commitOver(connections); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) commitOver(connections int) error {
	var rate [2]float64
	var latencies [2][]time.Duration
	var cost float64
	for i, addr := range []string{b.kafka.Addrs(), b.sidecar.Addr()} {
		pid := b.sidecar.Cmd.Process.Pid
		if i == 0 {
			pid = b.kafka.Brokers[0].Cmd.Process.Pid
		}
		if _, err := runCommitters(addr, connections, b.duration); err != nil { // warm up Kafka's JIT and create the groups
			return err
		}
		before, err := cpuTime(pid)
		if err != nil {
			return err
		}
		if latencies[i], err = runCommitters(addr, connections, b.duration); err != nil {
			return err
		}
		after, err := cpuTime(pid)
		if err != nil {
			return err
		}
		rate[i] = float64(len(latencies[i])) / b.duration.Seconds()
		cost = float64((after - before).Microseconds()) / float64(len(latencies[i]))
	}
	label := fmt.Sprintf("OffsetCommit, %d connections", connections)
	row(label, fmt.Sprintf("%.0f/s", rate[0]), fmt.Sprintf("%.0f/s", rate[1]), fmt.Sprintf("× %.2f", rate[1]/rate[0]))
	for _, q := range []float64{0.5, 0.99, 0.999} {
		row(fmt.Sprintf("  p%g", 100*q), quantile(latencies[0], q).String(), quantile(latencies[1], q).String(), "")
	}
	row("  sidecar CPU per commit", "", fmt.Sprintf("%.1f µs", cost), "")
	return nil
}

// runCommitters commits for d and returns the latency of each commit.
func runCommitters(addr string, connections int, d time.Duration) ([]time.Duration, error) {
	var mu sync.Mutex
	var all []time.Duration
	var lastErr error
	var wg sync.WaitGroup
	end := time.Now().Add(d)
	for i := range connections {
		wg.Go(func() {
			// Each address has its own groups, because Kafka rejects commits to a group that a sidecar has claimed.
			latencies, err := committer(addr, fmt.Sprintf("%s-%d-of-%d", strings.ReplaceAll(addr, ":", "-"), i, connections), end)
			mu.Lock()
			defer mu.Unlock()
			all = append(all, latencies...)
			if err != nil {
				lastErr = err
			}
		})
	}
	wg.Wait()
	return all, lastErr
}

func committer(addr, group string, end time.Time) ([]time.Duration, error) {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	if err := waitCoordinator(c, group); err != nil {
		return nil, err
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.Generation = 7, group, -1
	t := kmsg.NewOffsetCommitRequestTopic()
	t.Topic = "committed"
	t.Partitions = append(t.Partitions, kmsg.NewOffsetCommitRequestTopicPartition())
	req.Topics = append(req.Topics, t)
	var latencies []time.Duration
	var frame, response []byte
	for n := int64(0); time.Now().Before(end); n++ {
		req.Topics[0].Partitions[0].Offset = n
		start := time.Now()
		if frame, response, err = exchange(c, req, frame, response); err != nil {
			return latencies, err
		}
		latencies = append(latencies, time.Since(start))
		// In this version, the response ends with the error code of the only partition.
		if code := binary.BigEndian.Uint16(response[len(response)-2:]); code != 0 {
			return latencies, fmt.Errorf("OffsetCommit returned error code %d", code)
		}
	}
	return latencies, nil
}

// waitCoordinator waits until the group's coordinator is available. A new Kafka first has to create
// __consumer_offsets.
func waitCoordinator(c net.Conn, group string) error {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group = 3, group
	find := kmsg.NewPtrFindCoordinatorRequest()
	find.Version, find.CoordinatorKey = 1, group
	deadline := time.Now().Add(20 * time.Second)
	for {
		if _, _, err := exchange(c, find, nil, nil); err != nil {
			return err
		}
		_, response, err := exchange(c, req, nil, nil)
		if err != nil {
			return err
		}
		code := int16(binary.BigEndian.Uint16(response[len(response)-2:]))
		if code == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("no coordinator: error %d", code)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// exchange writes a request and reads its response. It returns both buffers for reuse.
func exchange(c net.Conn, req kmsg.Request, frame, response []byte) ([]byte, []byte, error) {
	frame = kmsg.NewRequestFormatter(kmsg.FormatterClientID("bench")).AppendRequest(frame[:0], req, 1)
	if _, err := c.Write(frame); err != nil {
		return frame, response, err
	}
	var size [4]byte
	if _, err := io.ReadFull(c, size[:]); err != nil {
		return frame, response, err
	}
	n := int(binary.BigEndian.Uint32(size[:]))
	if cap(response) < n {
		response = make([]byte, n)
	}
	response = response[:n]
	_, err := io.ReadFull(c, response)
	return frame, response, err
}
