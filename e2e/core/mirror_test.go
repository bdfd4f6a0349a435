//go:build e2e

package core

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kadm"
)

// Consumers first read directly from Kafka and then through a sidecar. They read each record once, and their commits
// are mirrored.
func TestGroupResumesFromUpstreamOffsets(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	groups := map[string]*rig.Group{}
	for _, name := range []string{"franz-go", "java", "java-kip848", "kcat"} {
		g := &rig.Group{Client: rig.AllClients()[strings.TrimSuffix(name, "-kip848")], Addr: k.Addrs(),
			Topic: rig.CreateTopic(t, k, "moves-"+name, rig.Partitions), GroupID: "moves-" + name}
		if strings.HasSuffix(name, "-kip848") {
			g.Client.Mode = "kip848"
		}
		t.Cleanup(g.KillMembers)
		groups[name] = g
	}
	groups = rig.RunPhase(t, "direct", groups, func(t *testing.T, g *rig.Group) {
		g.Admin = rig.NewAdmin(t, g.Addr)
		g.A = g.Join(t)
		g.WaitAssigned(t, g.A)
		g.ProduceAndConsume(t, false)
		g.A.Leave(t)
	})
	rig.RunPhase(t, "through the sidecar", groups, func(t *testing.T, g *rig.Group) {
		g.Addr, g.Admin = s.Addr(), rig.NewAdmin(t, s.Addr())
		g.A = g.Join(t)
		g.ProduceAndConsume(t, false)
		rig.WaitCaughtUp(t, rig.NewAdmin(t, k.Addrs()), g.GroupID, g.Topic)
	})
}

// Commits, rewinds and deletions through the sidecar reach the upstream cluster, where Kafka's own tool sees them.
func TestCommitsAreMirrored(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	name := rig.CreateTopic(t, k, "mirrored", 1)
	local, upstream := rig.NewAdmin(t, s.Addr()), rig.NewAdmin(t, k.Addrs())
	r := rig.DialRaw(t, s.Addr())
	commit := func(offset int64) {
		t.Helper()
		rig.Check(t, r.SimpleCommit("mirrored", name, offset))
		rig.WaitOffset(t, upstream, "mirrored", name, offset)
	}
	commit(10)
	commit(20)
	commit(5) // a seek back

	out := rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", k.Addrs(), "--describe", "--group", "mirrored")
	if !slices.ContainsFunc(strings.Split(out, "\n"), func(l string) bool {
		return slices.Equal(strings.Fields(l)[:min(4, len(strings.Fields(l)))], []string{"mirrored", name, "0", "5"})
	}) {
		t.Errorf("kafka-consumer-groups does not show offset 5:\n%s", out)
	}

	deleted, err := local.DeleteOffsets(rig.Context(t), "mirrored", kadm.TopicsSet{name: {0: {}}})
	rig.Check(t, errors.Join(err, deleted.Error()))
	rig.WaitOffset(t, upstream, "mirrored", name, -1)
	commit(7)
	_, err = local.DeleteGroup(rig.Context(t), "mirrored")
	rig.Check(t, err)
	rig.WaitOffset(t, upstream, "mirrored", name, -1)
	commit(8)
}
