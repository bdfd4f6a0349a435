//go:build e2e

package operations

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The consumers and the sidecar get SIGTERM at the same moment, as the containers of a pod do. The consumers' final
// commits and LeaveGroup requests succeed and are persisted.
func TestLastCommitIsKeptWhenPodShutsDown(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--max-drain", "1h")
	names := []string{"franz-go", "java", "kcat"}
	for _, name := range names {
		rig.Produce(t, s.Addr(), rig.CreateTopic(t, k, "stop-"+name, 1), 0, rig.BatchSize)
	}
	// No consumer commits before it is stopped.
	java, err := lab.StartProcess("java", nil, "java",
		rig.Paths(t).Java(lab.Newest, "96m", "org.apache.kafka.tools.consumer.ConsoleConsumer",
			"--bootstrap-server", s.Addr(), "--topic", "stop-java", "--group", "java",
			"--from-beginning", "--command-property", "auto.commit.interval.ms=600000")...)
	rig.Check(t, err)
	defer java.Kill()
	kcat, err := lab.StartProcess("kcat", nil, "kcat", "-b", s.Addr(), "-G", "kcat", "-u", "-f", "%s\n",
		"-X", "auto.offset.reset=earliest", "-X", "auto.commit.interval.ms=600000", "stop-kcat")
	rig.Check(t, err)
	defer kcat.Kill()
	franzConsumer := rig.NewClient(t, s.Addr(), kgo.ConsumerGroup("franz-go"), kgo.ConsumeTopics("stop-franz-go"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DisableAutoCommit())
	for n := 0; n < rig.BatchSize; {
		fetches := franzConsumer.PollFetches(rig.Context(t))
		rig.Check(t, fetches.Err())
		n += fetches.NumRecords()
	}
	last := fmt.Sprint("v", rig.BatchSize-1)
	marks := map[*lab.Process]int{}
	for _, p := range []*lab.Process{java, kcat} {
		_, err := p.WaitLine(0, func(line string) bool { return line == last })
		rig.Check(t, err)
		marks[p] = p.Mark()
	}

	start := time.Now()
	for _, p := range []*lab.Process{s.Process, java, kcat} {
		rig.Check(t, p.Signal(syscall.SIGTERM))
	}
	if err := franzConsumer.CommitUncommittedOffsets(rig.Context(t)); err != nil {
		t.Errorf("franz-go's last commit: %v", err)
	}
	if err := franzConsumer.LeaveGroupContext(rig.Context(t)); err != nil {
		t.Errorf("franz-go's leave: %v", err)
	}
	franzConsumer.Close()
	for p, mark := range marks {
		_, err := p.Wait()
		rig.Check(t, err)
		for _, line := range p.Lines()[mark:] {
			if strings.Contains(line, "ERROR") || strings.Contains(line, "WARN") || strings.Contains(line, "ERR") {
				t.Errorf("%s: %s", p.Name, line)
			}
		}
	}
	clientsTook := time.Since(start)
	code, err := s.Wait()
	rig.Check(t, err)
	if code != 0 {
		t.Errorf("the sidecar exited with status %d", code)
	}
	t.Logf("the last client exited after %v, the sidecar after %v", clientsTook, time.Since(start))

	rig.Check(t, s.Up())
	adm := rig.NewAdmin(t, s.Addr())
	for _, name := range names {
		rig.WaitCaughtUp(t, adm, name, "stop-"+name)
	}
	groups, err := adm.DescribeGroups(rig.Context(t), names...)
	rig.Check(t, err)
	for _, g := range groups {
		if g.State != "Empty" {
			t.Errorf("a member of %s has not left: %s", g.Group, g.State)
		}
	}
}

// startWithChild starts 'offset-sidecar run -- command'.
func startWithChild(t *testing.T, k *lab.Kafka, command ...string) *lab.Sidecar {
	t.Helper()
	s := rig.NewSidecar(t, k.Addrs(), append([]string{"--"}, command...)...)
	rig.Check(t, s.Start())
	return s
}

// With 'run -- COMMAND', the sidecar and its consumer behave like a single process.
func TestRunSupervisesChildCommand(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "command", 1)
	rig.Produce(t, k.Addrs(), name, 0, rig.BatchSize)
	last := fmt.Sprint("v", rig.BatchSize-1)

	t.Run("exits with the child", func(t *testing.T) {
		s := startWithChild(t, k, "sh", "-c", `kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -C -e -u -t command`)
		rig.ExpectExit(t, s.Process, 0)
		if !slices.Contains(s.Lines(), last) {
			t.Errorf("the child did not read the last record:\n%s", s.Tail(20))
		}
	})
	t.Run("stops on SIGTERM", func(t *testing.T) { // kcat gets it first, so its last commit is kept
		s := startWithChild(t, k, "sh", "-c", `exec kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -G command -u -X auto.offset.reset=earliest -X auto.commit.interval.ms=600000 command`)
		_, err := s.WaitLine(0, func(line string) bool { return line == last })
		rig.Check(t, err)
		rig.Check(t, s.Signal(syscall.SIGTERM))
		rig.ExpectExit(t, s.Process, 0)
		s.Args = s.Args[:slices.Index(s.Args, "--")]
		rig.Check(t, s.Up())
		rig.WaitCaughtUp(t, rig.NewAdmin(t, s.Addr()), "command", name)
	})
	t.Run("returns the child's exit status", func(t *testing.T) {
		rig.ExpectExit(t, startWithChild(t, k, "sh", "-c", "exit 7").Process, 7)
		rig.ExpectExit(t, startWithChild(t, k, "sh", "-c", "kill -9 $$").Process, 128+9)
		rig.ExpectExit(t, startWithChild(t, k, "no-such-command").Process, 127)
	})
	t.Run("forwards signals", func(t *testing.T) {
		s := startWithChild(t, k, "sh", "-c", `trap 'echo told; exit 5' USR1; echo runs; while :; do sleep 0.02; done`)
		_, err := s.WaitLine(0, func(line string) bool { return line == "runs" })
		rig.Check(t, err)
		rig.Check(t, s.Signal(syscall.SIGUSR1))
		rig.ExpectExit(t, s.Process, 5)
	})
	t.Run("reaps orphans as PID 1", func(t *testing.T) { // as in a container
		s := rig.NewSidecar(t, k.Addrs(), "--", "sh",
			"-c", `(sleep 0 &); until [ "$(ps -e -o ppid=,stat= | grep -c '^ *1 *Z')" = 0 ]; do sleep 0.02; done; echo "I am $$, child of $PPID"`)
		s.Command = func(cmd *exec.Cmd) {
			*cmd = *exec.Command("unshare", append([]string{"--pid", "--fork", "--mount-proc", "--kill-child"},
				cmd.Args...)...)
		}
		rig.Check(t, s.Start())
		rig.ExpectExit(t, s.Process, 0)
		if _, err := s.WaitLine(0, func(line string) bool { return strings.HasSuffix(line, "child of 1") }); err != nil {
			t.Error(err)
		}
	})
}

// After SIGTERM a consumer can still read, commit and leave. The sidecar exits when its last client disconnects.
func TestSidecarServesClientsWhileDraining(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--max-drain", "1h")
	g := &rig.Group{Client: rig.AllClients()["franz-go"], Addr: s.Addr(),
		Topic:   rig.CreateTopic(t, k, "drain", rig.Partitions),
		GroupID: "drain", Admin: rig.NewAdmin(t, k.Addrs())}
	defer g.KillMembers()
	g.A = g.Join(t)
	g.WaitAssigned(t, g.A)
	rig.Check(t, s.Signal(syscall.SIGTERM))
	rig.Produce(t, k.Addrs(), g.Topic, 0, rig.BatchSize)
	wait.NoError(t, func() error {
		if got := len(g.A.Received()); got != rig.BatchSize {
			return fmt.Errorf("%d records read while draining", got)
		}
		return nil
	})
	_, err := g.A.WaitLine(0, func(line string) bool { return line == "committed" })
	rig.Check(t, err)
	g.A.Leave(t)
	leftAt := time.Now()
	code, err := s.Wait()
	rig.Check(t, err)
	if code != 0 {
		t.Errorf("exit status %d", code)
	}
	t.Logf("the sidecar exited %s after its last client left", time.Since(leftAt))
	rig.Check(t, s.Up())
	g.Admin = rig.NewAdmin(t, s.Addr())
	rig.WaitCaughtUp(t, g.Admin, g.GroupID, g.Topic)
	if groups, err := g.Admin.DescribeGroups(rig.Context(t), g.GroupID); err != nil || groups[g.GroupID].State != "Empty" {
		t.Errorf("after the restart the group is %+v (%v)", groups[g.GroupID], err)
	}
}

// Without clients, the sidecar exits on the first SIGTERM. With clients, it exits on a second signal.
func TestSignalsStopTheSidecar(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--max-drain", "1h")
	code, err := s.Terminate()
	rig.Check(t, err)
	if code != 0 {
		t.Errorf("exit status %d without clients", code)
	}
	rig.Check(t, s.Up())
	_, err = rig.DialRaw(t, s.Addr()).Metadata("")
	rig.Check(t, err)
	mark := s.Mark()
	rig.Check(t, s.Signal(syscall.SIGTERM))
	_, err = s.WaitLine(mark, func(line string) bool { return len(line) > 0 })
	rig.Check(t, err)
	wait.NoError(t, func() error { // an immediate second signal is ignored as a duplicate
		_ = s.Signal(syscall.SIGINT)
		if s.Alive() {
			return errors.New("the sidecar is still running after a second signal")
		}
		return nil
	})
}
