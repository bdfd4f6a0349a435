package router

import (
	"cmp"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const missingACL = "the sidecars' principal lacks an ACL in the upstream cluster"

// recordRejection records why a request was rejected, for the log and reports. Clients get only an error code.
func (rt *Router) recordRejection(req kmsg.Request, by *group.Client, d ownership.Decision) {
	rejection := group.NewRejection(req, by, d.Code, d.Reason)
	rejection.Why = d.Problem.Cause
	rejection.Hint = d.Problem.Hint
	rt.loop.Refused(rejection)
}

// recordUpstreamRejection records a rejection in the upstream's response, if any, for the log and reports.
func (rt *Router) recordUpstreamRejection(r *queue.Request, response kmsg.Response) {
	if txn, ok := r.Body.(*kmsg.TxnOffsetCommitRequest); ok {
		rt.TransactionDenied(txn.Group, r.Client, txn.TransactionalID, api.FirstError(response))
		rt.recordDeniedTopic(txn.Group, r.Client, response.(*kmsg.TxnOffsetCommitResponse))
	}

	rejection, rejected := group.RejectionOf(r.Body, &r.Client, response)
	if !rejected {
		return
	}
	rejection.Why = "the upstream cluster reports: " + rejection.Why

	join, ok := r.Body.(*kmsg.JoinGroupRequest)
	isFirstJoin := ok && join.MemberID == ""
	switch {
	case api.HasError(response, kerr.GroupAuthorizationFailed.Code):
		rejection.Hint = ownership.ACLHint
	case rejection.Reason == group.RejectInstanceID && isFirstJoin:
		rejection.Hint = "this is harmless if the client has only repeated its join after losing its connection; " +
			"otherwise give each process a unique group.instance.id"
	}
	rt.loop.Refused(rejection)
}

// recordDenial records why a request could not be relayed, if the sidecar lacks an ACL or a login.
func (rt *Router) recordDenial(r *queue.Request, err error) {
	if !api.IsDenied(err) || api.TraitsOf(r.Body).Intent == "" {
		return
	}

	problem := group.Problem{Cause: missingACL, Hint: ownership.HintFor(err)}
	if api.NeedsLogin(err) {
		problem.Cause = "the sidecar cannot log in to the upstream cluster"
	}
	rt.recordRejection(r.Body, &r.Client,
		ownership.Decision{Code: api.TimeoutCode(r.Body), Reason: group.RejectOther, Problem: problem})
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

		// Newer versions of the response have only the topic's id.
		nameByID, _ := rt.config.Topics.TopicName(t.TopicID)
		acl := "READ on its topics"
		if name := cmp.Or(t.Topic, nameByID); name != "" {
			acl = "READ on the topic " + group.Sanitize(name)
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
