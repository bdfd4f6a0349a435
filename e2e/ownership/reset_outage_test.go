//go:build e2e

package ownership

import (
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// assignConsumer returns a command that reads partition 0 from a group's offset, without joining the group. It prints
// lines that start with "read" and end with the offset.
type assignConsumer func(t *testing.T, addr, topic, group string) *exec.Cmd

// assignConsumers returns the libraries that can do that, by name.
func assignConsumers(outputTopic string) map[string]assignConsumer {
	all := map[string]assignConsumer{
		"kcat": func(_ *testing.T, addr, topic, group string) *exec.Cmd {
			return exec.Command("kcat", "-C", "-u", "-E", "-b", addr, "-t", topic, "-p", "0", "-m", "120",
				"-o", "stored", "-X", "group.id="+group, "-f", `read %o\n`)
		},
		"sarama": func(t *testing.T, addr, topic, group string) *exec.Cmd {
			return rig.AllClients()["sarama"].Command(t, "assign", addr, topic, group)
		},
	}
	for name, app := range rig.Apps() {
		all[name] = func(t *testing.T, addr, topic, group string) *exec.Cmd {
			return app.Command(t, "app", addr, topic, outputTopic, group, "assign", group, "0")
		}
	}
	for _, name := range []string{"kafka-python", "aiokafka"} {
		all[name] = func(t *testing.T, addr, topic, group string) *exec.Cmd {
			return rig.PythonScript("assign.py")(t, name, addr, topic, group)
		}
	}
	return all
}

// Groups of assign() consumers are reset from 100 to 10 in Kafka. Each library starts during an outage, waits for its
// end, and reads from 10.
func TestResetInKafkaIsKeptThroughAnOutage(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafka(t, lab.Newest)

	t.Run("suspended", func(t *testing.T) {
		checkResetIsKept(t, k, k.Addrs(), "suspended", 12*time.Second, func(down bool) {
			signal := syscall.SIGCONT
			if down {
				signal = syscall.SIGSTOP
			}
			rig.Check(t, k.Brokers[0].Signal(signal))
		})
	})

	// The clients get everything but their offsets, so they see the sidecar's retriable error many times.
	t.Run("loading", func(t *testing.T) {
		var loading atomic.Bool
		relay := &lab.Relay{OnResponse: func(e *lab.Exchange) error {
			if e.Key != kmsg.DescribeGroups || !loading.Load() {
				return nil
			}
			return e.EditResponse(func(r kmsg.Response) {
				r.(*kmsg.DescribeGroupsResponse).Groups[0].ErrorCode = kerr.CoordinatorLoadInProgress.Code
			})
		}}
		rig.Check(t, relay.Start(k.Addrs()))
		t.Cleanup(relay.Close)

		outage := 15 * time.Second
		if rig.Long {
			outage = 80 * time.Second // longer than the clients' default timeouts
		}
		checkResetIsKept(t, k, relay.Addr(), "loading", outage, loading.Store)
	})
}

func checkResetIsKept(t *testing.T, k *lab.Kafka, upstream, name string, outage time.Duration, setDown func(bool)) {
	admin := rig.NewAdmin(t, k.Addrs())
	topic := rig.CreateTopic(t, k, name, 1)
	rig.Produce(t, k.Addrs(), topic, 0, 110)
	s := rig.NewSidecar(t, upstream, "--cluster", name)
	rig.Check(t, s.Up())

	// The drivers are built first, or the groups could be released before the outage.
	commands := map[string]*exec.Cmd{}
	for library, command := range assignConsumers(rig.CreateTopic(t, k, name+"-output", 1)) {
		group := name + "-" + library
		commands[group] = command(t, s.Addr(), topic, group)
	}
	for group := range commands {
		rig.CommitEventually(t, s, group, topic, 100)
		rig.WaitOffset(t, admin, group, topic, 100)
		rig.SeedOffset(t, admin, topic, 10, group)
	}

	setDown(true)
	defer setDown(false)
	consumers := map[string]*lab.Process{}
	for group, command := range commands {
		consumer, err := lab.StartCommand(group, command)
		rig.Check(t, err)
		defer consumer.Kill()
		consumers[group] = consumer
	}
	time.Sleep(outage)
	setDown(false)

	rig.RunPhase(t, "Kafka is back", consumers, func(t *testing.T, consumer *lab.Process) {
		first, err := consumer.WaitLine(0, func(line string) bool { return strings.HasPrefix(line, "read ") })
		rig.Check(t, err)
		if !strings.HasSuffix(first, " 10") {
			t.Errorf("the consumer starts with %q, want offset 10", first)
		}
	})
}
