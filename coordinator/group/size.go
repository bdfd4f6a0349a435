package group

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Approximate memory overhead per record and per group, excluding values. A group with one offset takes 340 bytes, and
// each additional offset 110 (TestBytesEstimatesMemoryUse).
const (
	recordOverhead = 56
	groupOverhead  = 232
)

// Size is how much a State holds.
type Size struct {
	Groups     int   // including deleted groups that still have an entry
	Keys       int   // that have a record
	Unverified int   // the length of UnverifiedTopics
	Bytes      int64 // the approximate memory used by groups and offsets
}

// Size returns the size of the State, in constant time.
func (s *State) Size() Size {
	return Size{len(s.groups), s.keyCount, len(s.unverified), int64(s.bytes) + int64(len(s.groups))*groupOverhead}
}

// MayGrow reports whether the request could add data rather than replace it, by creating a group or committing to a
// partition that has no offset yet.
func (s *State) MayGrow(in *Input) bool {
	if joins, _ := api.Joins(in.Request); joins {
		g := s.groups[api.GroupsOf(in.Request)[0]]
		return g == nil || !g.exists()
	}

	req, commits := in.Request.(*kmsg.OffsetCommitRequest)
	if !commits {
		return false
	}

	g := s.groups[req.Group]
	if g == nil {
		return true
	}

	for i := range req.Topics {
		t := &req.Topics[i]
		name := req.Topics[i].Topic
		if req.Version >= 10 {
			name = in.topicByID(g, t.TopicID).name
		}
		offsets := g.topic(name)
		for j := range t.Partitions {
			if offsets == nil || offsets.value(t.Partitions[j].Partition) == nil {
				return true
			}
		}
	}
	return false
}
