package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kerr"
)

// replicatedRounds is how many times the broker and the sidecars alternate after the warm-up.
const replicatedRounds = 7

// replicated compares commits to the active one of three sidecars, which all sync them to disk, with commits to one
// Kafka broker, which neither replicates nor syncs them. The join token makes the sidecars encrypt their traffic.
// BenchmarkFloor in package replicate measures the lower bound.
func (b *bench) replicated() error {
	if err := b.createTopic("committed", 1); err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return err
	}
	cluster, err := lab.NewCluster("replicated", b.kafka.Addrs(), 3, 3,
		"--upstream-offsets", "off", "--join-token", "the-join-token-of-the-benchmark")
	if err != nil {
		return err
	}
	defer cluster.Kill()
	if err := cluster.Up(3); err != nil {
		return err
	}
	if _, err := runCommitters(b.kafka.Addrs(), 64, 3*b.duration); err != nil { // warm up Kafka's JIT
		return err
	}
	if err := b.replicatedOver(cluster, 64); err != nil {
		return err
	}
	return b.replicatedOver(cluster, 1)
}

// replicatedOver prints the medians of the rounds.
func (b *bench) replicatedOver(cluster *lab.Cluster, connections int) error {
	turn := b.duration / 5
	sidecars := &candidate{Cluster: cluster}
	if err := sidecars.measure(connections, turn); err != nil { // create the groups
		return err
	}
	sidecars.cost, sidecars.latencies = nil, nil
	var kafka []time.Duration
	var kafkaRates, rates []float64
	for range replicatedRounds {
		latencies, err := runCommitters(b.kafka.Addrs(), connections, turn)
		if err != nil {
			return err
		}
		kafka = append(kafka, latencies...)
		kafkaRates = append(kafkaRates, float64(len(latencies))/turn.Seconds())
		before := len(sidecars.latencies)
		if err := sidecars.measure(connections, turn); err != nil {
			return err
		}
		rates = append(rates, float64(len(sidecars.latencies)-before)/turn.Seconds())
	}
	kafkaRate, rate := median(kafkaRates), median(rates)
	row(fmt.Sprintf("OffsetCommit, 3 sidecars, %d connections", connections), fmt.Sprintf("%.0f/s", kafkaRate),
		fmt.Sprintf("%.0f/s", rate), fmt.Sprintf("× %.2f", rate/kafkaRate))
	for _, q := range []float64{0.5, 0.99} {
		row(fmt.Sprintf("  p%g", 100*q), quantile(kafka, q).Round(time.Microsecond).String(),
			quantile(sidecars.latencies, q).Round(time.Microsecond).String(), "")
	}
	row("  CPU of all sidecars per commit", "", fmt.Sprintf("%.0f µs", median(sidecars.cost)), "")
	return nil
}
