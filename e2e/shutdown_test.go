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

// The consumers and the sidecar get SIGTERM at the same moment, as the containers of a pod do. The consumers' final
// commits and LeaveGroup requests succeed and are persisted.
func TestLastCommitIsKeptWhenPodShutsDown(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--max-drain", "1h")
	names := []string{"franz-go", "java", "kcat"}
	for _, name := range names {
		produce(t, s.Addr(), createTopic(t, k, "stop-"+name, 1), 0, batchSize)
	}
	// No consumer commits before it is stopped.
	java, err := lab.StartProcess("java", nil, "java",
		labPaths(t).Java(lab.Newest, "96m", "org.apache.kafka.tools.consumer.ConsoleConsumer",
			"--bootstrap-server", s.Addr(), "--topic", "stop-java", "--group", "java",
			"--from-beginning", "--command-property", "auto.commit.interval.ms=600000")...)
	check(t, err)
	defer java.Kill()
	kcat, err := lab.StartProcess("kcat", nil, "kcat", "-b", s.Addr(), "-G", "kcat", "-u", "-f", "%s\n",
		"-X", "auto.offset.reset=earliest", "-X", "auto.commit.interval.ms=600000", "stop-kcat")
	check(t, err)
	defer kcat.Kill()
	franzConsumer := newClient(t, s.Addr(), kgo.ConsumerGroup("franz-go"), kgo.ConsumeTopics("stop-franz-go"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DisableAutoCommit())
	for n := 0; n < batchSize; {
		fetches := franzConsumer.PollFetches(waitContext(t))
		check(t, fetches.Err())
		n += fetches.NumRecords()
	}
	last := fmt.Sprint("v", batchSize-1)
	marks := map[*lab.Process]int{}
	for _, p := range []*lab.Process{java, kcat} {
		_, err := p.WaitLine(0, func(line string) bool { return line == last })
		check(t, err)
		marks[p] = p.Mark()
	}

	start := time.Now()
	for _, p := range []*lab.Process{s.Process, java, kcat} {
		check(t, p.Signal(syscall.SIGTERM))
	}
	if err := franzConsumer.CommitUncommittedOffsets(waitContext(t)); err != nil {
		t.Errorf("franz-go's last commit: %v", err)
	}
	if err := franzConsumer.LeaveGroupContext(waitContext(t)); err != nil {
		t.Errorf("franz-go's leave: %v", err)
	}
	franzConsumer.Close()
	for p, mark := range marks {
		_, err := p.Wait()
		check(t, err)
		for _, line := range p.Lines()[mark:] {
			if strings.Contains(line, "ERROR") || strings.Contains(line, "WARN") || strings.Contains(line, "ERR") {
				t.Errorf("%s: %s", p.Name, line)
			}
		}
	}
	clientsTook := time.Since(start)
	code, err := s.Wait()
	check(t, err)
	if code != 0 {
		t.Errorf("the sidecar exited with status %d", code)
	}
	t.Logf("the last client exited after %v, the sidecar after %v", clientsTook, time.Since(start))

	check(t, s.Up())
	adm := newAdmin(t, s.Addr())
	for _, name := range names {
		waitCaughtUp(t, adm, name, "stop-"+name)
	}
	groups, err := adm.DescribeGroups(waitContext(t), names...)
	check(t, err)
	for _, g := range groups {
		if g.State != "Empty" {
			t.Errorf("a member of %s has not left: %s", g.Group, g.State)
		}
	}
}

// startWithChild starts 'offset-sidecar run -- command'.
func startWithChild(t *testing.T, k *lab.Kafka, command ...string) *lab.Sidecar {
	t.Helper()
	s := newSidecar(t, k.Addrs(), append([]string{"--"}, command...)...)
	check(t, s.Start())
	return s
}

// expectExit waits for a process to exit and checks its status.
func expectExit(t *testing.T, p *lab.Process, want int) {
	t.Helper()
	code, err := p.Wait()
	check(t, err)
	if code != want {
		t.Errorf("exit status %d, want %d:\n%s", code, want, p.Tail(20))
	}
}

// With 'run -- COMMAND', the sidecar and its consumer behave like a single process.
func TestRunSupervisesChildCommand(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	name := createTopic(t, k, "command", 1)
	produce(t, k.Addrs(), name, 0, batchSize)
	last := fmt.Sprint("v", batchSize-1)

	t.Run("exits with the child", func(t *testing.T) {
		s := startWithChild(t, k, "sh", "-c", `kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -C -e -u -t command`)
		expectExit(t, s.Process, 0)
		if !slices.Contains(s.Lines(), last) {
			t.Errorf("the child did not read the last record:\n%s", s.Tail(20))
		}
	})
	t.Run("stops on SIGTERM", func(t *testing.T) { // kcat gets it first, so its last commit is kept
		s := startWithChild(t, k, "sh", "-c", `exec kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -G command -u -X auto.offset.reset=earliest -X auto.commit.interval.ms=600000 command`)
		_, err := s.WaitLine(0, func(line string) bool { return line == last })
		check(t, err)
		check(t, s.Signal(syscall.SIGTERM))
		expectExit(t, s.Process, 0)
		s.Args = s.Args[:slices.Index(s.Args, "--")]
		check(t, s.Up())
		waitCaughtUp(t, newAdmin(t, s.Addr()), "command", name)
	})
	t.Run("returns the child's exit status", func(t *testing.T) {
		expectExit(t, startWithChild(t, k, "sh", "-c", "exit 7").Process, 7)
		expectExit(t, startWithChild(t, k, "sh", "-c", "kill -9 $$").Process, 128+9)
		expectExit(t, startWithChild(t, k, "no-such-command").Process, 127)
	})
	t.Run("forwards signals", func(t *testing.T) {
		s := startWithChild(t, k, "sh", "-c", `trap 'echo told; exit 5' USR1; echo runs; while :; do sleep 0.02; done`)
		_, err := s.WaitLine(0, func(line string) bool { return line == "runs" })
		check(t, err)
		check(t, s.Signal(syscall.SIGUSR1))
		expectExit(t, s.Process, 5)
	})
	t.Run("does not pass on the sidecar's timer slack", func(t *testing.T) {
		// The thread that starts the child lowers its own slack for a moment, so report the highest of all threads.
		s := startWithChild(t, k, "sh", "-c", `echo slack \
			$(for id in $(ls /proc/$PPID/task); do cat /proc/$id/timerslack_ns; done | sort -n | tail -1) \
			$(cat /proc/self/timerslack_ns)`)
		expectExit(t, s.Process, 0)
		if !slices.Contains(s.Lines(), "slack 500000 50000") {
			t.Errorf("want 500 µs for the sidecar and 50 µs for the child:\n%s", s.Tail(20))
		}
	})
	t.Run("reaps orphans as PID 1", func(t *testing.T) { // as in a container
		s := newSidecar(t, k.Addrs(), "--", "sh",
			"-c", `(sleep 0 &); until [ "$(ps -e -o ppid=,stat= | grep -c '^ *1 *Z')" = 0 ]; do sleep 0.02; done; echo "I am $$, child of $PPID"`)
		s.Command = func(cmd *exec.Cmd) {
			*cmd = *exec.Command("unshare", append([]string{"--pid", "--fork", "--mount-proc", "--kill-child"},
				cmd.Args...)...)
		}
		check(t, s.Start())
		expectExit(t, s.Process, 0)
		if _, err := s.WaitLine(0, func(line string) bool { return strings.HasSuffix(line, "child of 1") }); err != nil {
			t.Error(err)
		}
	})
}
