//go:build e2e

package proxy

import (
	"os/exec"
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var claimsUnknownTopic = regexp.MustCompile(`(?i)unknown.?topic|topic.* (does not exist|not available)|LEADER_NOT_AVAILABLE`)

// Clients that start while Kafka hangs, for topics that the sidecar has never seen, wait and then read everything.
func TestClientsStartedDuringUpstreamHangWaitForIt(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	all := rig.AllClients()
	delete(all, "kafka-python-2.0") // gives up on any broker that is silent for 2 s
	delete(all, "java-cooperative")
	delete(all, "franz-go-cooperative")
	kcat := all["kcat"]
	kcat.Command = func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
		cmd := rig.KcatDriver(t, subcommand, args...)
		cmd.Args = slices.DeleteFunc(cmd.Args, func(arg string) bool { return arg == "-E" }) // so it exits on any error
		return cmd
	}
	all["kcat"] = kcat
	groups := map[string]*rig.Group{}
	for name, c := range all {
		g := &rig.Group{Client: c, Addr: s.Addr(), Topic: rig.CreateTopic(t, k, "hang-"+name, rig.Partitions),
			GroupID: "hang-" + name, Produced: rig.BatchSize}
		g.Admin = rig.NewAdmin(t, s.Addr())
		rig.Produce(t, k.Addrs(), g.Topic, 0, rig.BatchSize)
		defer g.KillMembers()
		groups[name] = g
	}
	for _, c := range all {
		c.Command(t, "consume", "", "", "") // builds the driver now, not during the outage
	}
	known := rig.CreateTopic(t, k, "hang-known", 1)
	wait.NoError(t, func() error {
		return rig.DialRaw(t, s.Addr()).SimpleCommit("hang-known", known, 1)
	})
	rig.Check(t, rig.DialRaw(t, s.Addr()).SimpleCommit("hang-known", known, 2)) // Kafka hangs before it has this one

	rig.Check(t, k.Brokers[0].Signal(syscall.SIGSTOP))
	defer func() { _ = k.Brokers[0].Signal(syscall.SIGCONT) }()
	for _, g := range groups {
		g.A = g.Join(t)
	}
	metadata := func(topic string, timeout time.Duration) (kmsg.Response, error) {
		return rig.DialRaw(t, s.Addr()).RoundTrip(&kmsg.MetadataRequest{Version: 9,
			Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}, timeout)
	}
	cached, err := metadata(known, 20*time.Second) // returns when the sidecar has given up on the broker
	if rig.Check(t, err); len(cached.(*kmsg.MetadataResponse).Topics[0].Partitions) != 1 {
		t.Errorf("Metadata of a cached topic: %+v", cached)
	}
	if uncached, err := metadata("hang-kcat", 5*time.Second); err == nil {
		t.Errorf("Metadata of an uncached topic: %+v", uncached)
	}
	rig.Check(t, rig.ExerciseGroupInOutage(rig.DialRaw(t, s.Addr()), "hang-known", known))
	for name, g := range groups {
		if slices.ContainsFunc(g.A.Lines(), claimsUnknownTopic.MatchString) || !g.A.Alive() {
			t.Errorf("%s (alive: %v) during the outage:\n%s", name, g.A.Alive(), g.A.Tail(20))
		}
	}
	rig.Check(t, k.Brokers[0].Signal(syscall.SIGCONT))
	rig.RunPhase(t, "Kafka continues", groups, func(t *testing.T, g *rig.Group) { g.WaitConsumed(t) })
}
