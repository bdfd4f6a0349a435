//go:build e2e

package migration

import (
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A KIP-848 group stays with the upstream cluster while its members switch to a sidecar. It is then adopted, mirrored
// and handed over. No member exits and no record is skipped.
func TestKIP848GroupMigratesWhileConsuming(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, slices.Concat(rig.FastMirrorFlags, rig.LongSessionFlags)...)
	upstream := rig.NewAdmin(t, k.Addrs())
	rig.RunPhase(t, "migrate", rig.NewTrackedGroups(t, k, rig.KIP848Clients(), k.Addrs(), "consumer-moves"),
		func(t *testing.T, g *rig.TrackedGroup) {
			g.A = g.Join(t)
			g.ProduceAndConsume(t, false)
			g.B = g.JoinAs(t, g.Client, s.Addr())
			g.WaitStable(t, "consumer", g.A, g.B) // according to the upstream coordinator
			g.ProduceAndConsume(t, false)

			g.ProduceDuring(t, k, func() {
				binary, err := lab.Binary()
				rig.Check(t, err)
				adopt := rig.StartBackground(t, "adopt",
					exec.Command(binary, "adopt", g.GroupID, "--execute", "--bootstrap", s.Addr()))
				_, err = adopt.WaitLine(0, func(line string) bool { return strings.Contains(line, "waiting for") })
				rig.Check(t, err)
				g.A.Leave(t) // the last direct consumer
				g.A = g.JoinAs(t, rig.KIP848Clients()["franz-go"], s.Addr())
				rig.ExpectExit(t, adopt, 0)
				g.ConnectTo(t, s.Addr())
				g.WaitStable(t, "consumer", g.A, g.B)
			})
			rig.WaitClaimed(t, upstream, g.GroupID, rig.ClusterName(t), s)
			rig.WaitCaughtUp(t, upstream, g.GroupID, g.Topic)

			g.ProduceDuring(t, k, func() {
				rig.RunCLI(t, []string{"handover", g.GroupID, "--execute", "--bootstrap", s.Addr()})
				g.ConnectTo(t, k.Addrs())
				g.WaitStable(t, "consumer", g.A, g.B)
			})
		})
}

// A failover resends a relayed join whose response was lost. Kafka alone would reject a static member's second join with
// an error that is fatal to clients.
func TestRelayedStaticJoinCanBeRepeated(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "passthrough")
	topic := rig.CreateTopic(t, k, "repeated-join", 1)
	rig.SeedOffset(t, rig.NewAdmin(t, k.Addrs()), topic, 0, "repeated-join-first") // creates __consumer_offsets
	join := func(member string) error {
		req := rig.JoiningHeartbeat("repeated-join", member, topic)
		req.InstanceID = new("pod-0")
		_, err := rig.SendConsumerHeartbeat(t, s.Addr(), req)
		return err
	}
	wait.NoError(t, func() error { return join("one") })
	rig.Check(t, join("one"))
	if err := join("two"); !errors.Is(err, kerr.UnreleasedInstanceID) {
		t.Errorf("another member with the same instance id got %v, want UNRELEASED_INSTANCE_ID", err)
	}
}
