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
// offsets, alternating between Kafka and the sidecar. Each round uses a new group.
func (b *bench) transactions() error {
	for _, name := range []string{"copied", "copies"} {
		if err := b.createTopic(name, 1); err != nil {
			return err
		}
	}
	if err := b.fill("copied", 100, 400_000); err != nil {
		return err
	}
	// Kafka creates its internal topics on first use, which must not count as part of a first transaction.
	if _, err := b.transact(b.kafka.Addrs(), "copier-warm-up"); err != nil {
		return err
	}
	addrs := []string{b.kafka.Addrs(), b.sidecar.Addr()}
	var runs [2]copyRun // all rounds together
	var rates [2][]float64
	for round := range rounds {
		for i, addr := range addrs {
			run, err := b.transact(addr, fmt.Sprintf("copier-%d-%d", i, round))
			if err != nil {
				return err
			}
			rates[i] = append(rates[i], float64(len(run.later))/run.elapsed.Seconds())
			runs[i].first, runs[i].later = max(runs[i].first, run.first), append(runs[i].later, run.later...)
			runs[i].aborted += run.aborted
		}
	}
	direct, proxied := median(rates[0]), median(rates[1])
	row("transactions of 100 records with an offset", fmt.Sprintf("%.0f/s", direct),
		fmt.Sprintf("%.0f/s", proxied), fmt.Sprintf("× %.2f", proxied/direct))
	round := func(d time.Duration) string { return d.Round(100 * time.Microsecond).String() }
	p50 := [2]time.Duration{quantile(runs[0].later, 0.5), quantile(runs[1].later, 0.5)}
	row("later transactions, p50", round(p50[0]), round(p50[1]),
		fmt.Sprintf("× %.2f", float64(p50[1])/float64(p50[0])))
	row("a group's first transaction, slowest", round(runs[0].first), round(runs[1].first),
		"p50 + "+round(runs[1].first-p50[1]))
	row("aborted transactions", fmt.Sprint(runs[0].aborted), fmt.Sprint(runs[1].aborted), "")
	return nil
}

// copyRun holds the measurements of one copier. A transaction lasts from the poll's return to the end of its commit.
type copyRun struct {
	first   time.Duration // includes any aborted attempts
	later   []time.Duration
	elapsed time.Duration // since the first commit
	aborted int
}

// transact copies for -time after the first commit.
func (b *bench) transact(addr, id string) (run copyRun, err error) {
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(addr), kgo.TransactionalID(id),
		kgo.ConsumerGroup(id), kgo.ConsumeTopics("copied"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return run, err
	}
	defer session.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var firstRecordAt, firstCommitAt time.Time
	for firstCommitAt.IsZero() || time.Since(firstCommitAt) < b.duration {
		fetches := session.PollRecords(ctx, recordsPerTxn)
		if err := errors.Join(ctx.Err(), fetches.Err()); err != nil {
			return run, err
		}
		if fetches.NumRecords() == 0 {
			continue
		}
		began := time.Now()
		if firstRecordAt.IsZero() {
			firstRecordAt = began
		}
		if err := session.Begin(); err != nil {
			return run, err
		}
		for _, r := range fetches.Records() {
			session.Produce(ctx, &kgo.Record{Topic: "copies", Value: r.Value}, nil)
		}
		committed, err := session.End(ctx, kgo.TryCommit)
		switch {
		case err != nil:
			return run, err
		case !committed:
			run.aborted++
		case firstCommitAt.IsZero():
			run.first = time.Since(firstRecordAt)
			firstCommitAt = time.Now()
		default:
			run.later = append(run.later, time.Since(began))
		}
	}
	run.elapsed = time.Since(firstCommitAt)
	return run, nil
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
