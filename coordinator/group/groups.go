package group

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// listGroups handles ListGroups (GroupMetadataManager.listGroups).
func (s *State) listGroups(in *Input, req *kmsg.ListGroupsRequest) {
	resp := req.ResponseKind().(*kmsg.ListGroupsResponse)
	for _, id := range s.sortedGroups() {
		if g, ok := s.ListEntry(id, req); ok {
			resp.Groups = append(resp.Groups, g)
		}
	}
	s.respond(in.Call, resp)
}

// ListEntry returns a group's entry in a ListGroups response, or false if the group is missing or filtered out.
func (s *State) ListEntry(id string, req *kmsg.ListGroupsRequest) (entry kmsg.ListGroupsResponseGroup, ok bool) {
	g := s.groups[id]
	if g == nil || !g.exists() {
		return entry, false
	}

	info := g.machine().info()
	entry = kmsg.ListGroupsResponseGroup{
		Group:        id,
		ProtocolType: info.protocolType,
		GroupState:   info.state,
		GroupType:    info.groupType,
	}

	namesState := func(name string) bool { return strings.EqualFold(strings.TrimSpace(name), info.state) }
	namesType := func(name string) bool { return strings.EqualFold(name, info.groupType) }
	stateMatches := len(req.StatesFilter) == 0 || slices.ContainsFunc(req.StatesFilter, namesState)
	typeMatches := len(req.TypesFilter) == 0 || slices.ContainsFunc(req.TypesFilter, namesType)
	return entry, stateMatches && typeMatches
}

// deleteGroups handles DeleteGroups (GroupCoordinatorShard.deleteGroups). Only Empty groups can be deleted, and their
// offsets are deleted with them.
func (s *State) deleteGroups(in *Input, req *kmsg.DeleteGroupsRequest) {
	resp := req.ResponseKind().(*kmsg.DeleteGroupsResponse)
	seen := map[string]bool{}
	for _, id := range req.Groups {
		if seen[id] {
			continue
		}
		seen[id] = true
		code := int16(0)
		g := s.findAndLoad(id)
		switch {
		case g == nil:
			if !s.duplicate {
				code = errGroupNotFound
			}
		case s.duplicate && len(req.Groups) == 1:
			// The original request deleted the group, and this is a new one with the same id. If the request lists
			// several groups, the best guess is that one with members was rejected the first time too.
		case !g.machine().info().empty:
			code = errNonEmpty
		case !s.duplicate:
			s.deleteGroup(g)
		}
		d := kmsg.DeleteGroupsResponseGroup{Group: id, ErrorCode: code}
		if code != 0 && req.Version >= 3 {
			d.ErrorMessage = new(kerr.ErrorForCode(code).Error())
		}
		resp.Groups = append(resp.Groups, d)
	}

	s.recordSession(&in.Client)
	s.respond(in.Call, resp)
}

// deleteGroup emits tombstones for an Empty group and all of its offsets.
func (s *State) deleteGroup(g *group) {
	s.beforeDelete(Deletion{Group: g.id})
	var keys [][]byte
	for t, p := range g.allOffsets() {
		s.noteMove(g.id, Partition{t.name(), p.partition}, [16]byte{}, noOffset)
		keys = append(keys, appendOffsetKey(nil, g.id, t.name(), p.partition))
	}

	for _, key := range keys {
		s.put(g.partition, key, nil)
	}
	s.deleteEmptyGroup(g)
}

// deleteEmptyGroup deletes a group that has no offsets. As in Kafka, even a group that never had members gets a
// GroupMetadata tombstone, which is what makes Burrow forget it.
func (s *State) deleteEmptyGroup(g *group) {
	recorded := g.record(keyGroup) != nil
	s.deleteGroupRecords(g)
	if !recorded {
		s.putGroupRecord(g, keyGroup, nil)
	}
}

// deleteGroupRecords stops the group's state machine and deletes its records, other than offsets.
func (s *State) deleteGroupRecords(g *group) {
	s.beforeDelete(Deletion{Group: g.id, Whole: true})
	s.deleteControl(g.id)
	if g.runtime != nil {
		g.runtime.impl.stop(s)
		g.runtime = nil
	}

	for _, k := range slices.Backward(groupTypes) {
		s.deleteRecords(g, k)
	}
	if g.lastUsedValue != nil {
		s.put(privatePartition, groupKey(keyLastUsed, g.id), nil)
	}
	s.dropIfUnused(g)
}
