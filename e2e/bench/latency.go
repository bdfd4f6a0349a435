package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// latency measures small requests to Kafka, through a minimal relay and through the sidecar. It uses bare connections
// with one request in flight, because a client library's own time would hide the cost of the hop.
func (b *bench) latency() error {
	relay, relayAddr, err := startRelay("-relay", b.kafka.Addrs())
	if err != nil {
		return err
	}
	defer relay.Kill()

	requests, err := b.smallFetchAndProduce()
	if err != nil {
		return err
	}
	for _, req := range requests {
		times, err := roundTrips(req, 3*b.duration, b.kafka.Addrs(), relayAddr, b.sidecar.BrokerAddr(1))
		if err != nil {
			return err
		}
		for _, q := range []float64{0.5, 0.99} {
			proxied := quantile(times[2], q)
			label := fmt.Sprintf("%s of 100 bytes, p%g", kmsg.NameForKey(req.Key()), 100*q)
			durationRow(label, quantile(times[0], q), proxied)
			durationRow("  with Kafka behind a minimal relay", quantile(times[1], q), proxied)
		}
	}
	return nil
}

// smallFetchAndProduce returns a request that reads one record of 100 bytes, and one that writes such a record.
func (b *bench) smallFetchAndProduce() ([]kmsg.Request, error) {
	const topic = "small"
	if err := b.createTopic(topic, 1); err != nil {
		return nil, err
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(b.sidecar.Addr()), kgo.DisableIdempotentWrite(),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	record := &kgo.Record{Topic: topic, Value: make([]byte, 100)}
	if err := client.ProduceSync(context.Background(), record).FirstErr(); err != nil {
		return nil, err
	}

	partition := kmsg.NewFetchRequestTopicPartition()
	partition.PartitionMaxBytes = 1 // A broker returns the first batch regardless.
	fetch := kmsg.NewPtrFetchRequest()
	fetch.Version = 12
	fetch.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	response, err := requestOnce(b.kafka.Addrs(), fetch)
	if err != nil {
		return nil, err
	}
	batch := response.(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches

	produce := kmsg.NewPtrProduceRequest()
	produce.Version = 9
	produce.Acks = 1
	produce.Topics = []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
	}
	response, err = requestOnce(b.sidecar.BrokerAddr(1), produce)
	if err != nil {
		return nil, err
	}
	code := response.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode
	return []kmsg.Request{fetch, produce}, kerr.ErrorForCode(code)
}

// roundTrips repeats a request to the addresses in turns, and returns the times by address. It warms up for d, and
// then measures for a third as long.
func roundTrips(req kmsg.Request, d time.Duration, addrs ...string) ([][]time.Duration, error) {
	const requestsPerTurn = 200

	var conns []net.Conn
	for _, addr := range addrs {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return nil, err
		}
		defer func() { _ = conn.Close() }()
		conns = append(conns, conn)
	}

	times := make([][]time.Duration, len(conns))
	var frame, response []byte
	var err error
	for warm := time.Now().Add(d); time.Since(warm) < d/3; {
		for i, conn := range conns {
			for range requestsPerTurn {
				start := time.Now()
				frame, response, err = exchange(conn, req, frame, response)
				if err != nil {
					return nil, err
				}
				if start.After(warm) {
					times[i] = append(times[i], time.Since(start))
				}
			}
		}
	}
	return times, nil
}
