package rig

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// RawConn is a Kafka connection without a client library's retries, routing or version negotiation.
type RawConn struct {
	net.Conn
	ClientID string // "e2e" if empty
	LastID   int32

	joinDelay time.Duration // the sidecars' initial rebalance delay
}

// DialRaw opens a connection that is closed when the test ends.
func DialRaw(t *testing.T, addr string) *RawConn {
	t.Helper()
	c, err := net.DialTimeout("tcp", addr, 2*time.Second)
	Check(t, err)
	t.Cleanup(func() { _ = c.Close() })

	conn := &RawConn{Conn: c}
	if usesDefaults(t) {
		conn.joinDelay = defaultJoinDelay
	}
	return conn
}

// RoundTrip sends req with the version that is set in it, and reads the response.
func (r *RawConn) RoundTrip(req kmsg.Request, timeout time.Duration) (kmsg.Response, error) {
	if err := r.Send(req, timeout); err != nil {
		return nil, err
	}
	return r.Receive(req, r.LastID)
}

// Send writes req. The timeout also applies to reading its response and any earlier ones.
func (r *RawConn) Send(req kmsg.Request, timeout time.Duration) error {
	r.LastID++
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(cmp.Or(r.ClientID, "e2e")))
	frame := formatter.AppendRequest(nil, req, r.LastID)
	_ = r.SetDeadline(time.Now().Add(timeout))
	_, err := r.Write(frame)
	return err
}

// Receive reads the next response, which must have correlation id n.
func (r *RawConn) Receive(req kmsg.Request, n int32) (kmsg.Response, error) {
	body, err := r.ReadFrame()
	if err != nil {
		return nil, err
	}
	if id := int32(binary.BigEndian.Uint32(body)); id != n {
		return nil, fmt.Errorf("got correlation id %d, want %d", id, n)
	}
	body = body[4:]
	resp := req.ResponseKind()
	if resp.IsFlexible() && resp.Key() != int16(kmsg.ApiVersions) {
		if len(body) == 0 || body[0] != 0 {
			return nil, errors.New("the response header has tagged fields")
		}
		body = body[1:]
	}
	return resp, resp.ReadFrom(body)
}

// ReadFrame reads one frame and returns it without the size prefix.
func (r *RawConn) ReadFrame() ([]byte, error) {
	var size [4]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(size[:])
	if n < 4 || n > 64<<20 {
		return nil, fmt.Errorf("implausible response size %d", n)
	}
	body := make([]byte, n)
	_, err := io.ReadFull(r, body)
	return body, err
}

// ExerciseGroup takes a classic group through every group request on one connection, from FindCoordinator to
// DeleteGroups. Each request must succeed within 3s, not counting the initial rebalance delay.
func ExerciseGroup(r *RawConn, group, topic string) error {
	return exerciseGroup(r, group, topic, true)
}

// ExerciseGroupInOutage is ExerciseGroup without the deletions, which are acknowledged only once Kafka has them.
func ExerciseGroupInOutage(r *RawConn, group, topic string) error {
	return exerciseGroup(r, group, topic, false)
}

func exerciseGroup(r *RawConn, group, topic string, deletes bool) error {
	call := func(req kmsg.Request, version int16, code func(kmsg.Response) int16) (kmsg.Response, error) {
		timeout := 3 * time.Second
		if req.Key() == int16(kmsg.JoinGroup) {
			timeout += r.joinDelay
		}

		req.SetVersion(version)
		resp, err := r.RoundTrip(req, timeout)
		if err == nil {
			err = kerr.ErrorForCode(code(resp))
		}
		if err != nil {
			return resp, fmt.Errorf("%s v%d: %w", kmsg.NameForKey(req.Key()), version, err)
		}
		return resp, nil
	}
	if _, err := call(kmsg.NewPtrApiVersionsRequest(), 0, func(r kmsg.Response) int16 { return r.(*kmsg.ApiVersionsResponse).ErrorCode }); err != nil {
		return err
	}
	find := kmsg.NewPtrFindCoordinatorRequest()
	find.CoordinatorKey = group
	if _, err := call(find, 2, func(r kmsg.Response) int16 { return r.(*kmsg.FindCoordinatorResponse).ErrorCode }); err != nil {
		return err
	}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = group, "consumer", 10000, 10000
	protocol := kmsg.NewJoinGroupRequestProtocol()
	protocol.Name = "range"
	join.Protocols = append(join.Protocols, protocol)
	joinCode := func(r kmsg.Response) int16 { return r.(*kmsg.JoinGroupResponse).ErrorCode }
	resp, err := call(join, 5, joinCode)
	if !errors.Is(err, kerr.MemberIDRequired) {
		return fmt.Errorf("the first JoinGroup v5 returned %v, want MEMBER_ID_REQUIRED", err)
	}
	join.MemberID = resp.(*kmsg.JoinGroupResponse).MemberID
	if resp, err = call(join, 5, joinCode); err != nil {
		return err
	}
	generation := resp.(*kmsg.JoinGroupResponse).Generation
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.Generation, sync.MemberID = group, generation, join.MemberID
	assignment := kmsg.NewSyncGroupRequestGroupAssignment()
	assignment.MemberID, assignment.MemberAssignment = join.MemberID, []byte("mine")
	sync.GroupAssignment = append(sync.GroupAssignment, assignment)
	if resp, err = call(sync, 3, func(r kmsg.Response) int16 { return r.(*kmsg.SyncGroupResponse).ErrorCode }); err != nil {
		return err
	}
	if got := string(resp.(*kmsg.SyncGroupResponse).MemberAssignment); got != "mine" {
		return fmt.Errorf("SyncGroup returned the assignment %q", got)
	}
	heartbeat := kmsg.NewPtrHeartbeatRequest()
	heartbeat.Group, heartbeat.Generation, heartbeat.MemberID = group, generation, join.MemberID
	if _, err = call(heartbeat, 3, func(r kmsg.Response) int16 { return r.(*kmsg.HeartbeatResponse).ErrorCode }); err != nil {
		return err
	}
	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Group, commit.Generation, commit.MemberID = group, generation, join.MemberID
	ct := kmsg.NewOffsetCommitRequestTopic()
	ct.Topic = topic
	cp := kmsg.NewOffsetCommitRequestTopicPartition()
	cp.Offset = 42
	ct.Partitions = append(ct.Partitions, cp)
	commit.Topics = append(commit.Topics, ct)
	if _, err = call(commit, 7, func(r kmsg.Response) int16 { return r.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode }); err != nil {
		return err
	}
	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Group = group
	if resp, err = call(fetch, 5, func(r kmsg.Response) int16 { return r.(*kmsg.OffsetFetchResponse).ErrorCode }); err != nil {
		return err
	}
	if ts := resp.(*kmsg.OffsetFetchResponse).Topics; len(ts) != 1 || len(ts[0].Partitions) != 1 ||
		ts[0].Partitions[0].Offset != 42 {
		return fmt.Errorf("OffsetFetch returned %+v, want only offset 42", ts)
	}
	if _, err = call(kmsg.NewPtrListGroupsRequest(), 4, func(r kmsg.Response) int16 { return r.(*kmsg.ListGroupsResponse).ErrorCode }); err != nil {
		return err
	}
	describe := kmsg.NewPtrDescribeGroupsRequest()
	describe.Groups = []string{group}
	if resp, err = call(describe, 4, func(r kmsg.Response) int16 { return r.(*kmsg.DescribeGroupsResponse).Groups[0].ErrorCode }); err != nil {
		return err
	}
	if state := resp.(*kmsg.DescribeGroupsResponse).Groups[0].State; state != "Stable" {
		return fmt.Errorf("DescribeGroups returned state %s, want Stable", state)
	}
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group, leave.MemberID = group, join.MemberID
	if _, err = call(leave, 2, func(r kmsg.Response) int16 { return r.(*kmsg.LeaveGroupResponse).ErrorCode }); err != nil {
		return err
	}
	if !deletes {
		return nil
	}
	drop := kmsg.NewPtrOffsetDeleteRequest()
	drop.Group = group
	dt := kmsg.NewOffsetDeleteRequestTopic()
	dt.Topic = topic
	dt.Partitions = append(dt.Partitions, kmsg.NewOffsetDeleteRequestTopicPartition())
	drop.Topics = append(drop.Topics, dt)
	if _, err = call(drop, 0, func(r kmsg.Response) int16 { return r.(*kmsg.OffsetDeleteResponse).ErrorCode }); err != nil {
		return err
	}
	remove := kmsg.NewPtrDeleteGroupsRequest()
	remove.Groups = []string{group}
	if _, err = call(remove, 1, func(r kmsg.Response) int16 { return r.(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode }); errors.Is(err, kerr.GroupIDNotFound) {
		return nil // an empty group may be deleted with its last offset
	}
	return err
}

// Metadata requests the brokers and, unless topic is empty, one topic.
func (r *RawConn) Metadata(topic string) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 8
	req.Topics = []kmsg.MetadataRequestTopic{}
	if topic != "" {
		mt := kmsg.NewMetadataRequestTopic()
		mt.Topic = &topic
		req.Topics = append(req.Topics, mt)
	}
	resp, err := r.RoundTrip(req, 5*time.Second)
	if err != nil {
		return nil, err
	}
	return resp.(*kmsg.MetadataResponse), nil
}

// FetchMetadata requests metadata on a new connection and closes it, because an open connection delays a sidecar's
// exit.
func FetchMetadata(addr, topic string) (*kmsg.MetadataResponse, error) {
	c, err := net.DialTimeout("tcp", addr, 2*time.Second)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	return (&RawConn{Conn: c}).Metadata(topic)
}

// IsNetworkError reports whether err is a broken connection or a timeout, as opposed to an error response.
func IsNetworkError(err error) bool {
	var op net.Error
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, &op)
}

// MustCall is like RoundTrip, but fails the test if there is no response.
func (r *RawConn) MustCall(t *testing.T, req kmsg.Request) kmsg.Response {
	t.Helper()
	resp, err := r.RoundTrip(req, wait.Timeout)
	if err != nil {
		t.Fatalf("%s v%d: %v", kmsg.NameForKey(req.Key()), req.GetVersion(), err)
	}
	return resp
}

// LoginPlain logs in and returns the broker's error.
func (r *RawConn) LoginPlain(t *testing.T, user, password string) error {
	t.Helper()
	r.MustCall(t, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	resp := r.MustCall(t, &kmsg.SASLAuthenticateRequest{Version: 1,
		SASLAuthBytes: []byte("\x00" + user + "\x00" + password)})
	return kerr.ErrorForCode(resp.(*kmsg.SASLAuthenticateResponse).ErrorCode)
}

// CommitRequest returns a commit of one offset for partition 0, without group membership.
func CommitRequest(group, topic string, offset int64) *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.Generation = 7, group, -1
	ct := kmsg.NewOffsetCommitRequestTopic()
	ct.Topic = topic
	cp := kmsg.NewOffsetCommitRequestTopicPartition()
	cp.Offset = offset
	ct.Partitions = append(ct.Partitions, cp)
	req.Topics = append(req.Topics, ct)
	return req
}

// CommitError returns the error in the response to a CommitRequest.
func CommitError(resp kmsg.Response) error {
	return kerr.ErrorForCode(resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
}

// CommitTimeout is how long tests wait for a commit: the sidecar's own timeout plus time for the response.
const CommitTimeout = 8 * time.Second

// SimpleCommit sends a CommitRequest and returns its error.
func (r *RawConn) SimpleCommit(group, topic string, offset int64) error {
	resp, err := r.RoundTrip(CommitRequest(group, topic, offset), CommitTimeout)
	if err != nil {
		return err
	}
	return CommitError(resp)
}

// Committed returns the group's offset for partition 0, or -1 if it has none.
func (r *RawConn) Committed(group, topic string) (int64, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group = 5, group
	ft := kmsg.NewOffsetFetchRequestTopic()
	ft.Topic, ft.Partitions = topic, []int32{0}
	req.Topics = append(req.Topics, ft)
	resp, err := r.RoundTrip(req, CommitTimeout)
	if err != nil {
		return 0, err
	}
	f := resp.(*kmsg.OffsetFetchResponse)
	if len(f.Topics) == 0 {
		return 0, kerr.ErrorForCode(f.ErrorCode)
	}
	return f.Topics[0].Partitions[0].Offset, errors.Join(kerr.ErrorForCode(f.ErrorCode),
		kerr.ErrorForCode(f.Topics[0].Partitions[0].ErrorCode))
}
