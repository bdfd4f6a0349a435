package group

import (
	"fmt"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Refusal describes a rejected request that will keep failing until someone intervenes. It does not cover errors that
// are a normal part of the protocol, such as those that tell a client to rejoin, use a member id or find the
// coordinator.
type Refusal struct {
	Group  string `json:"group"`
	Client string `json:"client_id"`
	Host   string `json:"host"`
	Asked  string `json:"asked"`  // what the client was trying to do
	Error  string `json:"error"`  // Kafka's name for the error code
	Reason Ground `json:"reason"` // for metrics
	Why    string `json:"why"`    // human-readable explanation
	WayOut string `json:"way_out"`
}

// Ground is the category of a rejection, used as a metric label.
type Ground string

// The reasons for a rejection.
const (
	OtherAssignor  Ground = "assignor"        // no assignor in common with the members
	NoRoom         Ground = "group_full"      // the group is at a size limit
	SessionRange   Ground = "session_timeout" // the session timeout is out of range
	SharedInstance Ground = "instance_id"     // another process uses the same group.instance.id
	LongMetadata   Ground = "metadata"        // an offset's metadata is too long
	NoPartition    Ground = "partition"       // there is no such topic or partition
	NoMember       Ground = "not_a_member"    // a commit from outside a group that has members
	LostPlace      Ground = "lost_place"      // a commit from a former member
	OtherKind      Ground = "other_kind"      // the id belongs to a group of another type
	HeldThere      Ground = "held_upstream"   // the group has members upstream that bypass the sidecars
	NoMemory       Ground = "memory"          // no memory is left for new groups and offsets
	NoTransactions Ground = "transactions"    // the offsets cannot be committed in a transaction
	OtherGround    Ground = "other"
)

// Grounds lists every reason for a rejection.
var Grounds = []Ground{OtherAssignor, NoRoom, SessionRange, SharedInstance, LongMetadata, NoPartition, NoMember, LostPlace, OtherKind, HeldThere, NoMemory, NoTransactions, OtherGround}

// Refused returns a rejection whose explanation is the generic description of the error code.
func Refused(req kmsg.Request, by *Client, code int16, why Ground) Refusal {
	r := Refusal{Client: displayName(by.ID), Host: strings.TrimPrefix(by.Host, "/"), Reason: why}
	r.Asked = api.Is(req).Asks
	if ids := api.GroupsOf(req); len(ids) > 0 {
		r.Group = ids[0]
	}
	if known := kerr.TypedErrorForCode(code); known != nil {
		r.Error, r.Why = known.Message, strings.TrimSuffix(known.Description, ".")
	}
	return r
}

// RefusedBy reports whether a response rejects its request and, if so, returns the rejection with a generic
// explanation.
func RefusedBy(req kmsg.Request, by *Client, response kmsg.Response) (r Refusal, refused bool) {
	if is := api.Is(req); is.Asks == "" || is.There() {
		return r, false
	}
	code := api.FirstError(response)
	if why := rejectReason(req, code); why != "" {
		return Refused(req, by, code, why), true
	}
	return r, false
}

// rejectReason classifies the error code of a request. It returns "" if the error is a normal part of the protocol.
func rejectReason(req kmsg.Request, code int16) Ground {
	switch code {
	case 0, errRebalance, errMemberIDRequired, errFencedEpoch, errStaleEpoch:
		return ""
	case errUnknownMember, errIllegalGeneration, errGroupNotFound:
		if joins, _ := api.Joins(req); joins && code == errGroupNotFound {
			return OtherKind
		}
		if commit, ok := req.(*kmsg.OffsetCommitRequest); !ok {
			return "" // the client will rejoin
		} else if commit.MemberID == "" && commit.Generation < 0 {
			return NoMember
		}
		return LostPlace
	case errInconsistentProtocol, errUnsupportedAssignor:
		return OtherAssignor
	case errMaxSize:
		return NoRoom
	case errInvalidSession:
		return SessionRange
	case errFencedInstance, errUnreleasedInstance:
		return SharedInstance
	case errMetadataTooLarge:
		return LongMetadata
	case errUnknownPartition, errUnknownTopicID:
		return NoPartition
	}
	if kerr.TypedErrorForCode(code).Retriable {
		return ""
	}
	return OtherGround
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
	for i := range s.eff.Replies {
		if s.eff.Replies[i].Call != in.Call {
			continue
		}
		if r, refused := RefusedBy(in.Request, &in.Client, s.eff.Replies[i].Response); refused {
			s.explain(&r, in, s.eff.Replies[i].Response)
			s.eff.Refusals = append(s.eff.Refusals, r)
		}
		return
	}
}

// explain fills in a specific explanation and hint for a rejection.
func (s *State) explain(r *Refusal, in *Input, response kmsg.Response) {
	if beat, ok := response.(*kmsg.ConsumerGroupHeartbeatResponse); ok && beat.ErrorMessage != nil {
		r.Why, r.WayOut = s.problem.Cause, s.problem.Hint
		return
	}
	m := s.groups[r.Group].machine()
	if why, hint := m.explainRejection(s, in.Request, r.Reason); why != "" {
		r.Why, r.WayOut = why, hint
		return
	}
	joins, _ := api.Joins(in.Request)
	commit, _ := in.Request.(*kmsg.OffsetCommitRequest)
	switch {
	case r.Reason == NoRoom:
		r.Why, r.WayOut = s.problem.Cause, s.problem.Hint
	case r.Reason == SharedInstance:
		r.Why = "another process has joined with its group.instance.id since"
		r.WayOut = "give each process a group.instance.id of its own; if this one was replaced by the other, stop it"
	case r.Reason == LongMetadata && commit != nil:
		r.Why = fmt.Sprintf("the metadata that it commits in %s is longer than %d characters", firstRejectedPartition(commit, response), s.cfg.OffsetMetadataMaxSize)
		r.WayOut = "commit less of it, or raise --offset-metadata-max-bytes"
	case r.Reason == NoPartition && commit != nil:
		r.Why = "your Kafka has no " + firstRejectedPartition(commit, response)
		r.WayOut = "see whether the topic was deleted, or has another name"
	case r.Reason == NoMember:
		r.Why = fmt.Sprintf("the group has members (%d), and it is not one of them", m.info().members)
		r.WayOut = "to set offsets by hand stop the group's consumers first; an application that chooses its partitions itself (assign) needs a group.id of its own"
	case r.Reason == LostPlace:
		r.Why = "the group has rebalanced without it, and others continue from its last commit"
		r.WayOut = "if that happens often, have it process less at a time (max.poll.records), or raise max.poll.interval.ms and session.timeout.ms"
	case r.Error == kerr.InvalidGroupID.Message:
		r.Why, r.WayOut = "it names no group", "set its group.id"
	case r.Error == kerr.UnknownServerError.Message && commit == nil && !joins:
		r.Why, r.WayOut = "it asks for more than 64 MiB", "ask for fewer groups or topics at a time"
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
				return fmt.Sprintf("partition %d of the topic with the id %x", p.Partition, t.TopicID)
			}
			return fmt.Sprintf("partition %s-%d", displayName(t.Topic), p.Partition)
		}
	}
	return "such topic"
}

// displayName truncates and sanitizes a client-supplied name.
func displayName(name string) string { return Readable(name[:min(len(name), maxReasonBytes)]) }

// The limits on a group's size. A member that would exceed one gets GROUP_MAX_SIZE_REACHED, the only error that conveys
// this to clients. Java clients treat it as fatal; librdkafka reports it and retries.
var (
	limitGroupSize = &Problem{
		"the group has as many members as --group-max-size allows",
		"stop some, or raise it",
	}
	limitMemberNames = &Problem{
		"the ids and addresses of its members would take more than the 900 KiB that a record holds",
		"divide them among several groups, or give them shorter client ids",
	}
	limitMetadata = &Problem{
		"the metadata of its members, mostly their topics and partitions, would take more than 32 MiB",
		"divide them among several groups, or have each subscribe to fewer topics or use one partition.assignment.strategy",
	}
	limitLeaderMetadata = &Problem{
		"the metadata of all members, which its leader gets, would take more than 64 MiB",
		"divide them among several groups, or have each subscribe to fewer topics",
	}
	limitAssignment = &Problem{
		"the partitions that its leader gives to the members take more than the 900 KiB that a record holds",
		"divide the members, or the topics, among several groups",
	}
)
