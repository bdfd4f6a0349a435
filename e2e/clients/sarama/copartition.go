package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"
)

// serveCopartitioned stands in for a Goka processor with two inputs, TOPIC and TOPIC-other. Like Goka, it names its
// assignor "copartition", and ends if the topics in its assignment do not all have the same partitions.
func serveCopartitioned(bootstrap []string, topic, group string) error {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{
		copartition{sarama.NewBalanceStrategyRange()},
	}
	g, err := sarama.NewConsumerGroup(bootstrap, group, config)
	if err != nil {
		return err
	}
	defer g.Close()

	for {
		if err := g.Consume(context.Background(), []string{topic, topic + "-other"}, processor{topic}); err != nil {
			return err
		}
	}
}

// copartition is the range assignor under another name. That gives a member the same partitions of topics of one size.
type copartition struct{ sarama.BalanceStrategy }

func (copartition) Name() string { return "copartition" }

// processor prints the records of one topic.
type processor struct{ topic string }

func (processor) Setup(s sarama.ConsumerGroupSession) error {
	var first []int32
	for _, partitions := range s.Claims() {
		sorted := slices.Sorted(slices.Values(partitions))
		if first == nil {
			first = sorted
		}
		if !slices.Equal(first, sorted) {
			return fmt.Errorf("the topics have different partitions: %v", s.Claims())
		}
	}
	return nil
}

func (processor) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (p processor) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for r := range claim.Messages() {
		if s.Context().Err() != nil {
			break
		}
		if r.Topic == p.topic {
			fmt.Println("read", time.Now().UnixMicro(), r.Partition, r.Offset)
		}
		if string(r.Value) == "backlog" {
			time.Sleep(50 * time.Millisecond)
		}
		s.MarkMessage(r, "")
	}
	return nil
}
