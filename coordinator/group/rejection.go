package group

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Rejection describes a rejected request that will keep failing until someone intervenes. It does not cover errors that
// are a normal part of the protocol, such as those that tell a client to rejoin, use a member id or find the
// coordinator.
type Rejection struct {
	Group  string       `json:"group"`
	Client string       `json:"client_id"`
	Host   string       `json:"host"`
	Asked  string       `json:"asked"`   // what the client was trying to do
	Error  string       `json:"error"`   // Kafka's name for the error code
	Reason RejectReason `json:"reason"`  // its category, as in the metrics
	Why    string       `json:"why"`     // human-readable explanation
	Hint   string       `json:"way_out"` // how to fix it
}

// RejectReason is the category of a rejection, used as a metric label.
type RejectReason string

// The reasons for a rejection.
const (
	RejectAssignor        RejectReason = "assignor"        // no assignor in common with the members
	RejectGroupFull       RejectReason = "group_full"      // the group is at a size limit
	RejectSessionTimeout  RejectReason = "session_timeout" // the session timeout is out of range
	RejectInstanceID      RejectReason = "instance_id"     // another process uses the same group.instance.id
	RejectMetadata        RejectReason = "metadata"        // an offset's metadata is too long
	RejectPartition       RejectReason = "partition"       // there is no such topic or partition, or ACLs hide it
	RejectNonMember       RejectReason = "not_a_member"    // a commit from outside a group that has members
	RejectFormerMember    RejectReason = "lost_place"      // a commit from a former member
	RejectGroupType       RejectReason = "other_kind"      // the id belongs to a group of another type
	RejectUpstreamMembers RejectReason = "held_upstream"   // the group has members upstream that bypass the sidecars
	RejectMemory          RejectReason = "memory"          // no memory is left for new groups and offsets
	RejectTransactions    RejectReason = "transactions"    // the offsets cannot be committed in a transaction
	RejectOther           RejectReason = "other"
)

// NewRejection returns a rejection whose explanation is the generic description of the error code.
func NewRejection(req kmsg.Request, client *Client, code int16, why RejectReason) Rejection {
	r := Rejection{Client: displayName(client.ID), Host: strings.TrimPrefix(client.Host, "/"), Reason: why}
	r.Asked = cmp.Or(api.TraitsOf(req).Intent, "to send "+kmsg.NameForKey(req.Key()))
	if ids := api.GroupsOf(req); len(ids) > 0 {
		r.Group = ids[0]
	}

	if known := kerr.TypedErrorForCode(code); known != nil {
		r.Error = known.Message
		r.Why = strings.TrimSuffix(known.Description, ".")
	}
	return r
}

// RejectionOf reports whether a response rejects its request and, if so, returns the rejection with a generic
// explanation.
func RejectionOf(req kmsg.Request, client *Client, response kmsg.Response) (r Rejection, rejected bool) {
	if traits := api.TraitsOf(req); traits.Intent == "" || traits.UpstreamOnly() {
		return r, false
	}

	code := api.FirstError(response)
	why := rejectReason(req, code)
	if why == "" {
		return r, false
	}

	r = NewRejection(req, client, code, why)
	if commit, ok := req.(*kmsg.OffsetCommitRequest); ok && code == errTopicDenied {
		r.Why = "not authorized to access " + firstRejectedPartition(commit, response)
		r.Hint = "grant the sidecars' user the Read ACL on the topic, and do not deny Describe"
	}
	return r, true
}

// rejectReason classifies the error code of a request. It returns "" if the error is a normal part of the protocol.
func rejectReason(req kmsg.Request, code int16) RejectReason {
	switch code {
	case 0, errRebalance, errMemberIDRequired, errFencedEpoch, errStaleEpoch, errIllegalGeneration:
		return ""
	case errUnknownMember, errGroupNotFound:
		if joins, _ := api.Joins(req); joins && code == errGroupNotFound {
			return RejectGroupType
		}
		if commit, ok := req.(*kmsg.OffsetCommitRequest); !ok {
			// The client will rejoin.
			return ""
		} else if commit.MemberID == "" && commit.Generation < 0 {
			return RejectNonMember
		}
		return RejectFormerMember
	case errInconsistentProtocol, errUnsupportedAssignor:
		return RejectAssignor
	case errMaxSize:
		return RejectGroupFull
	case errInvalidSession:
		return RejectSessionTimeout
	case errFencedInstance, errUnreleasedInstance:
		return RejectInstanceID
	case errMetadataTooLarge:
		return RejectMetadata
	case errUnknownPartition, errUnknownTopicID:
		return RejectPartition
	}

	if kerr.TypedErrorForCode(code).Retriable {
		return ""
	}
	return RejectOther
}

// Problem is an error whose cause and fix are reported separately.
type Problem struct {
	Cause string
	Hint  string // how to fix it; may be empty
}

func (p *Problem) Error() string {
	if p.Hint == "" {
		return p.Cause
	}
	return p.Cause + "; " + p.Hint
}

// reportRejection adds a rejection to the Effects if the current request was rejected.
func (s *State) reportRejection(in *Input) {
	for i := range s.effects.Replies {
		if s.effects.Replies[i].Call != in.Call {
			continue
		}
		if r, rejected := RejectionOf(in.Request, &in.Client, s.effects.Replies[i].Response); rejected {
			s.explain(&r, in, s.effects.Replies[i].Response)
			s.effects.Rejections = append(s.effects.Rejections, r)
		}
		return
	}
}

// explain fills in a specific explanation and hint for a rejection.
func (s *State) explain(r *Rejection, in *Input, response kmsg.Response) {
	if heartbeat, ok := response.(*kmsg.ConsumerGroupHeartbeatResponse); ok && heartbeat.ErrorMessage != nil {
		r.Why = s.problem.Cause
		r.Hint = s.problem.Hint
		return
	}

	m := s.groups[r.Group].machine()
	if why, hint := m.explainRejection(s, in.Request, r.Reason); why != "" {
		r.Why = why
		r.Hint = hint
		return
	}

	joins, _ := api.Joins(in.Request)
	commit, _ := in.Request.(*kmsg.OffsetCommitRequest)
	code := api.FirstError(response)
	switch {
	case r.Reason == RejectGroupFull:
		r.Why = s.problem.Cause
		r.Hint = s.problem.Hint
	case r.Reason == RejectInstanceID:
		r.Why = instanceFenced.Cause
		r.Hint = instanceFenced.Hint + "; if the other process replaces this one, stop this one"
	case r.Reason == RejectMetadata && commit != nil:
		r.Why = fmt.Sprintf("the offset metadata for %s is longer than %d characters",
			firstRejectedPartition(commit, response), s.cfg.OffsetMetadataMaxSize)
		r.Hint = "commit less metadata, or raise --offset-metadata-max-bytes"
	case code == errTopicDenied && commit != nil:
		// In a relayed response, the code may instead mean that Read is missing.
		r.Reason = RejectPartition
		r.Why = "ACLs hide " + firstRejectedPartition(commit, response) + " from the sidecars"
	case r.Reason == RejectPartition && commit != nil:
		r.Why = "the upstream cluster has no " + firstRejectedPartition(commit, response)
		r.Hint = "check the topic name, and whether the topic was deleted"
	case r.Reason == RejectNonMember:
		r.Why = fmt.Sprintf("the client is not a member of the group, which has active members (%d)", m.info().members)
		r.Hint = "to reset offsets, use 'offset-sidecar groups seek --live' or stop the group's consumers first; " +
			"an application that assigns partitions manually needs its own group.id"
	case r.Reason == RejectFormerMember:
		r.Why = "the group rebalanced without this client, and other members resume from its last commit"
		r.Hint = "if this happens often, lower max.poll.records, or raise max.poll.interval.ms and session.timeout.ms"
	case code == errInvalidGroup:
		r.Why = "the group id is empty"
		r.Hint = "set group.id on the client"
	case code == errServer && commit == nil && !joins:
		r.Why = "the response would exceed 64 MiB"
		r.Hint = "request fewer groups or topics at a time"
	}
}

// joinNames joins the first maxListedNames names with "or", and counts the rest.
func joinNames(names []string) string {
	if more := len(names) - maxListedNames; more > 0 {
		names = append(names[:maxListedNames:maxListedNames], fmt.Sprintf("%d more", more))
	}
	return strings.Join(names, " or ")
}

// firstRejectedPartition describes the first partition of a commit that has an error.
func firstRejectedPartition(req *kmsg.OffsetCommitRequest, response kmsg.Response) string {
	for _, t := range response.(*kmsg.OffsetCommitResponse).Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode == 0 {
				continue
			}
			if req.Version >= 10 {
				return fmt.Sprintf("partition %d of topic id %x", p.Partition, t.TopicID)
			}
			return fmt.Sprintf("partition %s-%d", displayName(t.Topic), p.Partition)
		}
	}
	return "such topic"
}

// displayName truncates and sanitizes a client-supplied name.
func displayName(name string) string { return Sanitize(name[:min(len(name), maxReasonBytes)]) }

// instanceFenced explains FENCED_INSTANCE_ID.
var instanceFenced = Problem{
	"another process has joined with the same group.instance.id",
	"give each process a unique group.instance.id",
}

// The limits on a group's size. A member that would exceed one gets GROUP_MAX_SIZE_REACHED, the only error that conveys
// this to clients. Java clients treat it as fatal; librdkafka reports it and retries.
var (
	limitGroupSize = &Problem{
		"the group has reached --group-max-size",
		"stop some members, or raise the limit",
	}
	limitMemberNames = &Problem{
		"the members' ids and addresses would exceed the record size limit of 900 KiB",
		"split the members into several groups, or use shorter client ids",
	}
	limitMetadata = &Problem{
		"the members' metadata (mostly topics and partitions) would exceed 32 MiB",
		"split the members into several groups, subscribe to fewer topics, " +
			"or list only one assignor in partition.assignment.strategy",
	}
	limitLeaderMetadata = &Problem{
		"the member metadata sent to the group leader would exceed 64 MiB",
		"split the members into several groups, or subscribe to fewer topics",
	}
	limitAssignment = &Problem{
		"the group leader's assignment exceeds the record size limit of 900 KiB",
		"split the members or topics into several groups",
	}
)
