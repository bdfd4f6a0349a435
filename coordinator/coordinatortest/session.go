package coordinatortest

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Result holds the arguments of Done. Until Done is called, the request is parked.
type Result struct {
	Mutex    sync.Mutex
	Response kmsg.Response
	Err      error
	Calls    int
}

// Done records the outcome of the request.
func (res *Result) Done(response kmsg.Response, err error) {
	res.Mutex.Lock()
	defer res.Mutex.Unlock()
	res.Response = response
	res.Err = err
	res.Calls++
}

// String summarizes the outcome: "parked", an error name, or the fetched offset.
func (res *Result) String() string {
	res.Mutex.Lock()
	defer res.Mutex.Unlock()
	switch {
	case res.Calls == 0:
		return "parked"
	case res.Calls > 1:
		return fmt.Sprintf("answered %d times", res.Calls)
	case res.Err != nil:
		return res.Err.Error()
	}
	switch r := res.Response.(type) {
	case *kmsg.OffsetCommitResponse:
		return ErrorName(r.Topics[0].Partitions[0].ErrorCode)
	case *kmsg.TxnOffsetCommitResponse:
		return ErrorName(r.Topics[0].Partitions[0].ErrorCode)
	case *kmsg.OffsetFetchResponse:
		if code := r.Groups[0].ErrorCode; code != 0 {
			return ErrorName(code)
		}
		return fmt.Sprint(r.Groups[0].Topics[0].Partitions[0].Offset)
	case *kmsg.HeartbeatResponse:
		return ErrorName(r.ErrorCode)
	case *kmsg.JoinGroupResponse:
		return fmt.Sprintf("%s generation %d", ErrorName(r.ErrorCode), r.Generation)
	case *kmsg.SyncGroupResponse:
		return ErrorName(r.ErrorCode)
	case *kmsg.ConsumerGroupHeartbeatResponse:
		if r.Assignment == nil {
			return ErrorName(r.ErrorCode)
		}
		return fmt.Sprint(ErrorName(r.ErrorCode), " epoch ", r.MemberEpoch, " ", PartitionsIn(r.Assignment))
	case *kmsg.ShareGroupHeartbeatResponse:
		return ErrorName(r.ErrorCode)
	case *kmsg.StreamsGroupHeartbeatResponse:
		return ErrorName(r.ErrorCode)
	case *kmsg.OffsetDeleteResponse:
		return ErrorName(api.FirstError(r))
	case *kmsg.IncrementalAlterConfigsResponse:
		return ErrorName(r.Resources[0].ErrorCode)
	case *kmsg.DeleteGroupsResponse:
		return ErrorName(r.Groups[0].ErrorCode)
	}
	return fmt.Sprintf("%T", res.Response)
}

// ErrorName returns the name of a Kafka error code, or "NONE".
func ErrorName(code int16) string {
	if err := kerr.TypedErrorForCode(code); err != nil {
		return err.Message
	}
	return "NONE"
}

// Expect waits until all goroutines are blocked and then checks the result of String.
func (res *Result) Expect(t *testing.T, want string) {
	t.Helper()
	synctest.Wait()
	if got := res.String(); got != want {
		t.Errorf("the response is %q, want %q", got, want)
	}
}

// Coordinator is the part of coordinator.Coordinator that the helpers use.
type Coordinator interface {
	Run(ctx context.Context) error
	Submit(r *queue.Request)
	// Term returns Status().Term.
	Term() uint64
}

// Session submits the requests of one client connection.
type Session struct {
	Coordinator Coordinator
	Client      group.Client
	Ordinal     uint64
}

// NewSession returns a session with the given id.
func NewSession(c Coordinator, id byte) *Session {
	return &Session{Coordinator: c, Client: group.Client{ID: "test", Host: "/127.0.0.1", Session: group.Session{id}}}
}

// Submit submits the next request without waiting for its response.
func (s *Session) Submit(body kmsg.Request) *Result {
	s.Ordinal++
	return s.Resubmit(body, s.Ordinal)
}

// Resubmit submits a request with the given ordinal.
func (s *Session) Resubmit(body kmsg.Request, ordinal uint64) *Result {
	res := &Result{}
	client := s.Client
	client.Ordinal = ordinal
	s.Coordinator.Submit(&queue.Request{Body: body, Client: client, Term: s.Coordinator.Term(), Done: res.Done})
	return res
}

// PartitionsIn returns the partitions of an assignment.
func PartitionsIn(res *kmsg.ConsumerGroupHeartbeatResponseAssignment) (all []int32) {
	for _, t := range res.Topics {
		all = append(all, t.Partitions...)
	}
	return all
}

// Parked reports whether the request is still waiting.
func (res *Result) Parked() bool {
	res.Mutex.Lock()
	defer res.Mutex.Unlock()
	return res.Response == nil && res.Err == nil
}

// SentRequest is a request and its response.
type SentRequest struct {
	*Result
	body    kmsg.Request
	ordinal uint64
}

// Send is like Submit, but keeps the request for Resend.
func (s *Session) Send(body kmsg.Request) *SentRequest {
	res := s.Submit(body)
	return &SentRequest{res, body, s.Ordinal}
}

// Resend resends a request to the session's current coordinator.
func (s *Session) Resend(r *SentRequest) *SentRequest {
	return &SentRequest{s.Resubmit(r.body, r.ordinal), r.body, r.ordinal}
}

// Report requests the report on a group, waits for up to six seconds, and decodes it into r.
func (s *Session) Report(t *testing.T, id string, r any) {
	t.Helper()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version = 4
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: id, ConfigNames: []string{api.ReportConfig}},
	}
	res := s.Submit(req)
	for range 60 {
		if synctest.Wait(); res.String() != "parked" {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	res.Mutex.Lock()
	described, ok := res.Response.(*kmsg.DescribeConfigsResponse)
	res.Mutex.Unlock()
	if !ok {
		t.Fatalf("no report: %s", res)
	}
	if err := json.Unmarshal([]byte(*described.Resources[0].Configs[0].Value), r); err != nil {
		t.Fatal(err)
	}
}
