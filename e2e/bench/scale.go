package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/scaletest"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
)

// usualSize is a tenth of the sizes that the manual promises.
var usualSize = scaletest.Size{
	Cluster: bigkafka.Size{Brokers: bigkafka.Large.Brokers, Topics: 2000, Groups: 500},
	Topics:  10, Partitions: 100, Groups: 100, Members: 30, Commits: 10,
}

// firstLagTime lets a sidecar measure the lag of its new groups.
const firstLagTime = 12 * time.Second

// processCost adds what the command and the sidecar have used.
type processCost struct {
	scaletest.Cost
	took                     time.Duration
	commandCPU, sidecarCPU   time.Duration
	commandPeak, sidecarPeak float64 // MB
}

// scale runs every command and HTTP route at the usual size, and at ten times that in each dimension, or in those that
// are named. It prints their costs, and then what has grown faster than its job.
func scale(dimensions string) error {
	usual, err := measureOperations("usual size", usualSize)
	if err != nil {
		return err
	}

	var gaps []error
	for _, dimension := range scaletest.Dimensions {
		if dimensions != "" && !strings.Contains(dimensions, dimension.String()) {
			continue
		}
		grown, err := measureOperations(fmt.Sprint(dimension, " × ", scaletest.Factor), usualSize.Grown(dimension))
		if err != nil {
			return err
		}
		for i, op := range scaletest.Operations {
			for _, quantity := range quantities(usual[i], grown[i]) {
				gaps = append(gaps, op.Check(dimension, quantity))
			}
		}
	}

	if err := errors.Join(gaps...); err != nil {
		fmt.Printf("\nGrowing faster than its job:\n%v\n", err)
	}
	return nil
}

// quantities returns what is compared. The sidecar's own work goes on during an operation, so a long one is noisier.
func quantities(usual, grown processCost) []scaletest.Quantity {
	ms := func(d time.Duration) int { return int(d.Milliseconds()) }
	return append(scaletest.Counts(usual.Cost, grown.Cost),
		scaletest.Quantity{Name: "ms of the command's CPU", Usual: ms(usual.commandCPU), Grown: ms(grown.commandCPU), Noise: 100},
		scaletest.Quantity{
			Name: "ms of the sidecar's CPU", Usual: ms(usual.sidecarCPU), Grown: ms(grown.sidecarCPU), Noise: 100 + ms(grown.took)/10,
		},
		scaletest.Quantity{Name: "MB of the command", Usual: int(usual.commandPeak), Grown: int(grown.commandPeak), Noise: 20},
	)
}

// measureOperations prints and returns the cost of each of scaletest.Operations.
func measureOperations(title string, size scaletest.Size) (costs []processCost, err error) {
	dir, err := lab.TempDir("scale")
	if err != nil {
		return nil, err
	}
	workload, err := scaletest.Start(hostnet.Host{}, size, dir)
	if err != nil {
		return nil, err
	}
	defer workload.Close()

	s, err := startScaleSidecar(workload.Kafka, size)
	if err != nil {
		return nil, err
	}
	defer s.Kill()

	var cost processCost
	command := func(args []string) (int, string, string) { return runMeasured(args, &cost) }
	sidecar := scaletest.Sidecar{Listen: s.Addr(), Admin: s.AdminAddr(), HTTP: s.HTTPAddr(), Command: command}
	if err := workload.Load(sidecar); err != nil {
		return nil, err
	}
	time.Sleep(firstLagTime)

	const columns = "%-60s %7v %8v %8v %8v %8v %7v %7v %7v %7v\n"
	fmt.Printf("\n"+columns, "", "", "brokers", "", "sidecar", "", "", "command", "", "")
	fmt.Printf(columns, title, "ms", "requests", "kB", "requests", "CPU ms", "MB", "CPU ms", "MB", "kB out")
	for _, op := range scaletest.Operations {
		cost = processCost{}
		counted, err := workload.Measure(op, func(perform func()) { measureSidecar(s, &cost, perform) })
		if err != nil {
			return nil, err
		}
		cost.Cost = counted
		costs = append(costs, cost)
		fmt.Printf(columns, op.Text, cost.took.Milliseconds(), cost.BrokerRequests(), cost.BrokerBytes()/1000,
			cost.SidecarRequests, cost.sidecarCPU.Milliseconds(), int(cost.sidecarPeak),
			cost.commandCPU.Milliseconds(), int(cost.commandPeak), cost.OutputBytes/1000)
	}
	return costs, nil
}

func startScaleSidecar(kafka *bigkafka.Cluster, size scaletest.Size) (s *lab.Sidecar, err error) {
	s = &lab.Sidecar{Upstream: kafka.Addr()}
	if s.Dir, err = lab.TempDir("data"); err != nil {
		return nil, err
	}
	if s.Port, err = loopback.Reserve(1 + size.Cluster.Brokers); err != nil {
		return nil, err
	}
	return s, s.Up()
}

// measureSidecar records the time of perform, and the sidecar's CPU time and peak memory meanwhile.
func measureSidecar(s *lab.Sidecar, cost *processCost, perform func()) {
	pid := s.Cmd.Process.Pid
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0) // resets the peak
	used := watchCPU([]*lab.Process{s.Process})
	start := time.Now()
	perform()
	cost.took = time.Since(start)
	cost.sidecarCPU, _ = used()
	cost.sidecarPeak, _ = peakMB(pid)
}

// runMeasured runs the program, and records its CPU time and peak memory.
func runMeasured(args []string, cost *processCost) (code int, stdout, stderr string) {
	binary, err := lab.Binary()
	if err != nil {
		return -1, "", err.Error()
	}
	var out, errOut strings.Builder
	cmd := exec.Command(binary, args...)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Start(); err != nil {
		return -1, "", err.Error()
	}

	// The peak that the kernel reports at the exit includes this process's, from before the exec.
	exited := make(chan error)
	go func() { exited <- cmd.Wait() }()
	for {
		select {
		case <-exited:
			cost.commandCPU = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			return cmd.ProcessState.ExitCode(), out.String(), errOut.String()
		case <-time.After(5 * time.Millisecond):
			peak, _ := peakMB(cmd.Process.Pid)
			cost.commandPeak = max(cost.commandPeak, peak)
		}
	}
}
