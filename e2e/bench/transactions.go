package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const recordsPerTxn = 100

// transactions measures a copier that reads 100 records, writes them to another topic and commits them with its
// offsets, alternating between Kafka and the sidecar. Behind the sidecar, the group starts locally and migrates
// upstream with its first transaction.
func (b *bench) transactions() error {
	for _, name := range []string{"copied", "copies"} {
		if err := b.createTopic(name, 1); err != nil {
			return err
		}
	}
	if err := b.fill("copied", 100, 400_000); err != nil {
		return err
	}
	addrs := []string{b.kafka.Addrs(), b.sidecar.Addr()}
	var rates [2][]float64
	var took [2][]time.Duration
	var first [2]time.Duration
	for round := range rounds {
		for i, addr := range addrs {
			n, each, began, err := b.transact(addr, fmt.Sprintf("copier-%d-%d", i, round))
			if err != nil {
				return err
			}
			rates[i], took[i], first[i] = append(rates[i], n), append(took[i], each...), max(first[i], began)
		}
	}
	direct, proxied := median(rates[0]), median(rates[1])
	row("transactions of 100 records with an offset", fmt.Sprintf("%.0f/s", direct),
		fmt.Sprintf("%.0f/s", proxied), fmt.Sprintf("× %.2f", proxied/direct), "≥ 0.9")
	p50 := [2]time.Duration{quantile(took[0], 0.5), quantile(took[1], 0.5)}
	row("transaction commit, p50", p50[0].String(), p50[1].String(), "+ "+(p50[1]-p50[0]).String(), "≤ 1 ms")
	row("from a group's first record to its first commit", first[0].Round(time.Millisecond).String(),
		first[1].Round(time.Millisecond).String(), "", "≤ 5 s more, once")
	return nil
}

// transact copies for -time. It returns transactions per second, the latency of each commit, and the time from the
// first record to the first commit.
func (b *bench) transact(addr, id string) (rate float64, took []time.Duration, first time.Duration, err error) {
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(addr), kgo.TransactionalID(id),
		kgo.ConsumerGroup(id), kgo.ConsumeTopics("copied"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return 0, nil, 0, err
	}
	defer session.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var firstRecordAt, firstCommitAt time.Time
	for firstCommitAt.IsZero() || time.Since(firstCommitAt) < b.duration {
		fetches := session.PollRecords(ctx, recordsPerTxn)
		if err := errors.Join(ctx.Err(), fetches.Err()); err != nil {
			return 0, nil, 0, err
		}
		if fetches.NumRecords() == 0 {
			continue
		}
		if firstRecordAt.IsZero() {
			firstRecordAt = time.Now()
		}
		if err := session.Begin(); err != nil {
			return 0, nil, 0, err
		}
		for _, r := range fetches.Records() {
			session.Produce(ctx, &kgo.Record{Topic: "copies", Value: r.Value}, nil)
		}
		began := time.Now()
		committed, err := session.End(ctx, kgo.TryCommit)
		switch {
		case err != nil:
			return 0, nil, 0, err
		case committed && firstCommitAt.IsZero():
			first = time.Since(firstRecordAt)
			firstCommitAt = time.Now()
		case committed:
			took = append(took, time.Since(began))
		}
	}
	return float64(len(took)) / time.Since(firstCommitAt).Seconds(), took, first, nil
}

func (b *bench) fill(topic string, size, records int) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.kafka.Addrs()), kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return err
	}
	defer cl.Close()
	var failed error
	for range records {
		cl.Produce(context.Background(), &kgo.Record{Value: make([]byte, size)}, func(_ *kgo.Record, err error) {
			failed = errors.Join(failed, err)
		})
	}
	return errors.Join(cl.Flush(context.Background()), failed)
}
