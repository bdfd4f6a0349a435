package proxy

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxJoinProblemLength limits the text of FirstJoin, in characters. Clients choose the names in it.
const maxJoinProblemLength = 1000

// firstJoin finds out whether any client of this sidecar has become a member of a group. It judges by the responses
// that clients get, so it does not matter which coordinator has the group.
type firstJoin struct {
	isDone       atomic.Bool
	sawJoinGroup atomic.Bool

	mu      sync.Mutex // guards the fields below
	refusal string     // the last one that a retry cannot cure
	delay   string     // the last step or temporary error of a join
}

// FirstJoin reports whether a client has joined a group through this sidecar, with or without partitions. If none has,
// problem explains that.
func (p *Proxy) FirstJoin() (hasJoined bool, problem string) { return p.firstJoin.result() }

func (f *firstJoin) result() (hasJoined bool, problem string) {
	if f.isDone.Load() {
		return true, ""
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	const noAttempt = "no consumer has tried to join a group through this sidecar; check the application's log and " +
		"its bootstrap.servers. A consumer that uses assign() never joins"
	return false, fmt.Sprintf("%.*s", maxJoinProblemLength, cmp.Or(f.refusal, f.delay, noAttempt))
}

// noteRequest is called for each request to the coordinator.
func (f *firstJoin) noteRequest(req kmsg.Request) {
	if f.isDone.Load() {
		return
	}

	if _, isJoinGroup := req.(*kmsg.JoinGroupRequest); isJoinGroup {
		f.sawJoinGroup.Store(true)
	}
	if joins, _ := api.Joins(req); joins || api.IsJoinHeartbeat(req) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.delay == "" {
			f.delay = fmt.Sprintf("a consumer is joining group %s, and waits for the rebalance", groupName(req))
		}
	}
}

// noteOutcome is called with the response that a client gets to a group request.
func (f *firstJoin) noteOutcome(req kmsg.Request, result outcome) {
	if f.isDone.Load() || !f.isEvidence(req) {
		return
	}

	response := result.response
	if response == nil {
		var err error
		if response, err = wire.DecodeResponse(req.Key(), req.GetVersion(), result.frame); err != nil {
			return
		}
	}

	code := api.FirstError(response)
	switch response := response.(type) {
	case *kmsg.FindCoordinatorResponse:
		// A consumer whose lookup is denied sends no join.
		code = response.ErrorCode
		for _, found := range response.Coordinators {
			code = cmp.Or(code, found.ErrorCode)
		}
	case *kmsg.JoinGroupResponse:
		// A classic member has joined only once it has its assignment.
		if api.IsPaused(response) {
			f.isDone.Store(true)
			return
		}
	default:
		if code == 0 {
			f.isDone.Store(true)
		}
	}
	if code != 0 && code != kerr.MemberIDRequired.Code {
		f.noteError(req, response, kerr.TypedErrorForCode(code))
	}
}

// isEvidence reports whether the response to a request can show that its sender is a member, or why it is not.
func (f *firstJoin) isEvidence(req kmsg.Request) bool {
	switch req.(type) {
	case *kmsg.FindCoordinatorRequest, *kmsg.JoinGroupRequest, *kmsg.SyncGroupRequest:
		return true
	case *kmsg.HeartbeatRequest:
		// Its sender has joined before this sidecar started. After a JoinGroup, it could still fail to get an assignment.
		return !f.sawJoinGroup.Load()
	}
	return api.IsJoinHeartbeat(req) || api.IsIncrementalHeartbeat(req)
}

func (f *firstJoin) noteError(req kmsg.Request, response kmsg.Response, err *kerr.Error) {
	cause, hint := explainJoinError(req, err)
	if beat, ok := response.(*kmsg.ConsumerGroupHeartbeatResponse); ok && beat.ErrorMessage != nil {
		cause += ": " + strings.TrimSuffix(*beat.ErrorMessage, ".")
	}
	text := fmt.Sprintf("group %s refused the consumer: %s (%s); %s", groupName(req), cause, err.Message, hint)

	f.mu.Lock()
	defer f.mu.Unlock()
	if isTemporaryJoinError(err) {
		f.delay = text
	} else {
		f.refusal = text
	}
}

// isTemporaryJoinError reports whether clients respond to an error by joining again.
func isTemporaryJoinError(err *kerr.Error) bool {
	switch err {
	case kerr.RebalanceInProgress, kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.FencedMemberEpoch:
		return true
	}
	return err.Retriable
}

// explainJoinError returns the cause of a refusal and its fix, as far as the request shows them.
func explainJoinError(req kmsg.Request, err *kerr.Error) (cause, hint string) {
	join, isClassic := req.(*kmsg.JoinGroupRequest)
	switch {
	case err == kerr.InconsistentGroupProtocol && isClassic:
		var names []string
		for _, protocol := range join.Protocols {
			names = append(names, protocol.Name)
		}
		return fmt.Sprintf("its assignors (%s) include none that all members have, or it is another kind of client",
			strings.Join(names, ", ")), "keep the members' assignor in its list until they are gone"
	case err == kerr.InvalidSessionTimeout && isClassic:
		return fmt.Sprintf("its session timeout of %v is out of range", millis(join.SessionTimeoutMillis)),
			"correct session.timeout.ms"
	case err == kerr.UnsupportedAssignor:
		return "the coordinator does not have its assignor", "correct group.remote.assignor"
	case err == kerr.FencedInstanceID, err == kerr.UnreleasedInstanceID:
		return "another member has its group.instance.id", "give each pod its own, or stop the old pod first"
	case err == kerr.GroupMaxSizeReached:
		return "the group is full", "stop a member first, or raise the limit"
	case err == kerr.GroupAuthorizationFailed:
		return "access to the group is denied", "grant the Read ACL on it, also to the sidecars' user"
	case err == kerr.TopicAuthorizationFailed:
		return "access to a topic is denied", "grant the Read ACL on the topics, also to the sidecars' user"
	case err == kerr.UnsupportedVersion:
		return "its group protocol is not available", "set group.protocol=classic"
	case err.Retriable:
		return "the coordinator cannot serve the group at the moment", "if this lasts, run 'offset-sidecar status'"
	case isTemporaryJoinError(err):
		return "a rebalance continued without its assignment", "if this lasts, check the logs of the group's members"
	}
	return strings.TrimSuffix(err.Description, "."), "run 'offset-sidecar groups explain' on the group"
}

// groupName returns the group of a request, for a message.
func groupName(req kmsg.Request) string {
	var id string
	if lookup, ok := req.(*kmsg.FindCoordinatorRequest); ok {
		id = cmp.Or(lookup.CoordinatorKey, strings.Join(lookup.CoordinatorKeys, ","))
	} else {
		id, _ = api.SingleGroup(req)
	}
	return phrase.Group(id)
}
