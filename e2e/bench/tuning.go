package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

const (
	tuningRounds     = 7
	tuningTopic      = "tuning"
	tuningPartitions = 100
)

// environment is how much slower than this machine's the disk and the network are.
type environment struct {
	name      string
	syncDelay time.Duration
	peerDelay time.Duration // in each direction
}

var environments = []environment{
	{name: "local"},
	{name: "slow-sync", syncDelay: 2 * time.Millisecond},
	{name: "slow-peers", peerDelay: time.Millisecond},
	{name: "slow-both", syncDelay: 2 * time.Millisecond, peerDelay: time.Millisecond},
	{name: "far-peers", peerDelay: 5 * time.Millisecond},
}

// tuningLoad is the work that a cluster is given.
type tuningLoad struct {
	name       string
	committers int
	readers    int           // of __consumer_offsets
	partitions int           // in each commit
	maxPause   time.Duration // each committer waits for a random time up to this between commits
}

var tuningLoads = []tuningLoad{
	{name: "1 connection", committers: 1, partitions: 1},
	{name: "4 connections", committers: 4, partitions: 1},
	{name: "64 connections", committers: 64, partitions: 1},
	{name: "1 connection, 1 reader", committers: 1, partitions: 1, readers: 1},
	{name: "64 connections, 1 reader", committers: 64, partitions: 1, readers: 1},
	{name: "64 connections, 20 readers", committers: 64, partitions: 1, readers: 20},
	// Without pauses, the connections fall into step, which real consumers do not.
	{name: "8 with pauses", committers: 8, partitions: 1, maxPause: 100 * time.Millisecond},
	{name: "64 with pauses", committers: 64, partitions: 1, maxPause: 100 * time.Millisecond},
	// Only a full raft entry is proposed while another is being replicated.
	{name: "64 with large commits", committers: 64, partitions: tuningPartitions},
}

// tuning measures what an optimisation gains. It compares the mean commit latency of three sidecars of this build with
// that of the builds in -against, which are separated by commas. It needs strace. docs/internals/tuning.md has the
// results.
func (b *bench) tuning() error {
	if b.other == "" {
		return errors.New("-against is required: the path of a build without the optimisation")
	}
	this, err := lab.Binary()
	if err != nil {
		return err
	}
	if err := b.createTopic(tuningTopic, tuningPartitions); err != nil {
		return err
	}

	binaries := append([]string{this}, strings.Split(b.other, ",")...)
	for _, env := range environments {
		row(env.name, "other build", "this build", "gain (range)")
		if err := b.compareIn(env, binaries); err != nil {
			return fmt.Errorf("%s: %w", env.name, err)
		}
	}
	return nil
}

// compareIn starts a cluster of each binary, and compares the first with the others under every load.
func (b *bench) compareIn(env environment, binaries []string) error {
	var clusters []*lab.Cluster
	for i, binary := range binaries {
		// Mirroring is off, because the broker's share of the CPU would hide a part of the gain.
		cluster, err := lab.NewCluster(fmt.Sprint(env.name, "-", i), b.kafka.Addrs(), 3, 3,
			"--upstream-offsets", "off", "--join-token", "the-join-token-of-the-benchmark")
		if err != nil {
			return err
		}
		defer cluster.Kill()

		for _, sidecar := range cluster.Sidecars {
			sidecar.Command = func(cmd *exec.Cmd) {
				cmd.Path = binary
				if env.syncDelay > 0 {
					delaySyncs(cmd, env.syncDelay)
				}
			}
			if env.peerDelay > 0 {
				relay, err := delayPeers(sidecar, env.peerDelay)
				if err != nil {
					return err
				}
				defer func() { _ = relay.Close() }()
			}
		}
		if err := cluster.Up(3); err != nil {
			return err
		}
		clusters = append(clusters, cluster)
	}

	for _, load := range tuningLoads {
		means, err := load.alternate(clusters, b.duration/10)
		if err != nil {
			return err
		}
		for i := 1; i < len(binaries); i++ {
			label := fmt.Sprintf("  %s: %s", load.name, filepath.Base(binaries[i]))
			printGain(label, means[i], means[0])
		}
	}
	return nil
}

// alternate lets the clusters take turns, and returns each one's mean latency in each round after the warm-up.
func (l tuningLoad) alternate(clusters []*lab.Cluster, turn time.Duration) ([][]float64, error) {
	means := make([][]float64, len(clusters))
	for round := range 1 + tuningRounds {
		for i, cluster := range clusters {
			mean, err := l.measure(cluster, turn)
			if err != nil {
				return nil, err
			}
			if round > 0 {
				means[i] = append(means[i], mean)
			}
		}
	}
	return means, nil
}

// measure puts the load on the active sidecar for one turn, and returns the mean latency in milliseconds.
func (l tuningLoad) measure(cluster *lab.Cluster, turn time.Duration) (float64, error) {
	active, err := cluster.Active()
	if err != nil {
		return 0, err
	}
	for range l.readers {
		stop, err := tailOffsetsTopic(active.Addr(), func(int) {})
		if err != nil {
			return 0, err
		}
		defer stop()
	}

	latencies := make([][]time.Duration, l.committers)
	errs := make([]error, l.committers)
	end := time.Now().Add(turn)
	var running sync.WaitGroup
	for i := range l.committers {
		running.Go(func() { latencies[i], errs[i] = l.commitUntil(end, active.Addr(), fmt.Sprint("tuning-", i)) })
	}
	running.Wait()

	all := slices.Concat(latencies...)
	var total time.Duration
	for _, latency := range all {
		total += latency
	}
	return 1000 * total.Seconds() / float64(len(all)), errors.Join(errs...)
}

// commitUntil commits over one connection, and returns the latency of each commit.
func (l tuningLoad) commitUntil(end time.Time, addr, group string) ([]time.Duration, error) {
	conn, err := lab.Dial(addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	var latencies []time.Duration
	for offset := int64(0); time.Now().Before(end); offset++ {
		if l.maxPause > 0 {
			time.Sleep(rand.N(l.maxPause))
		}

		start := time.Now()
		if err := conn.Commit(group, tuningTopic, l.partitions, offset); err != nil {
			return nil, err
		}
		latencies = append(latencies, time.Since(start))
	}
	return latencies, nil
}

// printGain prints the median latencies, and the median and range of their ratio within a round.
func printGain(label string, without, with []float64) {
	var ratios []float64
	for round := range with {
		ratios = append(ratios, without[round]/with[round])
	}

	// The rounds must stay in order for the next comparison, and median sorts them.
	with = slices.Clone(with)
	row(label, fmt.Sprintf("%.2f ms", median(without)), fmt.Sprintf("%.2f ms", median(with)),
		fmt.Sprintf("× %.2f (%.2f to %.2f)", median(ratios), slices.Min(ratios), slices.Max(ratios)))
}
