package group

import (
	"fmt"
	"slices"
)

// rejection is an error code with an explanation, which is both sent to the client and logged.
type rejection struct {
	code int16
	Problem
}

func rejectf(code int16, format string, args ...any) *rejection {
	return &rejection{code, Problem{Cause: fmt.Sprintf(format, args...)}}
}

// withHint adds advice on how to fix the problem.
func (r *rejection) withHint(text string) *rejection {
	r.Hint = text
	return r
}

func unknownMember(id string) *rejection {
	return rejectf(errUnknownMember, "%s is not a member of the group", displayName(id))
}

// validate returns why a heartbeat is invalid in any state of its group, or nil
// (GroupCoordinatorService.throwIfConsumerGroupHeartbeatRequestIsInvalid).
func (hb *heartbeatRequest) validate(cfg *ConsumerConfig) *rejection {
	joins := hb.MemberEpoch == joinEpoch
	isEmpty := func(s *string) bool { return s != nil && *s == "" }

	// In version 0, a member gets its id from the coordinator when it joins. Later, it chooses its own.
	needsMemberID := hb.Version >= 1 || hb.MemberEpoch > 0 || hb.MemberEpoch == leaveEpoch

	switch {
	case hb.MemberID == "" && needsMemberID:
		return rejectf(errInvalidRequest, "the member id is empty")
	case hb.Group == "":
		return rejectf(errInvalidRequest, "the group id is empty").withHint("set group.id on the client")
	case isEmpty(hb.InstanceID):
		return rejectf(errInvalidRequest, "the instance id is empty").
			withHint("remove group.instance.id, or give it a value")
	case isEmpty(hb.RackID):
		return rejectf(errInvalidRequest, "the rack id is empty").withHint("remove client.rack, or give it a value")
	case joins && hb.RebalanceTimeoutMillis == omittedTimeout:
		return rejectf(errInvalidRequest, "a joining member must send a rebalance timeout")
	case joins && (hb.Topics == nil || len(hb.Topics) > 0):
		return rejectf(errInvalidRequest, "a joining member must send an empty list of owned partitions")
	case joins && hb.SubscribedTopicNames == nil && hb.SubscribedTopicRegex == nil:
		return rejectf(errInvalidRequest, "a joining member must subscribe to topics or a pattern")
	case hb.MemberEpoch == StaticLeaveEpoch && hb.InstanceID == nil:
		return rejectf(errInvalidRequest, "a static member must send its instance id when it leaves")
	case hb.MemberEpoch < StaticLeaveEpoch:
		return rejectf(errInvalidRequest, "member epoch %d is invalid", hb.MemberEpoch)
	case hb.hasOverlongName():
		return rejectf(errInvalidRequest, "an id or topic name is longer than %d bytes", maxStringBytes)
	case hb.ServerAssignor != nil && !slices.Contains(cfg.Assignors, *hb.ServerAssignor):
		return rejectf(errUnsupportedAssignor, "assignor %q is not supported", displayName(*hb.ServerAssignor)).
			withHint("set group.remote.assignor to " + joinNames(cfg.Assignors))
	}
	return nil
}

// hasOverlongName reports whether an id or a topic name is too long to be encoded in a record.
func (hb *heartbeatRequest) hasOverlongName() bool {
	isTooLong := func(name string) bool { return len(name) > maxStringBytes }
	ids := []string{hb.Group, hb.MemberID, stringOrEmpty(hb.InstanceID), stringOrEmpty(hb.RackID)}
	return slices.ContainsFunc(ids, isTooLong) || slices.ContainsFunc(hb.SubscribedTopicNames, isTooLong)
}

// findMember returns the member with this member and instance id (validateConsumerGroupMember). If the instance id has
// another member id by now, the sender has been replaced, and is fenced so that it does not take the id back.
func (g *consumerGroup) findMember(id string, instance *string) (*consumerMember, *rejection) {
	if instance == nil {
		if m := g.byID[id]; m != nil {
			return m, nil
		}
		return nil, unknownMember(id)
	}

	switch m := g.static[*instance]; {
	case m == nil:
		return nil, unknownMember(*instance)
	case m.id != id:
		return nil, &rejection{errFencedInstance, instanceFenced}
	default:
		return m, nil
	}
}

// senderOf returns the member that sent a heartbeat, or the static member that the sender replaces. It returns nil for
// a new member. It rejects a stale epoch, and an instance id that a live member still uses.
func (g *consumerGroup) senderOf(s *State, hb *heartbeatRequest, id string) (*consumerMember, *rejection) {
	if hb.MemberEpoch == joinEpoch {
		return g.senderOfJoin(s, id, hb.InstanceID)
	}

	m, rejected := g.findMember(id, hb.InstanceID)
	if rejected != nil {
		return nil, rejected
	}
	if hb.MemberEpoch != m.epoch && !m.mayUsePreviousEpoch(hb) {
		return nil, rejectf(errFencedEpoch,
			"the member's epoch is %d, not %d: it must revoke its partitions and rejoin", m.epoch, hb.MemberEpoch)
	}
	return m, nil
}

// senderOfJoin implements senderOf for a heartbeat that joins the group.
func (g *consumerGroup) senderOfJoin(s *State, id string, instance *string) (*consumerMember, *rejection) {
	if instance == nil || g.static[*instance] == nil {
		return g.byID[id], nil
	}

	m := g.static[*instance]
	switch {
	case m.id == id, m.epoch == StaticLeaveEpoch:
		return m, nil
	case m.isClassic():
		// A static member of the classic protocol does not leave when it stops.
		return m, nil
	case s.hasDisconnected(&m.connectionHistory, g.sessionTimeoutOf(s, m)):
		// Unlike Kafka: a static member that was killed can be replaced without having left.
		return m, nil
	}
	return nil, rejectf(errUnreleasedInstance, "the group.instance.id is still in use by %s", m.name()).
		withHint(instanceFenced.Hint)
}

// mayUsePreviousEpoch reports whether a member that missed a response may continue with its previous epoch
// (throwIfConsumerGroupMemberEpochIsInvalid).
//
// Unlike Kafka: the member does not have to list its partitions, which librdkafka does not do after a timeout. That is
// safe because an epoch advances only after the member has reported that it revoked everything it had to.
func (m *consumerMember) mayUsePreviousEpoch(hb *heartbeatRequest) bool {
	if hb.MemberEpoch > m.epoch || hb.MemberEpoch != m.previousEpoch {
		return false
	}

	for _, t := range hb.Topics {
		for _, p := range t.Partitions {
			// Partitions pending revocation count as owned, because the member may have missed that response too.
			if _, owned := m.assignmentEpochOf(partitionID{t.TopicID, p}); !owned {
				return false
			}
		}
	}
	return true
}

// memberOfRetry returns the member that an earlier copy of this request changed, or nil. A sidecar retries requests
// after a failover. The client sees no error in that case, so it could not recover a lost assignment by itself.
func (g *consumerGroup) memberOfRetry(id string, client *Client) *consumerMember {
	// Requests without an ordinal cannot be told apart.
	if client.Ordinal == 0 {
		return nil
	}
	request := requestID{client.Session, client.Ordinal}

	if id != "" {
		if m := g.byID[id]; m != nil && m.lastChangeRequest == request {
			return m
		}
		return nil
	}

	// The lost response may have been the one with the member's id.
	for _, m := range g.byID {
		if m.lastChangeRequest == request {
			return m
		}
	}
	return nil
}
