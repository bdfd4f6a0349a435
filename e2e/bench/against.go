package main

import (
	"fmt"
	"os/exec"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// againstRounds is how many times the two builds alternate, so that both see the same machine conditions.
const againstRounds = 10

// candidate is one of the two builds that are compared.
type candidate struct {
	*lab.Cluster
	cost      []float64 // CPU of all its sidecars per commit in µs, by round
	latencies []time.Duration
}

// against compares this build with the one named by -against: commits over 1 and 64 connections, on one sidecar and
// on three. For one sidecar it also compares idle memory and consumer throughput.
func (b *bench) against() error {
	if b.other == "" {
		return fmt.Errorf("-against is required: the path of the other build")
	}
	if err := b.createTopic("committed", 1); err != nil {
		return err
	}
	fmt.Printf("%-44s %14s %14s\n", "", "other build", "this build")
	for _, sidecars := range []int{1, 3} {
		if err := b.compare(sidecars); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) compare(sidecars int) error {
	var both [2]*candidate
	for i, binary := range []string{b.other, ""} {
		c, err := lab.NewCluster(fmt.Sprintf("against-%d-%d", sidecars, i), b.kafka.Addrs(), sidecars,
			sidecars, "--upstream-offsets", b.mode)
		if err != nil {
			return err
		}
		defer func() {
			for _, s := range c.Sidecars {
				s.Kill()
			}
		}()
		if binary != "" {
			for _, s := range c.Sidecars {
				s.Command = func(cmd *exec.Cmd) { cmd.Path = binary }
			}
		}
		if err := c.Up(sidecars); err != nil {
			return err
		}
		both[i] = &candidate{Cluster: c}
	}
	if sidecars == 1 {
		if err := b.compareData(both[0].Sidecars[0], both[1].Sidecars[0]); err != nil {
			return err
		}
	}
	for _, connections := range []int{1, 64} {
		for round := range againstRounds + 1 {
			for _, r := range both {
				if err := r.measure(connections, b.duration*2/5); err != nil {
					return err
				}
				if round == 0 { // discard the warm-up round
					r.cost, r.latencies = nil, nil
				}
			}
		}
		row(fmt.Sprintf("%d sidecars, %d connections: CPU per commit", sidecars, connections),
			fmt.Sprintf("%.0f µs", median(both[0].cost)),
			fmt.Sprintf("%.0f µs", median(both[1].cost)),
			fmt.Sprintf("× %.2f", median(both[1].cost)/median(both[0].cost)))
		for _, q := range []float64{0.5, 0.99, 0.999} {
			before, now := quantile(both[0].latencies, q), quantile(both[1].latencies, q)
			row(fmt.Sprintf("  p%g", 100*q), before.Round(time.Microsecond).String(),
				now.Round(time.Microsecond).String(), fmt.Sprintf("× %.2f", now.Seconds()/before.Seconds()))
		}
		both[0].cost, both[0].latencies, both[1].cost, both[1].latencies = nil, nil, nil, nil
	}
	return nil
}

func (b *bench) compareData(both ...*lab.Sidecar) error {
	if err := b.createTopic("bulk", 1); err != nil {
		return err
	}
	if _, err := produceMB(b.kafka.Addrs(), "bulk", fillMB); err != nil {
		return err
	}
	var resident [2]float64
	var speeds [2][]float64
	for round := range againstRounds {
		for i, s := range both {
			if round == 0 {
				var err error
				if resident[i], err = residentMB(s.Cmd.Process.Pid); err != nil {
					return err
				}
			}
			start := time.Now()
			bytes, err := consumeMB(s.Addr(), "bulk", fillMB)
			if err != nil {
				return err
			}
			speeds[i] = append(speeds[i], mbs(bytes, time.Since(start)))
		}
	}
	row("RSS, idle", fmt.Sprintf("%.1f MB", resident[0]), fmt.Sprintf("%.1f MB", resident[1]),
		fmt.Sprintf("× %.2f", resident[1]/resident[0]))
	before, now := median(speeds[0]), median(speeds[1])
	row("consume throughput", fmt.Sprintf("%.0f MB/s", before), fmt.Sprintf("%.0f MB/s", now),
		fmt.Sprintf("× %.2f", now/before))
	return nil
}

// measure commits to the active sidecar for d, and records the latencies and the CPU cost.
func (r *candidate) measure(connections int, d time.Duration) error {
	active, err := r.Active()
	if err != nil {
		return err
	}
	before, err := r.cpu()
	if err != nil {
		return err
	}
	latencies, err := runCommitters(active.Addr(), connections, d)
	if err != nil {
		return err
	}
	after, err := r.cpu()
	if err != nil {
		return err
	}
	r.latencies = append(r.latencies, latencies...)
	r.cost = append(r.cost, float64((after-before).Microseconds())/float64(max(1, len(latencies))))
	return nil
}

func (r *candidate) cpu() (all time.Duration, err error) {
	for _, s := range r.Sidecars {
		used, err := cpuTime(s.Cmd.Process.Pid)
		if err != nil {
			return 0, err
		}
		all += used
	}
	return all, nil
}
