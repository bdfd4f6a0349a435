package lab

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CommitLoad is a workload of groups without members. In each round, every group commits the round's number as the
// offset of all its partitions.
type CommitLoad struct {
	Addr          string
	Topic         string
	Prefix        string // of the group names
	Groups        int
	Partitions    int           // per commit request
	GroupsPerConn int           // groups that take turns on one connection; 0 means 1
	Interval      time.Duration // between the starts of two rounds; 0 means no pause
	Rounds        int           // 0 means until the context is done
}

// LoadResult is the result of running a CommitLoad.
type LoadResult struct {
	Commits   int // acknowledged requests
	Latencies []time.Duration
	Failed    map[string]int // counts by error text
	LastAcked []int64        // per group: the last acknowledged offset, or 0
	LastSent  []int64        // per group: the last offset sent
}

// Failures returns the number of failed commits.
func (result *LoadResult) Failures() (n int) {
	for _, times := range result.Failed {
		n += times
	}
	return n
}

// group returns the name of group i.
func (c *CommitLoad) group(i int) string { return fmt.Sprintf("%s-%d", c.Prefix, i) }

// Run runs the load, starting at offset from+1. Failed commits are not retried. A broken connection is redialed for
// the next commit.
func (c *CommitLoad) Run(ctx context.Context, from int64) *LoadResult {
	perConn := max(c.GroupsPerConn, 1)
	result := &LoadResult{Failed: map[string]int{}, LastAcked: make([]int64, c.Groups), LastSent: make([]int64, c.Groups)}
	var mu sync.Mutex
	var wg sync.WaitGroup
	conns := (c.Groups + perConn - 1) / perConn
	for n := range conns {
		wg.Go(func() {
			groups := make([]int, 0, perConn)
			for i := n * perConn; i < min((n+1)*perConn, c.Groups); i++ {
				groups = append(groups, i)
			}
			if c.Interval > 0 { // stagger the connections, like independent consumers
				sleep.For(ctx, c.Interval*time.Duration(n)/time.Duration(conns))
			}
			c.commit(ctx, from, groups, func(group int, round int64, took time.Duration, err error) {
				mu.Lock()
				defer mu.Unlock()
				result.LastSent[group] = round
				if err != nil {
					result.Failed[err.Error()]++
					return
				}
				result.Commits++
				result.Latencies = append(result.Latencies, took)
				result.LastAcked[group] = round
			})
		})
	}
	wg.Wait()
	return result
}

func (c *CommitLoad) commit(ctx context.Context, from int64, groups []int, report func(int, int64, time.Duration, error)) {
	var conn *Conn
	defer func() { conn.Close() }()
	for round := from + 1; ctx.Err() == nil && (c.Rounds == 0 || round <= from+int64(c.Rounds)); round++ {
		start := time.Now()
		for _, i := range groups {
			if ctx.Err() != nil {
				return
			}
			sent := time.Now()
			var err error
			if conn == nil {
				conn, err = Dial(c.Addr)
			}
			if err == nil {
				err = conn.Commit(c.group(i), c.Topic, c.Partitions, round)
			}
			if cause := connectionError(err); cause != nil {
				conn.Close()
				conn, err = nil, fmt.Errorf("connection: %w", cause)
				sleep.For(ctx, 100*time.Millisecond)
			}
			report(i, round, time.Since(sent), err)
		}
		if c.Interval > 0 {
			sleep.For(ctx, c.Interval-time.Since(start))
		}
	}
}

// connectionError returns the cause of err, without addresses, if err means that the connection is broken. Otherwise
// it returns nil.
func connectionError(err error) error {
	if network := (*net.OpError)(nil); errors.As(err, &network) {
		return network.Err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return io.EOF
	}
	return nil
}

// maxVerified limits the groups that Verify fetches, which it does one at a time.
const maxVerified = 10000

// Verify checks that the offsets of each group that the load reached are at least the last acknowledged commit and at
// most the last one sent. Above maxVerified groups, it checks a sample, the same one on every call.
func (c *CommitLoad) Verify(result *LoadResult) error {
	conn, err := Dial(c.Addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	shuffled := rand.New(rand.NewPCG(1, 1)).Perm(c.Groups)
	reached := slices.DeleteFunc(shuffled, func(i int) bool { return result.LastSent[i] == 0 })
	if len(reached) == 0 {
		return errors.New("the load sent no commit")
	}
	for _, i := range reached[:min(len(reached), maxVerified)] {
		offsets, err := conn.Offsets(c.group(i))
		if err != nil {
			return fmt.Errorf("offsets of %s: %w", c.group(i), err)
		}
		if result.LastAcked[i] > 0 && len(offsets) != c.Partitions {
			return fmt.Errorf("%s has %d offsets, want %d", c.group(i), len(offsets), c.Partitions)
		}
		for p, offset := range offsets {
			if offset != offsets[0] || offset < result.LastAcked[i] || offset > result.LastSent[i] {
				return fmt.Errorf("%s is at %d in partition %d and at %d in partition 0; last acknowledged %d, last sent %d",
					c.group(i), offset, p, offsets[0], result.LastAcked[i], result.LastSent[i])
			}
		}
	}
	return nil
}

// Conn is a minimal Kafka connection with one request in flight at a time.
type Conn struct {
	conn            net.Conn
	frame, response []byte
	commit          *kmsg.OffsetCommitRequest // reused to avoid allocations
}

// requestTimeout is longer than any response should take.
const requestTimeout = time.Minute

// Dial connects to a broker or a sidecar.
func Dial(addr string) (*Conn, error) {
	conn, err := net.DialTimeout("tcp", addr, 10*time.Second)
	if err != nil {
		return nil, err
	}
	return &Conn{conn: conn}, nil
}

// Close closes the connection. It does nothing if w is nil.
func (c *Conn) Close() {
	if c != nil {
		_ = c.conn.Close()
	}
}

// exchange sends req and returns the response after its correlation id. The bytes are valid until the next call.
func (c *Conn) exchange(req kmsg.Request) ([]byte, error) {
	c.frame = kmsg.NewRequestFormatter(kmsg.FormatterClientID("lab")).AppendRequest(c.frame[:0], req, 1)
	_ = c.conn.SetDeadline(time.Now().Add(requestTimeout))
	if _, err := c.conn.Write(c.frame); err != nil {
		return nil, err
	}
	var head [8]byte
	if _, err := io.ReadFull(c.conn, head[:]); err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint32(head[:])) - 4
	if cap(c.response) < n {
		c.response = make([]byte, n)
	}
	c.response = c.response[:n]
	_, err := io.ReadFull(c.conn, c.response)
	return c.response, err
}

// Commit commits offset for partitions 0 to partitions-1 of a topic. It returns the first partition error.
func (c *Conn) Commit(group, topic string, partitions int, offset int64) error {
	if c.commit == nil || len(c.commit.Topics[0].Partitions) != partitions {
		c.commit = kmsg.NewPtrOffsetCommitRequest()
		c.commit.Version, c.commit.Generation = 7, -1
		t := kmsg.NewOffsetCommitRequestTopic()
		for p := range partitions {
			one := kmsg.NewOffsetCommitRequestTopicPartition()
			one.Partition = int32(p)
			t.Partitions = append(t.Partitions, one)
		}
		c.commit.Topics = append(c.commit.Topics, t)
	}
	c.commit.Group, c.commit.Topics[0].Topic = group, topic
	for i := range c.commit.Topics[0].Partitions {
		c.commit.Topics[0].Partitions[i].Offset = offset
	}
	response, err := c.exchange(c.commit)
	if err != nil {
		return err
	}
	resp := c.commit.ResponseKind().(*kmsg.OffsetCommitResponse)
	if err := resp.ReadFrom(response); err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				return kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	return nil
}

// Offsets returns a group's committed offsets by partition. The group must have offsets in only one topic.
func (c *Conn) Offsets(group string) (map[int32]int64, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group, req.Topics = 5, group, nil
	response, err := c.exchange(req)
	if err != nil {
		return nil, err
	}
	resp := req.ResponseKind().(*kmsg.OffsetFetchResponse)
	if err := resp.ReadFrom(response); err != nil {
		return nil, err
	}
	all := map[int32]int64{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			all[p.Partition] = p.Offset
		}
	}
	return all, kerr.ErrorForCode(resp.ErrorCode)
}
