package group

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// listGroups is GroupMetadataManager.listGroups.
func (s *State) listGroups(in *Input, req *kmsg.ListGroupsRequest) {
	resp := req.ResponseKind().(*kmsg.ListGroupsResponse)
	for _, id := range s.sortedGroups() {
		if g, ok := s.Listed(id, req); ok {
			resp.Groups = append(resp.Groups, g)
		}
	}
	s.respond(in.Call, resp)
}

// Listed gives a group's entry for a ListGroups, false if the request excludes it.
func (s *State) Listed(id string, req *kmsg.ListGroupsRequest) (l kmsg.ListGroupsResponseGroup, ok bool) {
	g := s.groups[id]
	if g == nil || !g.exists() {
		return l, false
	}
	wanted := func(filter []string, value string, trim bool) bool {
		return len(filter) == 0 || slices.ContainsFunc(filter, func(f string) bool {
			if trim {
				f = strings.TrimSpace(f)
			}
			return strings.EqualFold(f, value)
		})
	}
	f := g.machine().info()
	l = kmsg.ListGroupsResponseGroup{Group: id, ProtocolType: f.protocolType, GroupState: f.state, GroupType: f.groupType}
	return l, wanted(req.StatesFilter, l.GroupState, true) && wanted(req.TypesFilter, l.GroupType, false)
}

// deleteGroups is GroupCoordinatorShard.deleteGroups: only Empty groups go, with their offsets.
func (s *State) deleteGroups(in *Input, req *kmsg.DeleteGroupsRequest) {
	resp := req.ResponseKind().(*kmsg.DeleteGroupsResponse)
	seen := map[string]bool{}
	for _, id := range req.Groups {
		if seen[id] {
			continue
		}
		seen[id] = true
		code, g := int16(0), s.find(id)
		switch {
		case g == nil:
			if !s.duplicate {
				code = errGroupNotFound
			}
		case s.duplicate && len(req.Groups) == 1:
			// It was deleted; this is another group with its name. Of several, one with members was refused then, as
			// far as can be told.
		case !g.machine().info().empty:
			code = errNonEmpty
		case !s.duplicate:
			s.deleteGroup(g)
		}
		d := kmsg.DeleteGroupsResponseGroup{Group: id, ErrorCode: code}
		if code != 0 && req.Version >= 3 {
			message := kerr.ErrorForCode(code).Error()
			d.ErrorMessage = &message
		}
		resp.Groups = append(resp.Groups, d)
	}
	s.recordSession(&in.Client)
	s.respond(in.Call, resp)
}

// deleteGroup yields the tombstones of an Empty group and of all its offsets.
func (s *State) deleteGroup(g *group) {
	s.noteDeletion(g)
	for !g.offsets.empty() {
		t := &g.offsets.head[0]
		s.put(g.partition, appendOffsetKey(nil, g.id, t.name(), t.list.head[0].partition), nil)
	}
	s.deleteEmptyGroup(g)
}

// deleteEmptyGroup deletes a group without offsets. As in Kafka, one that never had members gets a group's tombstone, too: by that Burrow
// forgets it.
func (s *State) deleteEmptyGroup(g *group) {
	recorded := g.record(keyGroup) != nil
	if s.deleteGroupRecords(g); !recorded {
		s.putGroupRecord(g, keyGroup, nil)
	}
}

// deleteGroupRecords yields the tombstones of the records on the group as a whole.
func (s *State) deleteGroupRecords(g *group) {
	if g.exists() {
		s.noteDeletion(g)
	}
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
	if g.isGivenBack() { // that does not matter for a deleted group
		s.put(privatePartition, groupKey(keyImported, g.id), nil)
	}
	s.dropIfUnused(g)
}
