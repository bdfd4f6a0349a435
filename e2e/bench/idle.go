package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

var restSize = flag.Int("sidecars", 0, "the only cluster size that rest measures")

// rest measures idle clusters of 3, 10 and 100 sidecars, by role. With -against, that build runs beside the smaller two.
func (b *bench) rest() error {
	if *restSize > 0 {
		return b.restOf(*restSize)
	}
	for _, n := range []int{3, 10, 100} {
		if err := b.restOf(n); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) restOf(n int) error {
	builds := []string{"this"}
	if b.other != "" && n < 100 {
		builds = append(builds, "other")
	}
	var clusters []*lab.Cluster
	for _, build := range builds {
		c, err := lab.NewCluster(fmt.Sprint(build, "-", n), b.kafka.Addrs(), n, 0,
			"--bootstrap-arbiter", "upstream", "--auto-recover", "--join-token", "0123456789abcdef0123456789abcdef")
		if err != nil {
			return err
		}
		defer c.Kill()
		for _, s := range c.Sidecars {
			if build == "other" {
				s.Command = func(cmd *exec.Cmd) { cmd.Path = b.other }
			}
			if err := s.Up(); err != nil {
				return err
			}
		}
		if err := c.WaitSettled(3); err != nil {
			return err
		}
		clusters = append(clusters, c)
	}
	time.Sleep(settleTime)
	for _, c := range clusters {
		if err := b.printUseByRole(c); err != nil {
			return err
		}
		if n == 3 {
			if err := printSuspensions(c); err != nil {
				return err
			}
		}
	}
	return nil
}

// use is what some processes have used.
type use struct{ seconds, bytes, writes float64 }

func useOf(sidecars []*lab.Sidecar) (u use, err error) {
	for _, s := range sidecars {
		cpu, err := cpuTime(s.Cmd.Process.Pid)
		if err != nil {
			return u, err
		}
		io, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", s.Cmd.Process.Pid))
		if err != nil {
			return u, err
		}
		var read, written, reads, writes float64
		if _, err := fmt.Sscanf(string(io), "rchar: %g\nwchar: %g\nsyscr: %g\nsyscw: %g", &read, &written, &reads, &writes); err != nil {
			return u, err
		}
		u = use{u.seconds + cpu.Seconds(), u.bytes + read + written, u.writes + writes}
	}
	return u, nil
}

// printUseByRole prints the average use over six times -time. The traffic excludes gossip's UDP, and packet headers.
func (b *bench) printUseByRole(c *lab.Cluster) (err error) {
	byRole, before := map[string][]*lab.Sidecar{}, map[string]use{}
	for _, s := range c.Sidecars {
		view, err := s.Members()
		if err != nil {
			return err
		}
		self := view.Members[slices.IndexFunc(view.Members, func(m lab.Member) bool { return m.Self })]
		if self.Active {
			self.Role = "active"
		}
		byRole[self.Role] = append(byRole[self.Role], s)
	}
	for role, sidecars := range byRole {
		if before[role], err = useOf(sidecars); err != nil {
			return err
		}
	}
	period := 6 * b.duration
	time.Sleep(period)
	for role, u := range before {
		after, err := useOf(byRole[role])
		if err != nil {
			return err
		}
		per := period.Seconds() * float64(len(byRole[role]))
		row(c.Name+" "+role, "", fmt.Sprintf("%.1fm CPU", 1000*(after.seconds-u.seconds)/per),
			fmt.Sprintf("%.1f kB/s, %.0f writes/s", (after.bytes-u.bytes)/per/1000, (after.writes-u.writes)/per))
	}
	return nil
}

// printSuspensions prints how often a short suspension of the active sidecar causes an election.
func printSuspensions(c *lab.Cluster) error {
	const rounds = 10
	for _, pause := range []time.Duration{700 * time.Millisecond, 1200 * time.Millisecond} {
		elections := 0
		for range rounds {
			active, err := c.Active()
			if err != nil {
				return err
			}
			before, _ := active.Members()
			_ = active.Signal(syscall.SIGSTOP)
			time.Sleep(pause)
			_ = active.Signal(syscall.SIGCONT)
			time.Sleep(time.Second)
			if err := c.WaitSettled(3); err != nil {
				return err
			}
			if after, _ := active.Members(); after.Term != before.Term {
				elections++
			}
		}
		row(fmt.Sprint(c.Name, " suspended for ", pause), "", fmt.Sprint(elections, " of ", rounds), "elections")
	}
	return nil
}
