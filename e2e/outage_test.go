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
	"github.com/twmb/franz-go/pkg/kmsg"
)

var claimsUnknownTopic = regexp.MustCompile(`(?i)unknown.?topic|topic.* (does not exist|not available)|LEADER_NOT_AVAILABLE`)

// Clients that start while Kafka hangs, for topics that the sidecar has never seen, wait and then read everything.
func TestClientsThatStartWhileKafkaHangsWaitForIt(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k)
	all := clients()
	delete(all, "kafka-python-2.0") // gives up on any broker that is silent for 2 s
	delete(all, "java-cooperative")
	delete(all, "franz-go-cooperative")
	kcat := all["kcat"]
	kcat.command = func(t *testing.T, verb string, args ...string) *exec.Cmd {
		cmd := kcatDriver(t, verb, args...)
		cmd.Args = slices.DeleteFunc(cmd.Args, func(arg string) bool { return arg == "-E" }) // so it exits on any error
		return cmd
	}
	all["kcat"] = kcat
	lives := map[string]*life{}
	for name, c := range all {
		l := &life{client: c, addr: s.Addr(), topic: topic(t, k, "hang-"+name, partitions), group: "hang-" + name, produced: batch}
		l.adm = admin(t, s.Addr())
		produce(t, k.Addrs(), l.topic, 0, batch)
		defer l.end()
		lives[name] = l
	}
	_, err := builtDrivers() // not during the outage
	check(t, err)
	known := topic(t, k, "hang-known", 1)
	check(t, lab.Eventually(30*time.Second, func() error { return dialRaw(t, s.Addr()).simpleCommit("hang-known", known, 1) }))

	check(t, k.Brokers[0].Signal(syscall.SIGSTOP))
	defer func() { _ = k.Brokers[0].Signal(syscall.SIGCONT) }()
	for _, l := range lives {
		l.a = l.join(t)
	}
	metadata := func(topic string, within time.Duration) (kmsg.Response, error) {
		return dialRaw(t, s.Addr()).ask(&kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}, within)
	}
	cached, err := metadata(known, 20*time.Second) // returns when the sidecar has given up on the broker
	if check(t, err); len(cached.(*kmsg.MetadataResponse).Topics[0].Partitions) != 1 {
		t.Errorf("Metadata of a cached topic: %+v", cached)
	}
	if uncached, err := metadata("hang-kcat", 5*time.Second); err == nil {
		t.Errorf("Metadata of an uncached topic: %+v", uncached)
	}
	check(t, groupCalls(dialRaw(t, s.Addr()), "hang-known", known))
	for name, l := range lives {
		if slices.ContainsFunc(l.a.Lines(), claimsUnknownTopic.MatchString) || !l.a.Alive() {
			t.Errorf("%s (alive: %v) during the outage:\n%s", name, l.a.Alive(), l.a.Tail(20))
		}
	}
	check(t, k.Brokers[0].Signal(syscall.SIGCONT))
	together(t, "Kafka continues", lives, func(t *testing.T, l *life) { l.settled(t) })
}
