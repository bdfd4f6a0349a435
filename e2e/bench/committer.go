package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// commitLoad is how many connections commit, and how many partitions each commit has.
type commitLoad struct{ connections, partitions int }

var (
	singleLoad = commitLoad{connections: 1, partitions: 1}
	busyLoad   = commitLoad{connections: 64, partitions: 1}
	wideLoad   = commitLoad{connections: 64, partitions: 10}
)

func (l commitLoad) String() string {
	return fmt.Sprintf("%d × %d partitions", l.connections, l.partitions)
}

// runCommitters commits for d and returns the latency of each commit. Each connection commits the offsets of its own
// group in a closed loop. The connections are spread over addrs, which are separated by commas.
func runCommitters(addrs string, load commitLoad, d time.Duration) ([]time.Duration, error) {
	bootstrap := strings.Split(addrs, ",")
	var mu sync.Mutex
	var all []time.Duration
	var lastErr error
	var wg sync.WaitGroup
	end := time.Now().Add(d)
	for i := range load.connections {
		wg.Go(func() {
			addr := bootstrap[i%len(bootstrap)]
			// Each address has its own groups, because Kafka rejects commits to a group that a sidecar has claimed.
			group := fmt.Sprintf("%s-%d-of-%d", strings.ReplaceAll(addr, ":", "-"), i, load.connections)
			latencies, err := committer(addr, group, load.partitions, end)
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

func committer(bootstrap, group string, partitions int, end time.Time) ([]time.Duration, error) {
	addr, err := findCoordinator(bootstrap, group)
	if err != nil {
		return nil, err
	}
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	if err := waitCoordinator(c, group); err != nil {
		return nil, err
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version = 7
	req.Group = group
	req.Generation = -1
	t := kmsg.NewOffsetCommitRequestTopic()
	t.Topic = "committed"
	for partition := range int32(partitions) {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition = partition
		t.Partitions = append(t.Partitions, p)
	}
	req.Topics = append(req.Topics, t)
	var latencies []time.Duration
	var frame, response []byte
	// The offsets start at the time, so that a later round does not rewind the group.
	for n := time.Now().UnixMicro(); time.Now().Before(end); n++ {
		for i := range t.Partitions {
			t.Partitions[i].Offset = n
		}
		start := time.Now()
		if frame, response, err = exchange(c, req, frame, response); err != nil {
			return latencies, err
		}
		latencies = append(latencies, time.Since(start))
		// In this version, the response ends with the error code of the last partition.
		if code := binary.BigEndian.Uint16(response[len(response)-2:]); code != 0 {
			return latencies, fmt.Errorf("OffsetCommit returned error code %d", code)
		}
	}
	return latencies, nil
}

// findCoordinator returns the address of a group's coordinator, once it has one.
func findCoordinator(bootstrap, group string) (addr string, err error) {
	err = wait.Until(func() error {
		response, err := requestOnce(bootstrap, &kmsg.FindCoordinatorRequest{Version: 1, CoordinatorKey: group})
		if err != nil {
			return err
		}
		found := response.(*kmsg.FindCoordinatorResponse)
		addr = net.JoinHostPort(found.Host, fmt.Sprint(found.Port))
		return kerr.ErrorForCode(found.ErrorCode)
	})
	return addr, err
}

// requestOnce sends a request over a connection of its own.
func requestOnce(addr string, req kmsg.Request) (kmsg.Response, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	return wire.RoundTrip(conn, "bench", req, 1<<20)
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
