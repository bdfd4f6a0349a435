package group

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A topic with neither a name nor an id cannot exist, so it needs no upstream lookup.
func TestTopicWithoutNameOrIDIsNotLookedUp(t *testing.T) {
	id := [16]byte{15: 7}
	for version, topics := range map[int16]int{1: 0, 7: 0, 9: 0, 10: 1} {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Version = version
		if version < 8 {
			req.Topics = []kmsg.OffsetFetchRequestTopic{{Partitions: []int32{0}}}
		} else {
			req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: "g", Topics: []kmsg.OffsetFetchRequestGroupTopic{{Partitions: []int32{0}}}}}
		}
		if version >= 10 {
			req.Groups[0].Topics = append(req.Groups[0].Topics, kmsg.OffsetFetchRequestGroupTopic{TopicID: id})
		}
		if ids := UnnamedTopics(req, topicTable{}); len(ids) != topics {
			t.Errorf("version %d asks for the topics %x", version, ids)
		}
	}
}
