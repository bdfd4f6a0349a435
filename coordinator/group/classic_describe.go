package group

import (
	"iter"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// groupOperations is the set of authorized operations that a broker without an authorizer reports for a group: READ,
// DELETE, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS.
const groupOperations = 1<<3 | 1<<6 | 1<<8 | 1<<10 | 1<<11

// describeGroups handles DescribeGroups (GroupMetadataManager.describeGroups). A missing group is reported as Dead,
// with an error only in v6 and later (KIP-1043).
func (s *State) describeGroups(in *Input, req *kmsg.DescribeGroupsRequest) {
	resp := req.ResponseKind().(*kmsg.DescribeGroupsResponse)
	type described struct {
		group kmsg.DescribeGroupsResponseGroup
		size  int
	}

	budget := in.responseBudget()
	cache := map[string]described{}
	for _, id := range req.Groups {
		d, cached := cache[id]
		if !cached {
			d.group = s.describeGroup(id, req)
			d.size = describedSize(&d.group)
			cache[id] = d
		}
		if d.size > *budget {
			d.group = kmsg.NewDescribeGroupsResponseGroup()
			d.size = 0
			d.group.Group = id
			d.group.ErrorCode = errServer
		}
		*budget -= d.size
		resp.Groups = append(resp.Groups, d.group)
	}
	s.respond(in.Call, resp)
}

func (s *State) describeGroup(id string, req *kmsg.DescribeGroupsRequest) kmsg.DescribeGroupsResponseGroup {
	d := kmsg.NewDescribeGroupsResponseGroup()
	d.Group = id
	d.State = "Dead"
	if g := s.findAndLoad(id); g != nil && g.machine().info().groupType == ClassicType {
		describe(&d, g.machine())
	} else if req.Version >= 6 {
		d.ErrorCode = errGroupNotFound
		d.ErrorMessage = new("Group " + id + " not found.")
	}

	if req.Version >= 3 && req.IncludeAuthorizedOperations && d.ErrorCode == 0 {
		d.AuthorizedOperations = groupOperations
	}
	return d
}

// describedSize returns the approximate size of the group in a response.
func describedSize(d *kmsg.DescribeGroupsResponseGroup) int {
	n := 64 + len(d.Group)
	for i := range d.Members {
		m := &d.Members[i]
		n += 32 + len(m.MemberID) + len(m.ClientID) + len(m.ClientHost)
		n += len(m.ProtocolMetadata) + len(m.MemberAssignment) + len(stringOrEmpty(m.InstanceID))
	}
	return n
}

// describe fills in a group's description. The protocol, and the members' metadata and assignments, are included only
// while the group is Stable (KAFKA-21648).
func describe(d *kmsg.DescribeGroupsResponseGroup, m machine) {
	info := m.info()
	d.State = info.state
	d.ProtocolType = info.protocolType
	isStable := info.state == stable.String()
	if isStable {
		d.Protocol = info.protocol
	}

	for member := range m.eachMember() {
		dm := kmsg.DescribeGroupsResponseGroupMember{
			MemberID: member.id, InstanceID: member.instance, ClientID: member.clientID, ClientHost: member.clientHost,
			ProtocolMetadata: []byte{}, MemberAssignment: []byte{},
		}
		if isStable {
			dm.ProtocolMetadata = member.metadata
		}
		if isStable && member.assignment != nil {
			dm.MemberAssignment = member.assignment
		}
		d.Members = append(d.Members, dm)
	}
}

func (c *classicGroup) info() groupInfo {
	return groupInfo{
		groupType:      ClassicType,
		state:          c.state.String(),
		protocolType:   c.protocolTypeName(),
		protocol:       c.protocolName(),
		generation:     c.generation,
		stateTimestamp: c.stateTimestamp,
		members:        len(c.members),
		empty:          c.state == empty,
		idle:           c.state == empty && len(c.pending) == 0,
	}
}

func (c *classicGroup) eachMember() iter.Seq[memberInfo] {
	return func(yield func(memberInfo) bool) {
		for _, m := range c.members {
			if !yield(memberInfo{&m.identity, m.metadata(c.protocolName()), m.assignment, m.firstCommit}) {
				return
			}
		}
	}
}

func (c *classicGroup) addDetails(s *State, d *Description) {
	d.Leader = c.leader
	switch c.state {
	case preparingRebalance:
		d.Until = c.joinPhase.at
		d.Initial = c.inInitialDelay
	case completingRebalance:
		d.Until = c.syncPhase.at
	}

	for i, m := range c.members {
		c.addMemberDetails(s, m, &d.Members[i])
	}

	for _, id := range slices.Sorted(maps.Keys(c.pending)) {
		d.Pending = append(d.Pending, Pending{id, c.pending[id].timer.at})
	}
}

func (c *classicGroup) addMemberDetails(s *State, m *member, d *MemberDescription) {
	d.SessionTimeout = millis(m.sessionTimeout)
	d.RebalanceTimeout = millis(m.rebalanceTimeout)
	d.Type = ClassicType
	d.Epoch = c.generation
	m.consumerActivity.addTo(d)

	switch {
	case c.state == preparingRebalance && m.join.isParked():
		d.Activity = Waiting
		d.Since = m.join.parkedAt
	case c.state == preparingRebalance && s.controls[c.group.id].spares(c, m.id):
		d.Activity = Consuming
	case c.state == preparingRebalance:
		d.Activity = Awaited
		d.Since = c.rebalance.Began
	case m.sync.isParked():
		d.Activity = Synced
		d.Since = m.sync.parkedAt
	case c.state == completingRebalance && c.leader == m.id:
		d.Activity = Assigning
		d.Since = c.rebalance.Joined
	case m.awaitsSync:
		d.Activity = Unsynced
	}

	if m.sessionTimer.armed && !m.isNew {
		d.LastSeen = m.sessionTimer.at.Add(-m.sessionTimer.timeout)
	}
	if c.protocolTypeName() != consumerType {
		return
	}
	if len(m.protocols) > 0 {
		d.subscription = m.protocols[0].metadata
	}
	d.assignment = m.assignment
}
