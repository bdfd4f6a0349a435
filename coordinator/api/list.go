package api

import "github.com/twmb/franz-go/pkg/kmsg"

// groupList provides access to the list of groups, of type G, in a request of type T.
type groupList[T, G any] struct {
	field          func(*T) *[]G
	name           func(*G) string
	partitionCount func(*G) int // how many partitions the request lists for a group; -1 for all
}

// groupIDs returns the groupList for a request that lists plain group ids.
func groupIDs[T any](in func(*T) *[]string) groupList[T, string] {
	return groupList[T, string]{in, func(id *string) string { return *id }, func(*string) int { return -1 }}
}

func (l groupList[T, G]) Groups(req *T) []string {
	groups := *l.field(req)
	ids := make([]string, len(groups))
	for i := range groups {
		ids[i] = l.name(&groups[i])
	}
	return ids
}

// withGroups returns a copy of the request with a different list of groups.
func (l groupList[T, G]) withGroups(req *T, groups []G) kmsg.Request {
	part := *req
	*l.field(&part) = groups
	return any(&part).(kmsg.Request)
}

// Divide indexes the groups first, because a request may list thousands that each need a request of their own.
func (l groupList[T, G]) Divide(req *T, lists [][]string) (parts []kmsg.Request) {
	byName := map[string][]G{}
	for _, g := range *l.field(req) {
		byName[l.name(&g)] = append(byName[l.name(&g)], g)
	}
	for _, ids := range lists {
		var groups []G
		for _, id := range ids {
			groups = append(groups, byName[id]...)
		}
		parts = append(parts, l.withGroups(req, groups))
	}
	return parts
}

func (l groupList[T, G]) Filter(req *T, keep func(string) bool) kmsg.Request {
	kept, _ := Partition(*l.field(req), func(g *G) bool { return keep(l.name(g)) })
	return l.withGroups(req, kept)
}

func (l groupList[T, G]) Piece(req *T, from int, fits Fits) (batch kmsg.Request, next int) {
	groups := *l.field(req)
	for next = from; next < len(groups); next++ {
		if g := &groups[next]; !fits(l.name(g), l.partitionCount(g)) {
			return l.withGroups(req, groups[from:next:next]), next
		}
	}
	return l.withGroups(req, groups[from:]), 0
}

// Partition splits a slice into the elements that match and the rest.
func Partition[T any](all []T, match func(*T) bool) (matching, others []T) {
	for i := range all {
		if match(&all[i]) {
			matching = append(matching, all[i])
		} else {
			others = append(others, all[i])
		}
	}
	return matching, others
}
