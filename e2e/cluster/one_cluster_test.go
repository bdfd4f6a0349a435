//go:build e2e

package cluster

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// pods are three sidecars with the flags of 'manifest'. Their topic and their group have the same name.
type pods struct {
	*lab.Cluster
	t     *testing.T
	kafka *lab.Kafka
	name  string
}

var podFlags = []string{"--bootstrap-arbiter", "upstream", "--auto-recover", "--namespace", "default"}

func newPods(t *testing.T, k *lab.Kafka, args ...string) *pods {
	name := rig.CreateTopic(t, k, fmt.Sprint("pods-", time.Now().UnixNano()), 1)
	args = append(args, podFlags...)
	return &pods{rig.NewNamedCluster(t, name, k.Addrs(), 3, 0, args...), t, k, name}
}

func (p *pods) commit(s *lab.Sidecar, offset int64) {
	p.t.Helper()
	rig.CommitEventually(p.t, s, p.name, p.name, offset)
}

func (p *pods) commitAndMirror(s *lab.Sidecar, offset int64) {
	p.t.Helper()
	p.commit(s, offset)
	rig.WaitOffset(p.t, rig.NewAdmin(p.t, p.kafka.Addrs()), p.name, p.name, offset)
}

// replace starts sidecars with empty disks.
func (p *pods) replace(sidecars ...*lab.Sidecar) {
	p.t.Helper()
	for _, s := range sidecars {
		rig.Check(p.t, s.Wipe())
		rig.Check(p.t, s.Up())
	}
}

func (p *pods) waitForOneCluster(offset int64) {
	p.t.Helper()
	start := time.Now()
	rig.Check(p.t, p.WaitSettled(3))
	rig.CheckOffsetEverywhere(p.t, p.Cluster, p.name, p.name, offset)
	p.t.Logf("one cluster of three voters after %v", time.Since(start))
}

func waitSummary(t *testing.T, s *lab.Sidecar, want string) {
	t.Helper()
	wait.NoError(t, func() error {
		seen, err := s.Members()
		if err == nil && !strings.Contains(seen.Summary, want) {
			err = fmt.Errorf("the status is %q, want %q", seen.Summary, want)
		}
		return err
	})
}

func waitLogged(t *testing.T, s *lab.Sidecar, text string) {
	t.Helper()
	_, err := s.WaitLine(0, func(line string) bool { return strings.Contains(line, text) })
	rig.Check(t, err)
}

// The disk has missed a rewind and a pause, which Kafka has by the time that their commands return.
func TestLaggingDiskReturnsBeforeReplacements(t *testing.T) {
	t.Parallel()
	p := newPods(t, rig.SharedKafka(t, lab.Newest), "--mirror-every", "1h")
	rig.Check(t, p.Up(3))
	rig.Produce(t, p.kafka.Addrs(), p.name, 0, 10)
	groups := func(args ...string) {
		out, err := rig.TryCLI(t, append(append([]string{"groups"}, args...), "--execute", "--bootstrap", p.Sidecars[1].Addr())...)
		if err != nil || strings.Contains(out, "warning") {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
	}
	rig.ConsumeRange(t, p.Sidecars[0].Addr(), p.name, 0, 10)
	p.Sidecars[0].Kill()
	groups("pause", p.name)
	groups("seek", p.name, "--topic", p.name, "--to", "2")
	p.Kill()
	rig.Check(t, p.Sidecars[0].Up())
	p.replace(p.Sidecars[1:]...)
	p.waitForOneCluster(2)
	waitLogged(t, p.Sidecars[0], "recovering from the local replica")
	waitLogged(t, p.Sidecars[0], "group is still paused")
}

// returnAfterReplacements kills the pods, and restarts the first once replacements of the others have committed 2.
func (p *pods) returnAfterReplacements(meanwhile func(old *lab.Sidecar)) (old *lab.Sidecar) {
	old = p.Sidecars[0]
	rig.Check(p.t, p.Up(3))
	p.commit(old, 1)
	p.Kill()
	meanwhile(old)
	p.replace(p.Sidecars[1:]...)
	p.commit(p.Sidecars[1], 2)
	rig.Check(p.t, old.Up())
	return old
}

func TestDiskReturnsAfterReplacements(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t, podFlags...)
	p := newPods(t, rig.SharedKafka(t, lab.Newest))
	p.returnAfterReplacements(func(*lab.Sidecar) {})
	p.waitForOneCluster(2)
}

func TestPrivateOffsetsStayApart(t *testing.T) {
	t.Parallel()
	const apart = "to keep its private offsets"
	t.Run("import", func(t *testing.T) {
		t.Parallel()
		p := newPods(t, rig.SharedKafka(t, lab.Newest), "--upstream-offsets", "import")
		waitSummary(t, p.returnAfterReplacements(func(*lab.Sidecar) {}), apart)
	})
	t.Run("denied", func(t *testing.T) {
		t.Parallel()
		p := newPods(t, rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{
			"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"allow.everyone.if.no.acl.found": "true",
		}}), "--require-import=false") // or the group is refused
		rig.DenyGroup(t, p.kafka, p.name, kadm.OpRead)
		waitSummary(t, p.returnAfterReplacements(func(*lab.Sidecar) {}), apart)
	})
}

// The others contact the sidecar, and it has saved their addresses, but its own --join does not lead to them.
func TestUnrelatedClustersWithTheSameNameStayApart(t *testing.T) {
	t.Parallel()
	p := newPods(t, rig.SharedKafka(t, lab.Newest))
	old := p.returnAfterReplacements(func(old *lab.Sidecar) { old.Join = old.Gossip })
	waitLogged(t, old, "no active sidecar, still waiting")
	waitSummary(t, old, "is in use by")
	if strings.Contains(strings.Join(old.Lines(), "\n"), "rejoining") {
		t.Error("the sidecar has quarantined its data")
	}
}

func TestSuspendedFirstSidecarJoinsTheOthers(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t, podFlags...)
	for _, moment := range []string{"bootstrapping a new cluster", "coordinator is active"} {
		t.Run(moment, func(t *testing.T) {
			t.Parallel()
			p := newPods(t, rig.SharedKafka(t, lab.Newest))
			first := p.Sidecars[0]
			rig.Check(t, first.Up())
			waitLogged(t, first, moment)
			rig.Check(t, first.Signal(syscall.SIGSTOP))
			p.replace(p.Sidecars[1:]...)
			p.commit(p.Sidecars[1], 2)
			rig.Check(t, first.Signal(syscall.SIGCONT))
			p.waitForOneCluster(2)
		})
	}
}

// A survivor of either version recovers, and the lost sidecars of the other version return and join it.
func TestRecoveryInMixedCluster(t *testing.T) {
	t.Parallel()
	p, binary := newPods(t, rig.SharedKafka(t, lab.Newest)), rig.BuildVersion(t, rig.VersionLatest)
	older, newer := p.Sidecars[0], p.Sidecars[1]
	older.Command = func(cmd *exec.Cmd) { cmd.Path = binary }
	rig.Check(t, older.Up())
	rig.Produce(t, p.kafka.Addrs(), p.name, 0, 10)
	p.commit(older, 9)

	_, err := rig.TryCLI(t, "groups", "seek", p.name, "--topic", p.name, "--to", "2", "--execute", "--bootstrap", older.Addr())
	rig.Check(t, err)

	p.replace(p.Sidecars[1:]...)
	p.waitForOneCluster(2)
	rig.WaitAnyOffset(t, rig.NewAdmin(t, p.kafka.Addrs()), "__offset_sidecar."+p.name+".default")
	for i, survivor := range []*lab.Sidecar{older, newer} {
		lost := rig.RunningExcept(p.Cluster, survivor)
		for _, s := range lost {
			s.Kill()
		}
		waitLogged(t, survivor, "recovering from the local replica")
		rig.ActiveSidecar(t, p.Cluster)
		p.commitAndMirror(survivor, int64(3+i))
		for _, s := range lost {
			rig.Check(t, s.Up())
		}
		p.waitForOneCluster(int64(3 + i))
	}
}

// All sidecars are killed, and the one that restarts recovers the cluster. Its consumer has run throughout.
func TestRecoveryKeepsLiveMemberAndExpiresDeadOne(t *testing.T) {
	t.Parallel()
	p := newPods(t, rig.SharedKafka(t, lab.Newest))
	rig.Check(t, p.Up(3))
	client := rig.AllClients()["franz-go"].WithMode("cooperative", "E2E_SESSION_MS=45000")
	g := rig.NewTrackedGroup(t, p.kafka, client, p.Sidecars[0].Addr(), p.name+"-members")
	g.A, g.B = g.Join(t), g.JoinAs(t, client, p.Sidecars[1].Addr())
	g.WaitAssigned(t, g.A, g.B)
	member, killedAt := strings.Fields(rig.MemberIdentity(t, g.A))[1], time.Now()
	p.Kill()
	g.Interrupt(t, g.B, syscall.SIGKILL)
	rig.Check(t, p.Sidecars[0].Up())
	g.WaitAssigned(t, g.A)
	t.Logf("the dead member's partitions moved after %v", time.Since(killedAt))
	if now := strings.Fields(rig.MemberIdentity(t, g.A))[1]; now != member {
		t.Errorf("the live member was %s, and is now %s", member, now)
	}
}
