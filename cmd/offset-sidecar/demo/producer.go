package demo

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	ordersTopic = "orders"
	clicksTopic = "clicks"

	orderInterval  = 50 * time.Millisecond
	clicksPerOrder = 10
	openingClicks  = 20_000 // the backlog with which analytics starts

	// The bad record comes after a few seconds of good ones. A consumer that has never committed is not called stalled.
	badPartition = 2
	badOffset    = 17
)

// producer writes the orders and the clicks. Each topic's records go to its partitions in turn.
type producer struct {
	logger         *slog.Logger
	orders, clicks int // written so far
}

func (p *producer) options() []kgo.Opt {
	return []kgo.Opt{
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchMaxBytes(1 << 10), // see consumer.options
	}
}

// run produces records until ctx is done.
func (p *producer) run(ctx context.Context, client *kgo.Client) {
	send := func(record *kgo.Record) {
		client.Produce(ctx, record, func(_ *kgo.Record, err error) {
			if err != nil && ctx.Err() == nil {
				p.logger.Warn("demo: cannot produce a record", "topic", record.Topic, "err", err)
			}
		})
	}

	for range openingClicks {
		send(p.nextClick())
	}

	ticker := time.NewTicker(orderInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}

		send(p.nextOrder())
		for range clicksPerOrder {
			send(p.nextClick())
		}
	}
}

var items = []string{"teapot", "kettle", "mug", "tray", "whisk"}

func (p *producer) nextOrder() *kgo.Record {
	n := p.orders
	p.orders++

	partition, offset := n%devkafka.Partitions, n/devkafka.Partitions
	total := fmt.Sprintf("%d.50", 5+n*7%40)
	if partition == badPartition && offset == badOffset {
		total = `"free"`
	}
	return &kgo.Record{
		Topic:     ordersTopic,
		Partition: int32(partition),
		Key:       fmt.Appendf(nil, "order-%d", n),
		Value:     fmt.Appendf(nil, `{"item":%q,"total":%s}`, items[n%len(items)], total),
	}
}

func (p *producer) nextClick() *kgo.Record {
	n := p.clicks
	p.clicks++

	return &kgo.Record{
		Topic:     clicksTopic,
		Partition: int32(n % devkafka.Partitions),
		Value:     fmt.Appendf(nil, `{"click":%d,"item":%q}`, n, items[n%len(items)]),
	}
}
