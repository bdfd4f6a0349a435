package group

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Step takes one request. Its records are already applied; its reply may come with it or with a later Step or Tick.
func (s *State) Step(now time.Time, in Input) Effects {
	s.begin(now)
	s.in = in // in itself would be allocated anew, as it is handed on through interfaces
	if api.Is(in.Request).Once {
		superseded := false
		if s.duplicate, superseded = s.checkDuplicate(&in.Client); superseded {
			// The reason for its refusal is no longer known: a new request will show it.
			s.respond(in.Call, api.ErrorResponse(in.Request, errNotAvailable))
			return s.finish()
		}
	}
	switch req := in.Request.(type) {
	case *kmsg.OffsetCommitRequest:
		s.commitOffsets(&s.in, req)
	case *kmsg.OffsetFetchRequest:
		s.fetchOffsets(&s.in, req)
	case *kmsg.OffsetDeleteRequest:
		s.deleteOffsets(&s.in, req)
	case *kmsg.ListGroupsRequest:
		s.listGroups(&s.in, req)
	case *kmsg.DeleteGroupsRequest:
		s.deleteGroups(&s.in, req)
	default:
		if !slices.ContainsFunc(groupTypes, func(k *groupType) bool { return k.serve(s, &s.in) }) {
			s.rejectInvalid(in.Call, api.ErrorResponse(in.Request, errUnsupportedVersion))
		}
	}
	s.reportRejection(&s.in)
	return s.finish()
}

// MayWrite says whether a Step of this request, now, could yield records. While nothing can be replicated, the others are
// still executed: requests that only read, those answered from the session's record, and a SyncGroup that gets its
// assignment or waits for it. A JoinGroup without records is not: it may begin a rebalance, which could not end.
func (s *State) MayWrite(in *Input) bool {
	is := api.Is(in.Request)
	if is.Once {
		again, superseded := s.checkDuplicate(&in.Client)
		return !again && !superseded
	}
	return (is.Waits || is.Beat) && s.groups[api.GroupsOf(in.Request)[0]].machine().mayWrite(in)
}

// Tick runs the timers that are due. A Tick before Deadline does nothing. Timers that it arms for now run in the
// next one: requests come first, and no timer can keep a Tick from ending.
func (s *State) Tick(now time.Time) Effects {
	s.begin(now)
	last := s.timers.order
	for t := s.timers.due(now, last); t != nil; t = s.timers.due(now, last) {
		t.handler.expire(s)
	}
	return s.finish()
}

// Deadline is when the next Tick is due, the zero time if nothing is armed.
func (s *State) Deadline() time.Time {
	if t := s.timers.next(); t != nil {
		return t.at
	}
	return time.Time{}
}

func (s *State) begin(now time.Time) {
	s.now = now
	s.eff = Effects{}
	s.duplicate = false
	s.dirtyMachines = s.dirtyMachines[:0]
}

func (s *State) finish() Effects {
	s.flushMachines()
	eff := s.eff
	s.eff, s.in = Effects{}, Input{}
	if len(eff.Records) > 0 {
		for i := range eff.Replies {
			eff.Replies[i].Fence = false // they wait for these records
		}
	}
	return eff
}

// flushMachines yields the records that machines have kept back.
func (s *State) flushMachines() {
	for _, m := range s.dirtyMachines {
		m.flush(s)
	}
	s.dirtyMachines = s.dirtyMachines[:0]
}

// reserveRecords makes room for n more records.
func (s *State) reserveRecords(n int) {
	both := make([]Record, 2*n) // one allocation for both
	s.eff.Records = append(both[:0:n], s.eff.Records...)
	s.eff.Previous = append(both[n:n:2*n], s.eff.Previous...)
}

// put yields a record and applies it; it takes ownership of key and value.
func (s *State) put(partition int32, key, value []byte) {
	previous := s.swap(key, value)
	s.eff.Records = append(s.eff.Records, Record{partition, key, value})
	s.eff.Previous = append(s.eff.Previous, Record{partition, key, previous})
}

// respond answers with a response that is only valid while this coordinator has not been replaced.
func (s *State) respond(call uint64, resp kmsg.Response) {
	s.eff.Replies = append(s.eff.Replies, Reply{Call: call, Response: resp, Fence: true, Again: s.duplicate})
}

// rejectInvalid answers a request that is wrong in any state.
func (s *State) rejectInvalid(call uint64, resp kmsg.Response) {
	s.eff.Replies = append(s.eff.Replies, Reply{Call: call, Response: resp})
}

func (s *State) sortedGroups() []string {
	ids := make([]string, 0, len(s.groups))
	for id := range s.groups {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}
