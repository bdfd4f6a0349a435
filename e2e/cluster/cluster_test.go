//go:build e2e

package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The commands in docs/guides/clustering.md form one cluster. Only the ports and the upstream address are changed.
func TestThreeSidecarsFromTheGuideFormCluster(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	env, commands := guideCommands(t, k)
	if len(commands) != 3 {
		t.Fatalf("the guide starts %d sidecars, want 3", len(commands))
	}
	bin, err := lab.Binary()
	rig.Check(t, err)
	cwd := rig.TempDir(t, "readme")
	var started []*lab.Process
	for _, args := range commands {
		p, err := lab.StartProcess("sidecar", env, "env", append([]string{"--chdir=" + cwd, bin}, args...)...)
		rig.Check(t, err)
		started = append(started, p)
		t.Cleanup(func() {
			p.Kill()
			if t.Failed() {
				t.Logf("%v:\n%s", args, p.Tail(40))
			}
		})
	}
	flag := func(i int, name string) string {
		for j, a := range commands[i] {
			if a == name {
				return commands[i][j+1]
			}
		}
		return ""
	}
	for _, p := range started {
		_, err := p.WaitLine(0, func(l string) bool { return strings.Contains(l, `"msg":"ready"`) })
		rig.Check(t, err)
	}
	wait.NoError(t, func() error { // check as an operator would
		for i := range commands {
			out, err := lab.Run(nil, bin, "status", "--admin", flag(i, "--admin"))
			if err != nil {
				return err
			}
			if !strings.HasPrefix(out, "3 voters") || !strings.Contains(out, "active is") {
				return errors.New(out)
			}
		}
		return nil
	})
	out, err := lab.Run(nil, bin, "members", "--admin", flag(0, "--admin"))
	rig.Check(t, err)
	if strings.Count(out, "voter ") < 3 {
		t.Errorf("members:\n%s", out)
	}
	name := rig.CreateTopic(t, k, "readme", 1)
	rig.Check(t, rig.DialRaw(t, flag(0, "--listen")).SimpleCommit("readme", name, 7))
	for i := range commands {
		if got, err := rig.DialRaw(t, flag(i, "--listen")).Committed("readme", name); err != nil || got != 7 {
			t.Errorf("sidecar %d returned offset %d (%v), want 7", i, got, err)
		}
	}
}

// guideCommands returns the exported variables and each sidecar's arguments from the section "Three sidecars" of the
// clustering guide, with free ports substituted.
func guideCommands(t *testing.T, k *lab.Kafka) (env []string, commands [][]string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(rig.Paths(t).Root, "docs/guides/clustering.md"))
	rig.Check(t, err)
	_, section, found := strings.Cut(string(text), "\n## Three sidecars\n")
	if !found {
		t.Fatal("the clustering guide has no section \"Three sidecars\"")
	}
	section, _, _ = strings.Cut(section, "\n## ")
	ports := map[string]string{}
	section = regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllStringFunc(section, func(addr string) string {
		if ports[addr] == "" {
			base, err := loopback.Reserve(8) // leave space for the broker listeners
			rig.Check(t, err)
			ports[addr] = fmt.Sprintf("127.0.0.1:%d", base)
		}
		return ports[addr]
	})
	section = strings.ReplaceAll(section, "kafka:9092", k.Addrs())
	section = strings.ReplaceAll(section, "\\\n", " ")
	for line := range strings.SplitSeq(section, "\n") {
		line, indented := strings.CutPrefix(line, "    ")
		if rest, ok := strings.CutPrefix(line, "export "); ok && indented {
			env = append(env, strings.Fields(rest)...)
		}
		if rest, ok := strings.CutPrefix(line, "bin/offset-sidecar run "); ok && indented {
			commands = append(commands, strings.Fields("run "+strings.TrimSuffix(rest, "&")))
		}
	}
	return env, commands
}

// The sidecars restart with new addresses, and then with each other's addresses.
func TestSidecarsKeepIdentityWhenAddressesChange(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	name := rig.CreateTopic(t, k, "addresses", 1)
	rig.CommitEventually(t, c.Sidecars[0], "addresses", name, 1)
	restart := func(offset int64) {
		c.SetJoinAddrs()
		rig.Check(t, c.Up(3))
		rig.CheckOffsetEverywhere(t, c, "addresses", name, offset)
		rig.CommitEventually(t, c.Sidecars[1], "addresses", name, offset+1)
		rig.CheckOffsetEverywhere(t, c, "addresses", name, offset+1)
	}
	c.Kill()
	for _, s := range c.Sidecars {
		rig.Check(t, s.AssignPeerPorts())
	}
	restart(1)
	c.Kill()
	a, b := c.Sidecars[0], c.Sidecars[1]
	a.Gossip, a.Peer, b.Gossip, b.Peer = b.Gossip, b.Peer, a.Gossip, a.Peer
	restart(2)
	// Move one sidecar while the others are running and still know its old address.
	last := c.Sidecars[2]
	last.Kill()
	rig.Check(t, last.AssignPeerPorts())
	rig.Check(t, last.Up())
	rig.Check(t, c.WaitSettled(3))
	rig.CheckOffsetEverywhere(t, c, "addresses", name, 3)
}

// A sidecar that restarts with an empty data directory joins as a new member and replaces its former self as a voter.
func TestWipedSidecarRejoinsAsNewVoter(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	name := rig.CreateTopic(t, k, "wiped", 1)
	rig.CommitEventually(t, c.Sidecars[0], "wiped", name, 1)
	victim := rig.ActiveSidecar(t, c)
	victim.Kill()
	rig.CommitEventually(t, rig.RunningExcept(c, nil)[0], "wiped", name, 2)
	rig.Check(t, victim.Wipe())
	rig.Check(t, victim.Up())
	wait.NoError(t, func() error { // its former identity must be removed first
		m, err := victim.Members()
		if err == nil && !slices.ContainsFunc(m.Members, func(o lab.Member) bool { return o.Self && o.Role == "voter" }) {
			err = errors.New(m.Summary)
		}
		return err
	})
	rig.Check(t, c.WaitSettled(3))
	rig.CheckOffsetEverywhere(t, c, "wiped", name, 2)
	// It must have its own replica, so that it forms a majority with one other sidecar.
	rest := rig.RunningExcept(c, victim)
	rest[0].Kill()
	rig.CommitEventually(t, victim, "wiped", name, 3)
	rig.CheckOffsetEverywhere(t, c, "wiped", name, 3)
}

// Two sidecars report that they have no failover. Adding a third gives three voters.
func TestTwoSidecarsReportNoFailover(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewNamedCluster(t, "grows", k.Addrs(), 3, 2)
	third := c.Sidecars[2]
	c.Sidecars = c.Sidecars[:2]
	rig.Check(t, c.Up(1))
	wait.NoError(t, func() error {
		m, err := rig.ActiveSidecar(t, c).Members()
		for _, want := range []string{"1 voter", "1 standby", "two sidecars have no failover"} {
			if err == nil && !strings.Contains(m.Summary, want) {
				err = errors.New(m.Summary)
			}
		}
		return err
	})
	name := rig.CreateTopic(t, k, "grows", 1)
	rig.CommitEventually(t, c.Sidecars[0], "grows", name, 1)
	c.Sidecars = append(c.Sidecars, third)
	rig.Check(t, third.Up())
	rig.Check(t, c.WaitSettled(3))
	rig.CheckOffsetEverywhere(t, c, "grows", name, 1)
	// Two of them leave on SIGTERM, and the last continues alone.
	for len(c.Sidecars) > 1 {
		leaver := c.Sidecars[0]
		code, err := leaver.Terminate()
		rig.Check(t, err)
		if code != 0 {
			t.Errorf("exit status %d", code)
		}
		c.Sidecars = c.Sidecars[1:]
		rig.CommitEventually(t, c.Sidecars[0], "grows", name, int64(10-len(c.Sidecars)))
	}
	rig.Check(t, c.WaitSettled(1))
	rig.CheckOffsetEverywhere(t, c, "grows", name, 9)
}

// Two of three sidecars are lost for good. 'recover' reports which commits may be missing, the survivor continues
// alone, and new sidecars join it.
func TestRecoverRestoresClusterFromOneSurvivor(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	name := rig.CreateTopic(t, k, "recover", 1)
	rig.CommitEventually(t, c.Sidecars[0], "recover", name, 1)
	rig.CheckOffsetEverywhere(t, c, "recover", name, 1)
	c.Kill()
	last := c.Sidecars[2]
	bin, err := lab.Binary()
	rig.Check(t, err)
	out, err := lab.Run(nil, bin, "recover", "--data-dir", last.Dir)
	rig.Check(t, err)
	if !strings.Contains(out, "commits acknowledged after") || !strings.Contains(out, "Nothing was changed") {
		t.Errorf("%s", out)
	}
	_, err = lab.Run(nil, bin, "recover", "--data-dir", last.Dir, "--execute")
	rig.Check(t, err)
	for _, s := range c.Sidecars[:2] {
		rig.Check(t, s.Wipe())
	}
	rig.Check(t, last.Up())
	rig.CommitEventually(t, last, "recover", name, 2)
	rig.Check(t, c.Sidecars[0].Up())
	rig.Check(t, c.Sidecars[1].Up())
	rig.Check(t, c.WaitSettled(3))
	rig.CheckOffsetEverywhere(t, c, "recover", name, 2)
}

// With --bootstrap-arbiter upstream, exactly one of three sidecars bootstraps the cluster and the others join it.
// After all three lose their disks, their replacements do the same and resume from the mirrored offsets.
func TestUpstreamArbiterBootstrapsOneCluster(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewNamedCluster(t, "arbiter", k.Addrs(), 3, 0, "--bootstrap-arbiter", "upstream", "--mirror-every", "100ms")
	rig.Check(t, c.Up(3))
	name := rig.CreateTopic(t, k, "arbiter", 1)
	rig.CommitEventually(t, c.Sidecars[0], "arbiter", name, 1)
	rig.CheckOffsetEverywhere(t, c, "arbiter", name, 1)

	upstream, start := rig.NewAdmin(t, k.Addrs()), time.Now()
	rig.WaitAnyOffset(t, upstream, "arbiter")
	rig.WaitAnyOffset(t, upstream, "__offset_sidecar.arbiter") // records that the cluster exists
	t.Logf("everything was mirrored after %s", time.Since(start))
	terminate := func() {
		for _, s := range c.Sidecars {
			rig.Check(t, s.Signal(syscall.SIGTERM))
		}
		for _, s := range c.Sidecars {
			_, err := s.Wait()
			rig.Check(t, err)
		}
	}
	for _, all := range []struct {
		how string
		end func()
	}{{"killed", c.Kill}, {"asked to stop", terminate}} {
		all.end()
		for _, s := range c.Sidecars {
			rig.Check(t, s.Wipe())
			rig.Check(t, s.Up())
		}
		start = time.Now()
		wait.NoError(t, func() error {
			got, err := rig.DialRaw(t, c.Sidecars[0].Addr()).Committed("arbiter", name)
			if err == nil && got != 1 {
				t.Errorf("a new sidecar returned offset %d, want 1", got)
			}
			return err
		})
		rig.CheckOffsetEverywhere(t, c, "arbiter", name, 1)
		t.Logf("%s: the offsets were available %s after the last start", all.how, time.Since(start))
	}
}
