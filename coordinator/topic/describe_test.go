package topic

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// librdkafka and sarama treat a topic without partitions as nonexistent.
func TestTopicHasLeaderlessPartitionsBeforeTheClusterIsKnown(t *testing.T) {
	s := newSidecar(t)
	s.cluster = 0
	m := s.ask(&kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: new(Name)}}}).(*kmsg.MetadataResponse).Topics[0]
	if m.ErrorCode != 0 || len(m.Partitions) != Partitions || m.Partitions[0].Leader != -1 || m.Partitions[0].ErrorCode != kerr.LeaderNotAvailable.Code {
		t.Errorf("Metadata: %+v", m)
	}
	d := s.ask(&kmsg.DescribeTopicPartitionsRequest{ResponsePartitionLimit: 100}).(*kmsg.DescribeTopicPartitionsResponse).Topics[0]
	if d.ErrorCode != 0 || len(d.Partitions) != Partitions || d.Partitions[0].LeaderID != -1 {
		t.Errorf("DescribeTopicPartitions: %+v", d)
	}
}
