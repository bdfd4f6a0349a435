package router

import (
	"cmp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// minTxnMemberVersion is the first TxnOffsetCommit version that names a member (KIP-447).
const minTxnMemberVersion = 3

// relayOffsets relays a fetch or a transactional commit of a group whose members the upstream cluster does not know.
// The commit names the placeholder instead.
func (rt *Router) relayOffsets(r *queue.Request, id string, claim ownership.Claim) {
	how := relaying{verdict: ownership.RelayOffsets}
	switch req := r.Body.(type) {
	case *kmsg.TxnOffsetCommitRequest:
		commit := *req
		commit.MemberID, commit.Generation, commit.InstanceID = claim.MemberID, claim.Generation, new(rt.mirror.Instance())
		commit.Version = max(commit.Version, minTxnMemberVersion)
		how.body, how.claim = &commit, claim
		how.rewrite = func(resp kmsg.Response) {
			if quirks.ExitsOnLoading(req) && api.HasError(resp, kerr.CoordinatorLoadInProgress.Code) {
				failed := api.ErrorResponse(req, kerr.CoordinatorNotAvailable.Code).(*kmsg.TxnOffsetCommitResponse)
				*resp.(*kmsg.TxnOffsetCommitResponse) = *failed
			}
			resp.SetVersion(req.Version)
		}
	case *kmsg.OffsetFetchRequest:
		fetch := *req
		fetch.Groups = slices.Clone(req.Groups)
		for i := range fetch.Groups {
			fetch.Groups[i].MemberID, fetch.Groups[i].MemberEpoch = nil, -1
		}
		how.body = &fetch
		how.rewrite = func(resp kmsg.Response) {
			// Some other brokers return this until the placeholder has joined. Kafka returns no offsets.
			if api.FirstError(resp) == kerr.GroupIDNotFound.Code {
				*resp.(*kmsg.OffsetFetchResponse) = *api.NoOffsets(req)
			}
		}
	}
	rt.relayAs(r, id, how)
}

// isProducersOldest reports whether a transactional commit is its producer's oldest unanswered one. A client whose
// sidecar has stopped sends it again through another, and the original must not arrive in its next transaction.
func (rt *Router) isProducersOldest(r *queue.Request) bool {
	return slices.Index(rt.commits[r.Body.(*kmsg.TxnOffsetCommitRequest).ProducerID], r) <= 0
}

// orderCommit records the order in which each producer's transactional commits arrive. When one is answered, it wakes
// the next.
func (rt *Router) orderCommit(r *queue.Request, req *kmsg.TxnOffsetCommitRequest) {
	producer := req.ProducerID
	if rt.commits == nil {
		rt.commits = map[int64][]*queue.Request{}
	}
	commits, done := rt.commits, r.Done // r may be answered after this activation
	commits[producer] = append(commits[producer], r)
	r.Done = func(response kmsg.Response, err error) {
		left := slices.DeleteFunc(commits[producer], func(other *queue.Request) bool { return other == r })
		if len(left) == 0 {
			delete(commits, producer)
		} else {
			commits[producer] = left
			rt.sessions.Wake(left[0].Body.(*kmsg.TxnOffsetCommitRequest).Group)
		}
		done(response, err)
	}
}

// AllowsTransactions reports whether the configuration lets a client commit a group's offsets in transactions, and
// records a rejection if not. It is safe for concurrent use, on any sidecar.
func (rt *Router) AllowsTransactions(id string, by group.Client) bool {
	problem := rt.config.WhyPrivate(id)
	if problem != nil {
		rt.recordRejection(&kmsg.TxnOffsetCommitRequest{Group: id}, &by,
			ownership.RejectTransaction(ownership.NoTransactions, *problem))
	}
	return problem == nil
}

// TransactionDenied records the missing ACL, if that is why the upstream cluster has rejected a transaction's offsets.
// It is safe for concurrent use.
func (rt *Router) TransactionDenied(id string, by group.Client, transactionalID string, code int16) {
	switch code {
	case kerr.GroupAuthorizationFailed.Code:
		rt.recordMissingACL(id, by, code, "READ on the group")
	case kerr.TransactionalIDAuthorizationFailed.Code:
		rt.recordMissingACL(id, by, code, "WRITE on the transactional id "+group.Sanitize(transactionalID))
	}
}

// recordDeniedTopic records the first topic of a transactional commit for which the sidecars lack an ACL, if any.
func (rt *Router) recordDeniedTopic(id string, by group.Client, resp *kmsg.TxnOffsetCommitResponse) {
	code := kerr.TopicAuthorizationFailed.Code
	for _, t := range resp.Topics {
		if len(t.Partitions) == 0 || t.Partitions[0].ErrorCode != code {
			continue
		}
		acl := "READ on its topics"
		if name, _ := rt.config.Topics.TopicName(t.TopicID); cmp.Or(t.Topic, name) != "" {
			acl = "READ on the topic " + group.Sanitize(cmp.Or(t.Topic, name))
		}
		rt.recordMissingACL(id, by, code, acl)
		return
	}
}

func (rt *Router) recordMissingACL(id string, by group.Client, code int16, acl string) {
	rt.recordRejection(&kmsg.TxnOffsetCommitRequest{Group: id}, &by, ownership.RejectTransaction(code, group.Problem{
		Cause: missingACL,
		Hint:  "grant " + acl,
	}))
}
