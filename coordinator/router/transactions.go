package router

import (
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Only the upstream decides a transaction, and so knows whether its offsets count. So a group that commits in transactions is at
// home there, and its requests are relayed. A group that is at home here is handed over at its first such commit. Its members
// have to join again for that, and a member that commits is told to abort: its partitions may have another owner when the group
// has arrived.

// Producers that commit without a member id (all clients before Kafka 2.5, kafkajs, aiokafka) notice nothing: Kafka accepts such
// commits from anybody, also while the group's members are still here. The offsets committed here are written there first, so
// that an aborted transaction leaves them.

// commitInTransaction handles offsets that are part of a transaction.
func (rt *Router) commitInTransaction(r *queue.Request) {
	req := r.Body.(*kmsg.TxnOffsetCommitRequest)
	id, first := req.Group, rt.isFirst(r, req.ProducerID)
	switch home := rt.homeOf(id); {
	case id == "":
		rt.loop.Fail(r, kerr.InvalidGroupID.Code)
	case rt.state().CommitsLocalTopic(req, rt.topics):
		rt.refuseTransaction(id, r.Client, noTransactions, errOwnTopic)
		rt.loop.Fail(r, noTransactions)
	case home == group.Here && rt.mirror.Immovable(id) != nil:
		rt.refuseTransaction(id, r.Client, noTransactions, rt.mirror.Immovable(id))
		rt.loop.Fail(r, noTransactions)
	case rt.transactsThere(req) && first:
		rt.mirror.Transacts(rt.state(), id)
		rt.relay(r, id, func(kmsg.Response) {})
	case rt.transactsThere(req) || home != group.Here && isForNobody(req):
		rt.waitForMigration(r)
	case home == group.Here:
		rt.handOver(r, id, group.Transacts)
	default:
		by := time.Now()
		if rt.aborted[req.ProducerID] {
			by = by.Add(min(toldWithin, rt.timeout*3/4))
		}
		rt.abort(r, req, by)
	}
}

// transactsThere says whether the upstream may get a transaction's commit now. An unused group is at home there once the upstream
// has accepted its first such commit: invented group ids leave nothing here.
func (rt *Router) transactsThere(req *kmsg.TxnOffsetCommitRequest) bool {
	switch rt.homeOf(req.Group) {
	case group.Upstream, group.Adopting:
		return true
	case group.Here:
		return !rt.state().Used(req.Group)
	case group.Returning:
		return isForNobody(req) && rt.state().IsEntrusted(time.Now(), req)
	}
	return false
}

// isForNobody says that a transaction's commit names no member.
func isForNobody(req *kmsg.TxnOffsetCommitRequest) bool {
	return req.Generation < 0 && req.MemberID == ""
}

// IsAwaited says whether a transaction waits for the group's offsets to reach the upstream.
func (rt *Router) IsAwaited(id string) bool {
	for _, commits := range rt.commits {
		if req := commits[0].Body.(*kmsg.TxnOffsetCommitRequest); req.Group == id && isForNobody(req) && !rt.state().IsEntrusted(time.Now(), req) {
			return true
		}
	}
	return false
}

// isFirst says whether a commit is its producer's oldest unanswered one. Otherwise one that came by a sidecar that has since
// ended could arrive in the next transaction, as the client has sent it again by another sidecar.
func (a *activation) isFirst(r *queue.Request, producer int64) bool {
	if !slices.Contains(a.commits[producer], r) {
		if a.commits == nil {
			a.commits = map[int64][]*queue.Request{}
		}
		a.commits[producer] = append(a.commits[producer], r)
		done := r.Done
		r.Done = func(response kmsg.Response, err error) {
			left := slices.DeleteFunc(a.commits[producer], func(other *queue.Request) bool { return other == r })
			if len(left) > 0 {
				a.commits[producer] = left
			} else {
				delete(a.commits, producer)
			}
			done(response, err)
		}
	}
	return a.commits[producer][0] == r
}

// toldWithin is how long a member's commit waits for its heartbeat to tell it to join again: most send one every three seconds.
const toldWithin = 3500 * time.Millisecond

// abort makes a member abort its transaction, as its group is moving: at once, as some clients then ask whether to join again
// (franz-go). The others would begin the same transaction anew, so they are answered after their heartbeat has told them.
func (rt *Router) abort(r *queue.Request, req *kmsg.TxnOffsetCommitRequest, by time.Time) {
	_, told := rt.draining[req.MemberID]
	if m := rt.members[keyOf(req.Group, req.MemberID)]; m != nil && m.draining {
		told = true
	}
	if !told && rt.homeOf(req.Group) == group.Returning && rt.state().Members(req.Group) > 0 && time.Now().Before(by) {
		rt.sessions.Delay(r, migrationPollInterval, func() { rt.abort(r, req, by) })
		return
	}
	if rt.aborted == nil {
		rt.aborted = map[int64]bool{}
	}
	rt.aborted[req.ProducerID] = true
	rt.loop.Fail(r, kerr.IllegalGeneration.Code)
}

// noTransactions is the error that ends a producer: it would retry others, or abort over and over.
var noTransactions = kerr.UnsupportedForMessageFormat.Code

var errOwnTopic = &group.Problem{
	Cause: "some are offsets of " + group.OffsetsTopic + ", which is served by the sidecars, not the upstream cluster",
	Hint:  "commit those outside the transaction",
}

// refuseTransaction notes that a producer cannot commit a group's offsets. If why is a [group.Problem], its hint is kept.
func (rt *Router) refuseTransaction(id string, by group.Client, code int16, why error) {
	refusal := group.NewRejection(&kmsg.TxnOffsetCommitRequest{Group: id}, &by, code, group.RejectTransactions)
	problem, ok := why.(*group.Problem)
	if !ok {
		problem = &group.Problem{Cause: why.Error()}
	}
	refusal.Why, refusal.Hint = "its offsets cannot be committed in transactions: "+problem.Cause, problem.Hint
	rt.loop.Refused(refusal)
}

// handOver moves a group to the upstream for a request that needs it there. The upstream must first show that it answers, as the
// group's members stop for the move.
func (rt *Router) handOver(r *queue.Request, id string, why group.Reason) {
	rt.afterSign(r, id, func(silent error) {
		switch {
		case errors.Is(silent, errNoConsumerProtocol):
			rt.refuseTransaction(id, r.Client, noTransactions, silent)
			rt.loop.Fail(r, noTransactions)
			return
		case silent != nil || rt.loop.DiskIsFull(time.Now()):
			rt.loop.Fail(r, api.TimeoutCode(r.Body))
			return
		case rt.homeOf(id) == group.Here && rt.mirror.Immovable(id) == nil:
			rt.sendOff(time.Now(), id, why, r)
		}
		rt.sessions.Submit(r)
	})
}

// sendOff notes that a group begins to move.
func (rt *Router) sendOff(now time.Time, id string, why group.Reason, r *queue.Request) {
	reason := map[group.Reason]string{
		group.Transacts: "it commits in transactions, which only the upstream cluster can complete",
		group.IsStreams: "it is becoming a streams group, which only the upstream cluster can serve",
	}[why]
	rt.logger.Info("migrating group to the upstream cluster",
		"group", id, "why", reason, "client", r.Client.ID, "members", rt.state().Members(id))
	rt.loop.Record(now, func() group.Effects { return rt.state().MoveFor(now, id, group.Returning, why) })
}

// Transacts says whether the configuration lets a client commit a group's offsets in transactions, and notes a refusal. Any
// goroutine may call it, on any sidecar.
func (rt *Router) Transacts(id string, by group.Client) bool {
	private := rt.mirror.Private(id)
	if private != nil {
		rt.refuseTransaction(id, by, noTransactions, private)
	}
	return private == nil
}

// TransactionDenied notes that the upstream refuses a client's commit of a group's offsets in a transaction.
func (rt *Router) TransactionDenied(id string, by group.Client, transactionalID string, code int16) {
	right := map[int16]string{
		kerr.GroupAuthorizationFailed.Code:           "READ on the group",
		kerr.TransactionalIDAuthorizationFailed.Code: "WRITE on the transactional id " + group.Sanitize(transactionalID),
		kerr.TopicAuthorizationFailed.Code:           "READ on its topics",
	}[code]
	if right != "" {
		rt.refuseTransaction(id, by, code, &group.Problem{
			Cause: "the sidecars' principal lacks an ACL in the upstream cluster",
			Hint:  "grant " + right,
		})
	}
}

// learnFrom notes a group's home and missing rights from the upstream's answer.
func (rt *Router) learnFrom(now time.Time, r *queue.Request, id string, response kmsg.Response) {
	switch api.TraitsOf(r.Body).Strategy {
	case api.Transaction:
		req := r.Body.(*kmsg.TxnOffsetCommitRequest)
		delete(rt.aborted, req.ProducerID)
		api.EachError(response, func(code int16) bool {
			rt.TransactionDenied(id, r.Client, req.TransactionalID, code)
			return code == 0
		})
		if rt.homeOf(id) == group.Here {
			rt.found(now, id, group.Transacts, response)
		}
	case api.AsShare:
		rt.found(now, id, group.IsShare, response)
	case api.AsStreams:
		rt.found(now, id, group.IsStreams, response)
	}
	if _, deletes := r.Body.(*kmsg.DeleteGroupsRequest); deletes {
		rt.deleted(now, id, response)
	}
}
