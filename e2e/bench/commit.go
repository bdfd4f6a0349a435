package main

import (
	"errors"
	"fmt"
	"log"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// commitRounds is how many times two candidates alternate, so that both see the same machine conditions.
const commitRounds = 7

const maxWarmUpRounds = 200

// commit compares one broker with one sidecar. The sidecar syncs each commit to disk, and Kafka does not.
func (b *bench) commit() error {
	if err := b.warmUp(through(b.sidecar)); err != nil {
		return err
	}
	direct := candidate{addrs: b.kafka.Addrs()}
	for _, load := range []commitLoad{busyLoad, singleLoad, wideLoad} {
		if err := b.compareCommits("1 sidecar", load, direct, through(b.sidecar)); err != nil {
			return err
		}
	}
	return nil
}

// replicated compares three brokers with three sidecars in front of them. The join token makes the sidecars encrypt
// their traffic. BenchmarkFloor in package replicate measures the lower bound.
func (b *bench) replicated() error {
	dir, err := lab.TempDir("replicated")
	if err != nil {
		return err
	}
	kafka, err := lab.StartKafka(lab.KafkaConfig{Dir: dir, Brokers: 3, Defaults: true, Tuned: true, Heap: "1g"})
	if err != nil {
		return err
	}
	defer kafka.Stop()

	cluster, err := lab.NewCluster("replicated", kafka.Addrs(), 3, 3, "--join-token", "the-join-token-of-the-benchmark")
	if err != nil {
		return err
	}
	defer cluster.Kill()
	sidecars, err := startCandidate(cluster)
	if err != nil {
		return err
	}

	three := &bench{kafka: kafka, duration: b.duration}
	if err := three.warmUp(sidecars); err != nil {
		return err
	}
	for _, load := range []commitLoad{busyLoad, singleLoad, wideLoad} {
		if err := three.compareCommits("3 sidecars", load, candidate{addrs: kafka.Addrs()}, sidecars); err != nil {
			return err
		}
	}
	return nil
}

// warmUp commits to the brokers until their JIT compilers use less than a tenth of a core in a round. The rate of
// commits does not show that: it can stay level for minutes while the compilers compete with the load.
//
// The sidecars take part, because the requests with which they mirror make the brokers compile again.
func (b *bench) warmUp(sidecars candidate) error {
	if err := b.createTopic("committed", int32(wideLoad.partitions)); err != nil {
		return err
	}
	for range maxWarmUpRounds {
		if _, err := runCommitters(sidecars.addrs, busyLoad, b.duration/5); err != nil {
			return err
		}

		before := b.compileTime()
		commits, err := runCommitters(b.kafka.Addrs(), busyLoad, b.duration)
		if err != nil {
			return err
		}
		cores := (b.compileTime() - before).Seconds() / b.duration.Seconds()

		rate := float64(len(commits)) / b.duration.Seconds()
		log.Printf("warming up Kafka: %.0f commits/s, compiling with %.2f cores", rate, cores)
		if cores < 0.1 {
			return nil
		}
	}
	return fmt.Errorf("the brokers are still compiling after %d rounds: raise -time", maxWarmUpRounds)
}

// compileTime returns the CPU time that the brokers' JIT compilers have used.
func (b *bench) compileTime() (sum time.Duration) {
	for _, broker := range b.kafka.Brokers {
		sum += threadTime(broker.Cmd.Process.Pid, "CompilerThre") // Linux truncates the names of threads.
	}
	return sum
}

// candidate is one side of a comparison.
type candidate struct {
	addrs    string // separated by commas
	sidecars []*lab.Process
}

// through returns a candidate whose connections are spread over sidecars. A single connection uses the first.
func through(sidecars ...*lab.Sidecar) candidate {
	var addrs []string
	var processes []*lab.Process
	for _, s := range sidecars {
		addrs = append(addrs, s.Addr())
		processes = append(processes, s.Process)
	}
	return candidate{addrs: strings.Join(addrs, ","), sidecars: processes}
}

// startCandidate starts a cluster. The active sidecar comes last, because most pods commit through another one.
func startCandidate(cluster *lab.Cluster) (candidate, error) {
	if err := cluster.Up(len(cluster.Sidecars)); err != nil {
		return candidate{}, err
	}
	active, err := cluster.Active()
	if err != nil {
		return candidate{}, err
	}
	others := slices.DeleteFunc(slices.Clone(cluster.Sidecars), func(s *lab.Sidecar) bool { return s == active })
	return through(append(others, active)...), nil
}

// commitSamples has a candidate's results.
type commitSamples struct {
	latencies []time.Duration

	// These have a value for each round.
	rates      []float64
	sidecarCPU []float64 // in µs per commit
	brokerCPU  []float64 // in millicores
}

// compareCommits lets two candidates take turns, and prints the medians of the rounds.
func (b *bench) compareCommits(label string, load commitLoad, left, right candidate) error {
	var samples [2]commitSamples
	for round := range commitRounds + 1 {
		for i, c := range []candidate{left, right} {
			if err := b.commitRound(c, load, &samples[i]); err != nil {
				return err
			}
		}
		if round == 0 { // This round has created the groups.
			samples = [2]commitSamples{}
		}
	}

	medianRow(fmt.Sprintf("OffsetCommit, %s, %v", label, load), "/s", samples[0].rates, samples[1].rates)
	for _, q := range []float64{0.5, 0.99} {
		durationRow(fmt.Sprintf("  p%g", 100*q), quantile(samples[0].latencies, q), quantile(samples[1].latencies, q))
	}
	medianRow("  CPU of the sidecars per commit", " µs", samples[0].sidecarCPU, samples[1].sidecarCPU)
	medianRow("  CPU of the brokers", "m", samples[0].brokerCPU, samples[1].brokerCPU)
	return nil
}

// commitRound adds one round to a candidate's samples.
func (b *bench) commitRound(c candidate, load commitLoad, samples *commitSamples) error {
	var brokers []*lab.Process
	for _, broker := range b.kafka.Brokers {
		brokers = append(brokers, broker.Process)
	}
	usedByBrokers := watchCPU(brokers)
	usedBySidecars := watchCPU(c.sidecars)

	length := b.duration * 2 / 5
	latencies, err := runCommitters(c.addrs, load, length)
	brokerCPU, brokerErr := usedByBrokers()
	sidecarCPU, sidecarErr := usedBySidecars()
	if err := errors.Join(err, brokerErr, sidecarErr); err != nil {
		return err
	}

	commits := float64(len(latencies))
	samples.latencies = append(samples.latencies, latencies...)
	samples.rates = append(samples.rates, commits/length.Seconds())
	samples.sidecarCPU = append(samples.sidecarCPU, float64(sidecarCPU.Microseconds())/commits)
	samples.brokerCPU = append(samples.brokerCPU, 1000*brokerCPU.Seconds()/length.Seconds())
	return nil
}
