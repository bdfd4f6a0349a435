package main

import (
	"errors"
	"fmt"
	"net"
	"os/exec"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kgo"
)

// datapath compares this build's throughput and CPU per GB with those of the build named by -against. Each runs in a
// control group with the default memory limit, which needs root.
func (b *bench) datapath() error {
	if b.other == "" {
		return errors.New("-against is required: the path of the other build")
	}
	var both [2]*lab.Sidecar
	for i, binary := range []string{b.other, ""} {
		name := fmt.Sprint("datapath-", i)
		cgroup, err := lab.NewMemoryLimit(name, limitMiB<<20)
		if err != nil {
			return err
		}
		defer cgroup.Remove()

		if both[i], err = b.startConfined(name, binary, cgroup); err != nil {
			return err
		}
		defer both[i].Kill()
	}

	if err := b.createTopic("datapath", 1); err != nil {
		return err
	}
	if _, err := produceMB(b.kafka.Addrs(), "datapath", fillMB); err != nil {
		return err
	}

	row(fmt.Sprintf("limited to %d MiB", limitMiB), "other build", "this build", "")
	return errors.Join(
		compareTransfers("consume", both, func(addr string) (int64, error) {
			return consumeMB(addr, "datapath", fillMB/2)
		}),
		compareTransfers("consume with Java's buffer", both, func(addr string) (int64, error) {
			return consumeMB(addr, "datapath", fillMB/2, kgo.Dialer(javaDialer.DialContext))
		}),
		compareTransfers("produce", both, func(addr string) (int64, error) {
			return produceMB(addr, "datapath", fillMB/4)
		}),
	)
}

// javaDialer sets the Java consumer's default receive.buffer.bytes.
var javaDialer = net.Dialer{Control: func(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 64<<10)
	})
}}

// startConfined starts a sidecar in a control group. An empty binary means this build.
func (b *bench) startConfined(name, binary string, cgroup *lab.MemoryLimit) (*lab.Sidecar, error) {
	dir, err := lab.TempDir(name)
	if err != nil {
		return nil, err
	}
	s := &lab.Sidecar{Upstream: b.kafka.Addrs(), Dir: dir, Args: []string{"--cluster", name}}
	if binary != "" {
		s.Command = func(cmd *exec.Cmd) { cmd.Path = binary }
	}
	cgroup.Confine(s)
	return s, s.Up()
}

// compareTransfers runs a transfer through two sidecars, which take turns to go first, and prints the medians.
func compareTransfers(label string, both [2]*lab.Sidecar, transfer func(addr string) (int64, error)) error {
	var speeds, costs [2][]float64
	for round := range 2 * againstRounds {
		for _, i := range []int{round % 2, 1 - round%2} {
			speed, cost, err := measureTransfer(both[i].Process, func() (int64, error) { return transfer(both[i].Addr()) })
			if err != nil {
				return err
			}
			speeds[i] = append(speeds[i], speed)
			costs[i] = append(costs[i], 1000*cost)
		}
	}
	medianRow(label+", throughput", " MB/s", speeds[0], speeds[1])
	medianRow(label+", CPU per GB", " ms", costs[0], costs[1])
	return nil
}
