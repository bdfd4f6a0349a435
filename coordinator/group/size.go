package group

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The approximate memory of the state's records beside their values. A group with one offset takes 340 bytes, each
// further offset 110 (TestTheStateKnowsItsSize).
const (
	recordOverhead = 56
	groupOverhead  = 232
)

// Bytes is the approximate memory of groups and offsets.
func (s *State) Bytes() int64 { return int64(s.bytes) + int64(len(s.groups))*groupOverhead }

// Grows says whether a Step of this request could enlarge the state, rather than replace data: it is for a group or partitions
// without any yet.
func (s *State) Grows(in *Input) bool {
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
		t, name := &req.Topics[i], req.Topics[i].Topic
		if req.Version >= 10 {
			name = in.topicByID(g, t.TopicID).name
		}
		of := g.topic(name)
		for j := range t.Partitions {
			if of == nil || of.value(t.Partitions[j].Partition) == nil {
				return true
			}
		}
	}
	return false
}
