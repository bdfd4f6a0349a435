package main

import (
	"fmt"
	"os/exec"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// againstRounds is how often both take turns: so each meets the same machine.
const againstRounds = 10

// rival is one of two builds under the same load.
type rival struct {
	*lab.Cluster
	cost []float64 // CPU of all its sidecars for each commit, in µs, by round
	took []time.Duration
}

// against compares this build with another (-against): one commit at a time and 64 at once, on one sidecar and on three. For
// one sidecar also its memory at rest, and consuming.
func (b *bench) against() error {
	if b.other == "" {
		return fmt.Errorf("-against names the other build")
	}
	if err := b.topic("committed", 1); err != nil {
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
	var both [2]*rival
	for i, binary := range []string{b.other, ""} {
		c, err := lab.NewCluster(fmt.Sprintf("against-%d-%d", sidecars, i), b.kafka.Addrs(), sidecars, sidecars, "--upstream-offsets", "off")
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
		both[i] = &rival{Cluster: c}
	}
	if sidecars == 1 {
		if err := b.compareData(both[0].Sidecars[0], both[1].Sidecars[0]); err != nil {
			return err
		}
	}
	for _, connections := range []int{1, 64} {
		for round := range againstRounds + 1 {
			for _, r := range both {
				if err := r.measure(connections, b.seconds*2/5); err != nil {
					return err
				}
				if round == 0 { // it has warmed up
					r.cost, r.took = nil, nil
				}
			}
		}
		row(fmt.Sprintf("%d sidecars, %d connections: CPU of a commit", sidecars, connections), fmt.Sprintf("%.0f µs", median(both[0].cost)),
			fmt.Sprintf("%.0f µs", median(both[1].cost)), fmt.Sprintf("× %.2f", median(both[1].cost)/median(both[0].cost)), "")
		for _, q := range []float64{0.5, 0.99, 0.999} {
			before, now := quantile(both[0].took, q), quantile(both[1].took, q)
			row(fmt.Sprintf("  p%g", 100*q), before.Round(time.Microsecond).String(), now.Round(time.Microsecond).String(), fmt.Sprintf("× %.2f", now.Seconds()/before.Seconds()), "")
		}
		both[0].cost, both[0].took, both[1].cost, both[1].took = nil, nil, nil, nil
	}
	return nil
}

func (b *bench) compareData(both ...*lab.Sidecar) error {
	if err := b.topic("bulk", 1); err != nil {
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
			began := time.Now()
			bytes, err := consumeMB(s.Addr(), "bulk", fillMB)
			if err != nil {
				return err
			}
			speeds[i] = append(speeds[i], mbs(bytes, time.Since(began)))
		}
	}
	row("resident set, idle", fmt.Sprintf("%.1f MB", resident[0]), fmt.Sprintf("%.1f MB", resident[1]), fmt.Sprintf("× %.2f", resident[1]/resident[0]), "")
	before, now := median(speeds[0]), median(speeds[1])
	row("franz-go consumes", fmt.Sprintf("%.0f MB/s", before), fmt.Sprintf("%.0f MB/s", now), fmt.Sprintf("× %.2f", now/before), "")
	return nil
}

// measure has clients of the active sidecar commit for some time.
func (r *rival) measure(connections int, d time.Duration) error {
	active, err := r.Active()
	if err != nil {
		return err
	}
	before, err := r.cpu()
	if err != nil {
		return err
	}
	took, err := commits(active.Addr(), connections, d)
	if err != nil {
		return err
	}
	after, err := r.cpu()
	if err != nil {
		return err
	}
	r.took = append(r.took, took...)
	r.cost = append(r.cost, float64((after-before).Microseconds())/float64(max(1, len(took))))
	return nil
}

func (r *rival) cpu() (all time.Duration, err error) {
	for _, s := range r.Sidecars {
		used, err := cpu(s.Cmd.Process.Pid)
		if err != nil {
			return 0, err
		}
		all += used
	}
	return all, nil
}
