package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	fillMB = 512 // size of the topic that is consumed
	rounds = 5   // per comparison; the median is reported
)

// createTopic creates a topic, unless an earlier benchmark has.
func (b *bench) createTopic(name string, partitions int32) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.kafka.Brokers[0].Addr()))
	if err != nil {
		return err
	}
	defer cl.Close()
	_, err = kadm.NewClient(cl).CreateTopic(context.Background(), partitions, 1, nil, name)
	if errors.Is(err, kerr.TopicAlreadyExists) {
		return nil
	}
	return err
}

// produceLatencies produces one 100-byte record at a time with each of the clients in turn, and returns the latencies
// by client.
func (b *bench) produceLatencies(options ...[]kgo.Opt) ([][]time.Duration, error) {
	if err := b.createTopic("latency", 1); err != nil {
		return nil, err
	}
	record := &kgo.Record{Topic: "latency", Value: make([]byte, 100)}
	latencies := make([][]time.Duration, len(options))
	var clients []*kgo.Client
	for _, opts := range options {
		cl, err := kgo.NewClient(append(opts, kgo.ProducerLinger(0),
			kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite(),
			kgo.ProducerBatchCompression(kgo.NoCompression()))...)
		if err != nil {
			return nil, err
		}
		defer cl.Close()
		clients = append(clients, cl)
	}
	const warm, n = 1000, 8000
	for i := range warm + n {
		for _, j := range rand.Perm(len(clients)) { // a request is faster after a similar one
			r := *record
			start := time.Now()
			if err := clients[j].ProduceSync(context.Background(), &r).FirstErr(); err != nil {
				return nil, err
			}
			if i >= warm {
				latencies[j] = append(latencies[j], time.Since(start))
			}
		}
	}
	return latencies, nil
}

// data measures franz-go's throughput with large batches, the sidecar's CPU cost, and the share of bytes that it
// splices.
func (b *bench) data() error {
	if err := b.createTopic("bulk", 1); err != nil {
		return err
	}
	var write, read [2][]float64
	var writeCPU, readCPU, spliced []float64
	addrs := []string{b.kafka.Addrs(), b.sidecar.Addr()}
	for range rounds {
		for i, addr := range addrs {
			if err := b.createTopic(fmt.Sprintf("bulk-%d-%d", i, len(write[i])), 1); err != nil {
				return err
			}
			speed, cost, err := measureTransfer(b.sidecar.Process, func() (int64, error) {
				return produceMB(addr, fmt.Sprintf("bulk-%d-%d", i, len(write[i])), fillMB/2)
			})
			if err != nil {
				return err
			}
			write[i] = append(write[i], speed)
			if i == 1 {
				writeCPU = append(writeCPU, cost)
			}
		}
	}
	if _, err := produceMB(b.kafka.Addrs(), "bulk", fillMB); err != nil {
		return err
	}
	for range rounds {
		for i, addr := range addrs {
			splicedBefore, copiedBefore, err := b.transferredBytes()
			if err != nil {
				return err
			}
			speed, cost, err := measureTransfer(b.sidecar.Process, func() (int64, error) {
				return consumeMB(addr, "bulk", fillMB)
			})
			if err != nil {
				return err
			}
			read[i] = append(read[i], speed)
			if i == 1 {
				splicedAfter, copiedAfter, err := b.transferredBytes()
				if err != nil {
					return err
				}
				readCPU = append(readCPU, cost)
				through := splicedAfter - splicedBefore
				spliced = append(spliced, through/(through+copiedAfter-copiedBefore))
			}
		}
	}
	medianRow("consume throughput", " MB/s", read[0], read[1])
	medianRow("produce throughput", " MB/s", write[0], write[1])
	row("sidecar CPU per GB consumed", "", fmt.Sprintf("%.2f s", median(readCPU)), "")
	row("sidecar CPU per GB produced", "", fmt.Sprintf("%.2f s", median(writeCPU)), "")
	row("bytes of 1 MiB fetches spliced", "", percent(median(spliced)), "")
	return nil
}

// transferredBytes returns how many bytes the sidecar has spliced and how many it has copied through user space.
func (b *bench) transferredBytes() (spliced, copied float64, err error) {
	if spliced, err = b.sidecar.Metric("offset_sidecar_spliced_bytes_total"); err != nil {
		return 0, 0, err
	}
	copied, err = b.sidecar.Metric("offset_sidecar_copied_bytes_total")
	return spliced, copied, err
}

// measureTransfer runs a transfer and returns its speed in MB/s and p's CPU time in seconds per GB.
func measureTransfer(p *lab.Process, transfer func() (int64, error)) (speed, cost float64, err error) {
	pid := p.Cmd.Process.Pid
	before, err := cpuTime(pid)
	if err != nil {
		return 0, 0, err
	}
	start := time.Now()
	bytes, err := transfer()
	if err != nil {
		return 0, 0, err
	}
	elapsed := time.Since(start)
	after, err := cpuTime(pid)
	return mbs(bytes, elapsed), (after - before).Seconds() / (float64(bytes) / 1e9), err
}

const valueSize = 10_000 // bytes per record in bulk transfers

func produceMB(addr, topic string, mb int64, opts ...kgo.Opt) (int64, error) {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(1_000_000), kgo.MaxBufferedRecords(2000))...)
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	value := make([]byte, valueSize)
	var failed error
	var sent int64
	for ; sent < mb*1e6; sent += valueSize {
		cl.Produce(context.Background(), &kgo.Record{Value: value}, func(_ *kgo.Record, err error) {
			if err != nil {
				failed = err // called by one goroutine at a time, before Flush returns
			}
		})
	}
	if err := cl.Flush(context.Background()); err != nil {
		return 0, err
	}
	return sent, failed
}

func consumeMB(addr, topic string, mb int64, opts ...kgo.Opt) (int64, error) {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxBytes(8<<20), kgo.FetchMaxPartitionBytes(1<<20))...)
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var got int64
	for got < mb*1e6 {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return got, errors.Join(err, fmt.Errorf("after %d MB", got/1e6))
		}
		got += int64(fetches.NumRecords()) * valueSize
	}
	return got, nil
}
