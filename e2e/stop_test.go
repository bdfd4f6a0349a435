//go:build e2e

package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kgo"
)

// TestConsumersAndSidecarStopAtOnce: all get SIGTERM at the same moment, as the containers of a pod do. What the consumers do
// then, a last commit and their leave, is kept, and none of them sees an error.
func TestConsumersAndSidecarStopAtOnce(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, "--max-drain", "20s")
	names := []string{"franz-go", "java", "kcat"}
	for _, name := range names {
		produce(t, s.Addr(), topic(t, k, "stop-"+name, 1), 0, batch)
	}
	// None commits before it is told to stop.
	java, err := lab.StartProcess("java", nil, "java", paths(t).Java(lab.Newest, "96m", "org.apache.kafka.tools.consumer.ConsoleConsumer",
		"--bootstrap-server", s.Addr(), "--topic", "stop-java", "--group", "java", "--from-beginning", "--command-property", "auto.commit.interval.ms=600000")...)
	check(t, err)
	defer java.Kill()
	kcat, err := lab.StartProcess("kcat", nil, "kcat", "-b", s.Addr(), "-G", "kcat", "-u", "-f", "%s\n", "-X", "auto.offset.reset=earliest", "-X", "auto.commit.interval.ms=600000", "stop-kcat")
	check(t, err)
	defer kcat.Kill()
	golang := franz(t, s.Addr(), kgo.ConsumerGroup("franz-go"), kgo.ConsumeTopics("stop-franz-go"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DisableAutoCommit())
	for n := 0; n < batch; {
		fetches := golang.PollFetches(within(t, 20*time.Second))
		check(t, fetches.Err())
		n += fetches.NumRecords()
	}
	last := fmt.Sprint("v", batch-1)
	marks := map[*lab.Process]int{}
	for _, p := range []*lab.Process{java, kcat} {
		_, err := p.Line(0, 20*time.Second, func(line string) bool { return line == last })
		check(t, err)
		marks[p] = p.Mark()
	}

	began := time.Now()
	for _, p := range []*lab.Process{s.Process, java, kcat} {
		check(t, p.Signal(syscall.SIGTERM))
	}
	if err := golang.CommitUncommittedOffsets(within(t, 10*time.Second)); err != nil {
		t.Errorf("franz-go's last commit: %v", err)
	}
	if err := golang.LeaveGroupContext(within(t, 10*time.Second)); err != nil {
		t.Errorf("franz-go's leave: %v", err)
	}
	golang.Close()
	for p, mark := range marks {
		_, err := p.Wait(20 * time.Second)
		check(t, err)
		for _, line := range p.Lines()[mark:] {
			if strings.Contains(line, "ERROR") || strings.Contains(line, "WARN") || strings.Contains(line, "ERR") {
				t.Errorf("%s: %s", p.Name, line)
			}
		}
	}
	clients := time.Since(began)
	code, err := s.Wait(20 * time.Second)
	check(t, err)
	if code != 0 {
		t.Errorf("the sidecar ended with %d", code)
	}
	t.Logf("the last client ended after %v, the sidecar after %v", clients, time.Since(began))

	check(t, s.Up())
	adm := admin(t, s.Addr())
	for _, name := range names {
		caughtUp(t, adm, name, "stop-"+name, 5*time.Second)
	}
	groups, err := adm.DescribeGroups(within(t, 5*time.Second), names...)
	check(t, err)
	for _, g := range groups {
		if g.State != "Empty" {
			t.Errorf("a member of %s has not left: %s", g.Group, g.State)
		}
	}
}

// beside starts a sidecar that runs a command.
func beside(t *testing.T, k *lab.Kafka, command ...string) *lab.Sidecar {
	t.Helper()
	s := newSidecar(t, k.Addrs(), append([]string{"--"}, command...)...)
	check(t, s.Start())
	return s
}

// ends waits for a process with this exit status.
func ends(t *testing.T, p *lab.Process, want int) {
	t.Helper()
	code, err := p.Wait(20 * time.Second)
	check(t, err)
	if code != want {
		t.Errorf("exit status %d, not %d:\n%s", code, want, p.Tail(20))
	}
}

// TestRunCommand: a consumer runs beside its sidecar, as one process to whoever starts it.
func TestRunCommand(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	name := topic(t, k, "command", 1)
	produce(t, k.Addrs(), name, 0, batch)
	last := fmt.Sprint("v", batch-1)

	t.Run("to its end", func(t *testing.T) {
		s := beside(t, k, "sh", "-c", `kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -C -e -u -t command`)
		ends(t, s.Process, 0)
		if !slices.Contains(s.Lines(), last) {
			t.Errorf("it has not read to the end:\n%s", s.Tail(20))
		}
	})
	t.Run("until SIGTERM", func(t *testing.T) { // which kcat gets first: its last commit is kept
		s := beside(t, k, "sh", "-c", `exec kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -G command -u -X auto.offset.reset=earliest -X auto.commit.interval.ms=600000 command`)
		_, err := s.Line(0, 20*time.Second, func(line string) bool { return line == last })
		check(t, err)
		check(t, s.Signal(syscall.SIGTERM))
		ends(t, s.Process, 0)
		s.Args = s.Args[:slices.Index(s.Args, "--")]
		check(t, s.Up())
		caughtUp(t, admin(t, s.Addr()), "command", name, 5*time.Second)
	})
	t.Run("with its status", func(t *testing.T) {
		ends(t, beside(t, k, "sh", "-c", "exit 7").Process, 7)
		ends(t, beside(t, k, "sh", "-c", "kill -9 $$").Process, 128+9)
		ends(t, beside(t, k, "no-such-command").Process, 127)
	})
	t.Run("with its signals", func(t *testing.T) {
		s := beside(t, k, "sh", "-c", `trap 'echo told; exit 5' USR1; echo runs; while :; do sleep 0.02; done`)
		_, err := s.Line(0, 20*time.Second, func(line string) bool { return line == "runs" })
		check(t, err)
		check(t, s.Signal(syscall.SIGUSR1))
		ends(t, s.Process, 5)
	})
	t.Run("as the first process of a container", func(t *testing.T) { // which inherits what others leave behind
		s := newSidecar(t, k.Addrs(), "--", "sh", "-c", `(sleep 0 &); until [ "$(ps -e -o ppid=,stat= | grep -c '^ *1 *Z')" = 0 ]; do sleep 0.02; done; echo "I am $$, child of $PPID"`)
		s.Command = func(cmd *exec.Cmd) {
			*cmd = *exec.Command("unshare", append([]string{"--pid", "--fork", "--mount-proc", "--kill-child"}, cmd.Args...)...)
		}
		check(t, s.Start())
		ends(t, s.Process, 0)
		if _, err := s.Line(0, time.Second, func(line string) bool { return strings.HasSuffix(line, "child of 1") }); err != nil {
			t.Error(err)
		}
	})
}
