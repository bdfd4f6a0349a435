package main

import (
	"fmt"
	"os/exec"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// againstRounds is how many times the two builds alternate, so that both see the same machine conditions.
const againstRounds = 10

// against compares this build with the one named by -against: commits over 1 and 64 connections, on one sidecar and
// on three. For one sidecar it also compares idle memory and consumer throughput.
func (b *bench) against() error {
	if b.other == "" {
		return fmt.Errorf("-against is required: the path of the other build")
	}
	if err := b.warmUp(through(b.sidecar)); err != nil {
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
	var candidates [2]candidate
	var firstSidecars []*lab.Sidecar
	for i, binary := range []string{b.other, ""} {
		name := fmt.Sprintf("against-%d-%d", sidecars, i)
		cluster, err := lab.NewCluster(name, b.kafka.Addrs(), sidecars, sidecars, "--upstream-offsets", b.mode)
		if err != nil {
			return err
		}
		defer cluster.Kill()
		if binary != "" {
			for _, s := range cluster.Sidecars {
				s.Command = func(cmd *exec.Cmd) { cmd.Path = binary }
			}
		}
		candidates[i], err = startCandidate(cluster)
		if err != nil {
			return err
		}
		firstSidecars = append(firstSidecars, cluster.Sidecars[0])
	}

	if sidecars == 1 {
		if err := b.compareData(firstSidecars...); err != nil {
			return err
		}
	}
	for _, load := range []commitLoad{singleLoad, busyLoad, wideLoad} {
		if err := b.compareCommits(fmt.Sprint(sidecars, " sidecars"), load, candidates[0], candidates[1]); err != nil {
			return err
		}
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
	medianRow("consume throughput", " MB/s", speeds[0], speeds[1])
	return nil
}
