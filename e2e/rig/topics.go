package rig

import (
	"errors"
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CreateTopic creates a topic, waits until all running brokers know its leaders, and returns its name.
func CreateTopic(t *testing.T, k *lab.Kafka, name string, partitions int32) string {
	t.Helper()
	adm := NewAdmin(t, k.Addrs())
	_, err := adm.CreateTopic(Context(t), partitions, -1, nil, name)
	Check(t, err)
	wait.NoError(t, func() error {
		for _, b := range k.Brokers {
			if !b.Alive() {
				continue
			}
			cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()))
			if err != nil {
				return err
			}
			topics, err := kadm.NewClient(cl).ListTopics(Context(t), name)
			cl.Close()
			if err != nil {
				return err
			}
			if err := topics.Error(); err != nil {
				return err
			}
			for _, p := range topics[name].Partitions {
				if p.Leader < 0 {
					return errors.New("a partition has no leader yet")
				}
			}
		}
		return nil
	})
	return name
}

// Produce writes the keys k<from> to k<to-1>, spread over the partitions.
func Produce(t *testing.T, addr, topic string, from, to int) {
	t.Helper()
	cl := NewClient(t, addr, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression())) // not every client supports snappy
	var rs []*kgo.Record
	for i := from; i < to; i++ {
		rs = append(rs, &kgo.Record{Topic: topic, Key: fmt.Appendf(nil, "k%d", i), Value: fmt.Appendf(nil, "v%d", i)})
	}
	Check(t, cl.ProduceSync(Context(t), rs...).FirstErr())
	cl.Close()
}

// RecreateTopic deletes a topic of one partition and creates it again as soon as Kafka allows.
func RecreateTopic(t *testing.T, k *lab.Kafka, name string) {
	t.Helper()
	adm := NewAdmin(t, k.Addrs())
	_, err := adm.DeleteTopic(Context(t), name)
	Check(t, err)
	var created kadm.CreateTopicResponse
	wait.NoError(t, func() (err error) {
		created, err = adm.CreateTopic(Context(t), 1, -1, nil, name)
		return err
	})
	// The controller responds before the broker has applied the change, and a producer fails if it sees the old topic id.
	cl := NewClient(t, k.Addrs())
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	wait.NoError(t, func() error {
		resp, err := req.RequestWith(Context(t), cl.SeedBrokers()[0])
		if err != nil {
			return err
		}
		if got := resp.Topics[0]; got.ErrorCode != 0 || got.TopicID != created.ID {
			return fmt.Errorf("the broker does not have the new topic yet (error code %d)", got.ErrorCode)
		}
		return nil
	})
}
