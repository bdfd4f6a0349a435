//go:build e2e && linux

package soak

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// groupRequests are the requests that the relays log, and whose responses they may delay or drop.
var groupRequests = []kmsg.Key{kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.LeaveGroup,
	kmsg.ConsumerGroupHeartbeat, kmsg.OffsetCommit, kmsg.OffsetFetch, kmsg.AddOffsetsToTxn, kmsg.TxnOffsetCommit,
	kmsg.EndTxn, kmsg.InitProducerID, kmsg.FindCoordinator}

// interference is a fault in the relays. It is called for each request, and again once it has a response.
type interference func(*lab.Exchange) error

func (s *system) interfere(e *lab.Exchange) error {
	if f := s.interference.Load(); f != nil {
		return (*f)(e)
	}
	return nil
}

// call is a group request on its way.
type call struct {
	request kmsg.Request
	sent    time.Time
	clock   int // of the offset history
	commits map[int32]*commit
}

func (s *system) onRequest(e *lab.Exchange) error {
	if err := s.interfere(e); err != nil || !slices.Contains(groupRequests, e.Key) {
		return err
	}
	request, err := e.DecodeRequest()
	c := &call{request: request, sent: time.Now(), clock: s.offsets.now(), commits: map[int32]*commit{}}
	if r, ok := request.(*kmsg.OffsetCommitRequest); ok {
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				c.commits[p.Partition] = s.offsets.send(groupPartition{r.Group, p.Partition}, p.Offset)
			}
		}
	}
	e.Note = c
	return s.check(err)
}

func (s *system) onResponse(e *lab.Exchange) error {
	if c, ok := e.Note.(*call); ok {
		s.check(e.EditResponse(func(response kmsg.Response) {
			code, details := s.observe(e.ClientID, c, response)
			s.log.Printf("%s: %s after %s: %s %s", e.ClientID, e.Key.Name(), time.Since(c.sent).Round(time.Millisecond),
				errorName(code), details)
		}))
	}
	return s.interfere(e)
}

func errorName(code int16) string {
	if err := kerr.TypedErrorForCode(code); err != nil {
		return err.Message
	}
	return "ok"
}

// observe passes a response to the checks, and returns its error code and a summary for the log.
func (s *system) observe(client string, c *call, response kmsg.Response) (code int16, details string) {
	renewsSession := func(code int16) int16 {
		if code == 0 || code == kerr.RebalanceInProgress.Code {
			s.owners.contact(client, c.sent)
		}
		return code
	}
	switch r := response.(type) {
	case *kmsg.HeartbeatResponse:
		return renewsSession(r.ErrorCode), ""
	case *kmsg.SyncGroupResponse:
		return renewsSession(r.ErrorCode), ""
	case *kmsg.JoinGroupResponse:
		return r.ErrorCode, fmt.Sprint(r.MemberID, " in generation ", r.Generation)
	case *kmsg.ConsumerGroupHeartbeatResponse:
		return renewsSession(r.ErrorCode), s.observeHeartbeat(client, c, r)
	case *kmsg.OffsetCommitResponse:
		return s.observeCommit(c, r)
	case *kmsg.OffsetFetchResponse:
		return s.observeFetch(c, r)
	case *kmsg.TxnOffsetCommitResponse:
		for _, p := range c.request.(*kmsg.TxnOffsetCommitRequest).Topics[0].Partitions {
			details += fmt.Sprint(p.Partition, "=", p.Offset, " ")
		}
		return r.Topics[0].Partitions[0].ErrorCode, details
	case *kmsg.EndTxnResponse:
		return r.ErrorCode, fmt.Sprint("commit=", c.request.(*kmsg.EndTxnRequest).Commit)
	case *kmsg.AddOffsetsToTxnResponse:
		return r.ErrorCode, ""
	case *kmsg.InitProducerIDResponse:
		return r.ErrorCode, ""
	}
	return 0, ""
}

func (s *system) observeHeartbeat(client string, c *call, r *kmsg.ConsumerGroupHeartbeatResponse) string {
	q := c.request.(*kmsg.ConsumerGroupHeartbeatRequest)
	details := fmt.Sprint(q.MemberID, " from epoch ", q.MemberEpoch, " to ", r.MemberEpoch)
	var owned, assigned []int32
	if q.Topics != nil && q.MemberEpoch > 0 {
		for _, t := range q.Topics {
			owned = t.Partitions
		}
		s.owners.report(client, owned, c.sent)
		details += fmt.Sprint(", owns ", owned)
	}
	if r.Assignment != nil {
		for _, t := range r.Assignment.Topics {
			assigned = t.Partitions
		}
		s.owners.assign(client, assigned)
		details += fmt.Sprint(", is assigned ", assigned)
	}
	if r.ErrorCode == 0 {
		s.owners.confirm(client, owned, c.sent)
	}
	return details
}

func (s *system) observeCommit(c *call, r *kmsg.OffsetCommitResponse) (code int16, details string) {
	name := c.request.(*kmsg.OffsetCommitRequest).Group
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			commit := c.commits[p.Partition]
			code, details = max(code, p.ErrorCode), details+fmt.Sprint(groupPartition{name, p.Partition}, "=", commit.offset, " ")
			if p.ErrorCode == 0 {
				s.acknowledge(groupPartition{name, p.Partition}, commit, c.sent)
			} else if err := kerr.TypedErrorForCode(p.ErrorCode); err != nil && !err.Retriable {
				s.offsets.reject(commit)
			}
		}
	}
	return code, details
}

// acknowledge records a successful commit, which a live seek may have held back.
func (s *system) acknowledge(p groupPartition, c *commit, sent time.Time) {
	isStored := true
	if seek, found := s.seeks.Load(p); found {
		isStored = seek.(*rewind).noteCommit(c.offset, sent)
	}

	if isStored {
		s.offsets.acknowledge(c)
	} else {
		s.offsets.reject(c)
	}
}

func (s *system) observeFetch(c *call, r *kmsg.OffsetFetchResponse) (code int16, details string) {
	found := func(p groupPartition, offset int64, groupCode, partitionCode int16) {
		if code = max(code, partitionCode); offset >= 0 {
			details += fmt.Sprint(p, "=", offset, " ")
		}
		transactional := slices.ContainsFunc(groups, func(g group) bool { return g.name == p.group && g.copies })
		if groupCode == 0 && partitionCode == 0 && !transactional { // readOutput checks those
			s.fetches.Add(1)
			s.check(s.offsets.checkFetch(p, c.clock, offset))
		}
	}
	code = r.ErrorCode
	q, missing := c.request.(*kmsg.OffsetFetchRequest), map[int32]bool{}
	if q.Group != "" && q.Topics == nil { // asks for all offsets, so a lost one is simply left out
		for p := range int32(partitions) {
			missing[p] = true
		}
	}
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			delete(missing, p.Partition)
			found(groupPartition{q.Group, p.Partition}, p.Offset, r.ErrorCode, p.ErrorCode)
		}
	}
	for p := range missing {
		found(groupPartition{q.Group, p}, -1, r.ErrorCode, 0)
	}
	for _, g := range r.Groups {
		code = max(code, g.ErrorCode)
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				found(groupPartition{g.Group, p.Partition}, p.Offset, g.ErrorCode, p.ErrorCode)
			}
		}
	}
	return code, details
}

var errDropped = errors.New("the relay drops this response")
