package report

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestExpiredOffsetOfADroppedTopicStopsNoConsumer(t *testing.T) {
	for assignedTopic, wantSeek := range map[string]bool{"old": true, "new": false} {
		r := &Report{Direct: true, Known: true}
		r.State = "Stable"
		r.addMember("m", "c", "h", nil, []group.TopicPartitions{{Topic: assignedTopic, Partitions: []int32{0}}})
		r.Offsets = []group.OffsetDescription{{Topic: "old", Offset: 1, Start: new(int64(5)), End: new(int64(9))}}
		r.Explain()
		if advice := strings.Join(r.Advice, "; "); strings.Contains(advice, "stop the consumers") != wantSeek {
			t.Errorf("with the topic %s assigned: %s", assignedTopic, advice)
		}
	}
}
