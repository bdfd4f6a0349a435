package coordinator

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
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
func (c *Coordinator) commitInTransaction(r *Request, behind []*Request) {
	req := r.Body.(*kmsg.TxnOffsetCommitRequest)
	id, first := req.Group, c.passthrough.isFirst(r, req.ProducerID)
	switch home := c.homeOf(id); {
	case id == "":
		c.fail(r, kerr.InvalidGroupID.Code)
		c.resume(behind)
	case home == group.Here && c.mirror.Immovable(id) != nil:
		c.refuseTransaction(id, r.Client, noTransactions, c.mirror.Immovable(id))
		c.fail(r, noTransactions)
		c.resume(behind)
	case c.transactsThere(req) && first:
		c.mirror.Transacts(c.state, id)
		c.relay(r, behind, id, func(kmsg.Response) {})
	case c.transactsThere(req) || home != group.Here && isForNobody(req):
		c.keep(r, behind)
	case home == group.Here:
		c.handOver(r, behind, id, group.Transacts)
	default:
		by := time.Now()
		if c.passthrough.aborted[req.ProducerID] {
			by = by.Add(min(toldWithin, c.config.CommitTimeout*3/4))
		}
		c.abort(r, behind, req, by)
	}
}

// transactsThere says whether the upstream may get a transaction's commit now. An unused group is at home there once the upstream
// has accepted its first such commit: invented group ids leave nothing here.
func (c *Coordinator) transactsThere(req *kmsg.TxnOffsetCommitRequest) bool {
	switch c.homeOf(req.Group) {
	case group.Upstream, group.Adopting:
		return true
	case group.Here:
		return !c.state.Used(req.Group)
	case group.Returning:
		return isForNobody(req) && c.state.IsEntrusted(time.Now(), req)
	}
	return false
}

// isForNobody says that a transaction's commit names no member.
func isForNobody(req *kmsg.TxnOffsetCommitRequest) bool {
	return req.Generation < 0 && req.MemberID == ""
}

// isAwaited says whether a transaction waits for the group's offsets to reach the upstream.
func (c *Coordinator) isAwaited(id string) bool {
	for _, commits := range c.passthrough.commits {
		if req := commits[0].Body.(*kmsg.TxnOffsetCommitRequest); req.Group == id && isForNobody(req) && !c.state.IsEntrusted(time.Now(), req) {
			return true
		}
	}
	return false
}

// isFirst says whether a commit is its producer's oldest unanswered one. Otherwise one that came by a sidecar that has since
// ended could arrive in the next transaction, as the client has sent it again by another sidecar.
func (a *passthrough) isFirst(r *Request, producer int64) bool {
	if !slices.Contains(a.commits[producer], r) {
		if a.commits == nil {
			a.commits = map[int64][]*Request{}
		}
		a.commits[producer] = append(a.commits[producer], r)
		done := r.Done
		r.Done = func(response kmsg.Response, err error) {
			left := slices.DeleteFunc(a.commits[producer], func(other *Request) bool { return other == r })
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
func (c *Coordinator) abort(r *Request, behind []*Request, req *kmsg.TxnOffsetCommitRequest, by time.Time) {
	if _, told := c.passthrough.told[req.MemberID]; !told && c.homeOf(req.Group) == group.Returning && c.state.Members(req.Group) > 0 && time.Now().Before(by) {
		c.lines.Later(r, behind, awaitsEvery, func(queue []*Request) { c.abort(r, queue[1:], req, by) })
		return
	}
	if c.passthrough.aborted == nil {
		c.passthrough.aborted = map[int64]bool{}
	}
	c.passthrough.aborted[req.ProducerID] = true
	c.fail(r, kerr.IllegalGeneration.Code)
	c.resume(behind)
}

// noTransactions is the error that ends a producer: it would retry others, or abort over and over.
var noTransactions = kerr.UnsupportedForMessageFormat.Code

// refuseTransaction notes that a producer cannot commit a group's offsets. The way out may follow a semicolon.
func (c *Coordinator) refuseTransaction(id string, by group.Client, code int16, why error) {
	refusal := group.Refused(&kmsg.TxnOffsetCommitRequest{Group: id}, &by, code, group.NoTransactions)
	refusal.Why, refusal.WayOut, _ = strings.Cut("its offsets cannot be committed in transactions: "+why.Error(), "; ")
	c.refused(refusal)
}

// handOver moves a group to the upstream for a request that needs it there. The upstream must first show that it answers, as the
// group's members stop for the move.
func (c *Coordinator) handOver(r *Request, behind []*Request, id string, why group.Reason) {
	c.afterSign(r, behind, id, func(queue []*Request, silent error) {
		switch {
		case silent != nil || c.diskIsFull(time.Now()):
			c.fail(r, api.TimeoutCode(r.Body))
			queue = queue[1:]
		case c.homeOf(id) == group.Here && c.mirror.Immovable(id) == nil:
			c.sendOff(time.Now(), id, why, r)
		}
		c.resume(queue)
	})
}

// sendOff notes that a group begins to move.
func (c *Coordinator) sendOff(now time.Time, id string, why group.Reason, r *Request) {
	reason := map[group.Reason]string{
		group.Transacts: "it commits in transactions, which only the upstream can decide",
		group.IsStreams: "it is becoming a streams group, which only the upstream can serve",
	}[why]
	c.logger.Info("a group moves to the upstream", "group", id, "why", reason, "client", r.Client.ID, "members", c.state.Members(id))
	c.record(now, func() group.Effects { return c.state.MoveFor(now, id, group.Returning, why) })
}

// Transacts says whether the configuration lets a client commit a group's offsets in transactions, and notes a refusal. Any
// goroutine may call it, on any sidecar.
func (c *Coordinator) Transacts(id string, by group.Client) bool {
	private := c.there.Private(id)
	if private != nil {
		c.refuseTransaction(id, by, noTransactions, private)
	}
	return private == nil
}

// TransactionDenied notes that the upstream refuses a client's commit of a group's offsets in a transaction.
func (c *Coordinator) TransactionDenied(id string, by group.Client, transactionalID string, code int16) {
	right := map[int16]string{
		kerr.GroupAuthorizationFailed.Code:           "READ on the group",
		kerr.TransactionalIDAuthorizationFailed.Code: "WRITE on the transactional id " + group.Readable(transactionalID),
		kerr.TopicAuthorizationFailed.Code:           "READ on its topics",
	}[code]
	if right != "" {
		c.refuseTransaction(id, by, code, errors.New("the sidecars' user has no right to that at your Kafka; grant "+right))
	}
}

// learnFrom notes a group's home and missing rights from the upstream's answer.
func (c *Coordinator) learnFrom(now time.Time, r *Request, id string, response kmsg.Response) {
	switch api.Is(r.Body).Served {
	case api.Transaction:
		req := r.Body.(*kmsg.TxnOffsetCommitRequest)
		delete(c.passthrough.aborted, req.ProducerID)
		api.EachError(response, func(code int16) bool {
			c.TransactionDenied(id, r.Client, req.TransactionalID, code)
			return code == 0
		})
		if c.homeOf(id) == group.Here {
			c.found(now, id, group.Transacts, response)
		}
	case api.AsShare:
		c.found(now, id, group.IsShare, response)
	case api.AsStreams:
		c.found(now, id, group.IsStreams, response)
	}
	if _, deletes := r.Body.(*kmsg.DeleteGroupsRequest); deletes {
		c.deleted(now, id, response)
	}
}
