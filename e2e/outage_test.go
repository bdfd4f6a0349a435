//go:build e2e

package e2e

import (
	"os/exec"
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var claimsUnknownTopic = regexp.MustCompile(`(?i)unknown.?topic|topic.* (does not exist|not available)|LEADER_NOT_AVAILABLE`)

// Clients that start while Kafka hangs, for topics that the sidecar has never seen, wait and then read everything.
func TestClientsStartedDuringUpstreamHangWaitForIt(t *testing.T) {
	t.Parallel()
	k := ownKafka(t, lab.Newest)
	s := startSidecar(t, k)
	all := allClients()
	delete(all, "kafka-python-2.0") // gives up on any broker that is silent for 2 s
	delete(all, "java-cooperative")
	delete(all, "franz-go-cooperative")
	kcat := all["kcat"]
	kcat.command = func(t *testing.T, subcommand string, args ...string) *exec.Cmd {
		cmd := kcatDriver(t, subcommand, args...)
		cmd.Args = slices.DeleteFunc(cmd.Args, func(arg string) bool { return arg == "-E" }) // so it exits on any error
		return cmd
	}
	all["kcat"] = kcat
	groups := map[string]*testGroup{}
	for name, c := range all {
		g := &testGroup{client: c, addr: s.Addr(), topic: createTopic(t, k, "hang-"+name, partitions),
			group: "hang-" + name, produced: batchSize}
		g.adm = newAdmin(t, s.Addr())
		produce(t, k.Addrs(), g.topic, 0, batchSize)
		defer g.killMembers()
		groups[name] = g
	}
	_, err := builtDrivers() // not during the outage
	check(t, err)
	known := createTopic(t, k, "hang-known", 1)
	wait.NoError(t, func() error {
		return dialRaw(t, s.Addr()).simpleCommit("hang-known", known, 1)
	})

	check(t, k.Brokers[0].Signal(syscall.SIGSTOP))
	defer func() { _ = k.Brokers[0].Signal(syscall.SIGCONT) }()
	for _, g := range groups {
		g.a = g.join(t)
	}
	metadata := func(topic string, timeout time.Duration) (kmsg.Response, error) {
		return dialRaw(t, s.Addr()).roundTrip(&kmsg.MetadataRequest{Version: 9,
			Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}, timeout)
	}
	cached, err := metadata(known, 20*time.Second) // returns when the sidecar has given up on the broker
	if check(t, err); len(cached.(*kmsg.MetadataResponse).Topics[0].Partitions) != 1 {
		t.Errorf("Metadata of a cached topic: %+v", cached)
	}
	if uncached, err := metadata("hang-kcat", 5*time.Second); err == nil {
		t.Errorf("Metadata of an uncached topic: %+v", uncached)
	}
	check(t, exerciseGroup(dialRaw(t, s.Addr()), "hang-known", known))
	for name, g := range groups {
		if slices.ContainsFunc(g.a.Lines(), claimsUnknownTopic.MatchString) || !g.a.Alive() {
			t.Errorf("%s (alive: %v) during the outage:\n%s", name, g.a.Alive(), g.a.Tail(20))
		}
	}
	check(t, k.Brokers[0].Signal(syscall.SIGCONT))
	runPhase(t, "Kafka continues", groups, func(t *testing.T, g *testGroup) { g.waitConsumed(t) })
}
