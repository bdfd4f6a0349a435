package demo

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	pollInterval = 500 * time.Millisecond // at least, which also spaces out the retries of a bad record
	clickTime    = 10 * time.Millisecond  // twice the time between two clicks
)

// ship needs only an order's item.
func ship(value []byte) error {
	var order struct{ Item string }
	return json.Unmarshal(value, &order)
}

// bill fails if an order's total is not a number.
func bill(value []byte) error {
	var order struct{ Total float64 }
	return json.Unmarshal(value, &order)
}

// analyze takes as long as a call to a database might.
func analyze([]byte) error {
	time.Sleep(clickTime)
	return nil
}

// consumer is the only member of a group. It commits what it has processed, and retries a record until that succeeds.
type consumer struct {
	group, topic string
	process      func(value []byte) error
	logger       *slog.Logger
	lastFailed   *kgo.Record // so that retries are not logged
}

func (c *consumer) options() []kgo.Opt {
	return []kgo.Opt{
		kgo.ConsumerGroup(c.group),
		kgo.ConsumeTopics(c.topic),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),

		// With small fetches of small batches, a slow consumer advances in all its partitions, and can soon rebalance.
		kgo.FetchMaxPartitionBytes(1 << 10),
	}
}

// run consumes until ctx is done.
func (c *consumer) run(ctx context.Context, client *kgo.Client) {
	for ctx.Err() == nil {
		nextPoll := time.After(pollInterval)
		c.poll(ctx, client)

		select {
		case <-ctx.Done():
		case <-nextPoll:
		}
	}
}

// poll processes and commits the next records of each partition.
func (c *consumer) poll(ctx context.Context, client *kgo.Client) {
	fetches := client.PollFetches(ctx)
	defer client.AllowRebalance()

	var processed []*kgo.Record
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		for _, record := range p.Records {
			if err := c.process(record.Value); err != nil {
				c.retry(client, record, err)
				return
			}
			processed = append(processed, record)
		}
	})

	err := errors.Join(fetches.Err(), client.CommitRecords(ctx, processed...))
	if err != nil && ctx.Err() == nil {
		c.logger.Warn("demo: cannot fetch or commit", "err", err)
	}
}

// retry makes the client fetch a record again.
func (c *consumer) retry(client *kgo.Client, record *kgo.Record, cause error) {
	isRepeat := c.lastFailed != nil && c.lastFailed.Partition == record.Partition && c.lastFailed.Offset == record.Offset
	if !isRepeat {
		c.logger.Warn("demo: cannot process a record, retrying",
			"topic", record.Topic, "partition", record.Partition, "offset", record.Offset, "err", cause)
	}
	c.lastFailed = record

	client.SetOffsets(map[string]map[int32]kgo.EpochOffset{
		record.Topic: {record.Partition: {Epoch: record.LeaderEpoch, Offset: record.Offset}},
	})
}
