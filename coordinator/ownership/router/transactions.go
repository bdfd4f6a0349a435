package router

import (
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
func (rt *Router) relayOffsets(r *queue.Request, id string, claim ownership.Claim) {
	how := relaying{verdict: ownership.RelayOffsets}
	switch req := r.Body.(type) {
	case *kmsg.TxnOffsetCommitRequest:
		how.body = rt.asPlaceholder(req, claim)
		how.claim = claim
		how.rewrite = func(resp kmsg.Response) { adaptCommitResponse(req, resp.(*kmsg.TxnOffsetCommitResponse)) }
	case *kmsg.OffsetFetchRequest:
		how.body = withoutMember(req)
		how.rewrite = func(resp kmsg.Response) {
			// Some other brokers return this until the placeholder has joined. Kafka returns no offsets.
			if api.FirstError(resp) == kerr.GroupIDNotFound.Code {
				*resp.(*kmsg.OffsetFetchResponse) = *api.NoOffsets(req)
			}
		}
	}
	rt.relayAs(r, id, how)
}

// asPlaceholder returns a copy of a commit in the placeholder's name. Kafka accepts it only while the claim is held.
func (rt *Router) asPlaceholder(req *kmsg.TxnOffsetCommitRequest, claim ownership.Claim) *kmsg.TxnOffsetCommitRequest {
	commit := *req
	commit.Version = max(req.Version, minTxnMemberVersion)
	commit.MemberID = claim.MemberID
	commit.Generation = claim.Generation
	commit.InstanceID = new(rt.mirror.Instance())
	return &commit
}

// adaptCommitResponse converts the response to such a copy to the client's version, and to an error that it survives.
func adaptCommitResponse(req *kmsg.TxnOffsetCommitRequest, resp *kmsg.TxnOffsetCommitResponse) {
	if quirks.ExitsOnLoading(req) && api.HasError(resp, kerr.CoordinatorLoadInProgress.Code) {
		*resp = *api.ErrorResponse(req, kerr.CoordinatorNotAvailable.Code).(*kmsg.TxnOffsetCommitResponse)
	}
	resp.SetVersion(req.Version)
}

// withoutMember returns a copy of a fetch that names no member, because Kafka would not know a local one.
func withoutMember(req *kmsg.OffsetFetchRequest) *kmsg.OffsetFetchRequest {
	fetch := *req
	fetch.Groups = slices.Clone(req.Groups)
	for i := range fetch.Groups {
		fetch.Groups[i].MemberID = nil
		fetch.Groups[i].MemberEpoch = -1
	}
	return &fetch
}

// isProducersOldest reports whether a transactional commit is its producer's oldest unanswered one. A client whose
// sidecar has stopped sends it again through another, and the original must not arrive in its next transaction.
func (rt *Router) isProducersOldest(r *queue.Request) bool {
	producer := r.Body.(*kmsg.TxnOffsetCommitRequest).ProducerID
	hasOlder := slices.Index(rt.commits[producer], r) > 0
	return !hasOlder
}

// orderCommit records the order in which each producer's transactional commits arrive. When one is answered, it wakes
// the next.
func (rt *Router) orderCommit(r *queue.Request, req *kmsg.TxnOffsetCommitRequest) {
	producer := req.ProducerID
	if rt.commits == nil {
		rt.commits = map[int64][]*queue.Request{}
	}

	// The response may come after this activation, when rt.commits is another map.
	commits := rt.commits
	commits[producer] = append(commits[producer], r)

	done := r.Done
	r.Done = func(response kmsg.Response, err error) {
		waiting := slices.DeleteFunc(commits[producer], func(other *queue.Request) bool { return other == r })
		if len(waiting) == 0 {
			delete(commits, producer)
		} else {
			commits[producer] = waiting
			rt.sessions.Wake(waiting[0].Body.(*kmsg.TxnOffsetCommitRequest).Group)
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
