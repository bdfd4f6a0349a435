//go:build e2e

package backfill

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// slowScene has a range of some records, for slowApp.
func slowScene(t *testing.T, count int) *scene {
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, keyed(count+batchSize))
	s.addRange(0, 0, int64(count))
	return s
}

// slowApp returns the command of backfill_queue.py.
func (s *scene) slowApp(habit string) *exec.Cmd {
	return rig.PythonScript("backfill_queue.py")(s.T, habit, s.name, s.name)
}

// The queue takes 30 s, and the final wait is 2 s.
func TestCopyThatCommitsAsItQueuesFinishesItsQueue(t *testing.T) {
	t.Parallel()
	s := slowScene(t, 600)
	s.expectExact(s.start(behindShell(s.slowApp("queues")), "--retries", "0"), "is busier than when it was idle")
}

// Each queue takes about 50 s, and no thread wakes up twice in a second.
func TestCopyWithAThreadPoolFinishesItsQueue(t *testing.T) {
	t.Parallel()
	for habit, count := range map[string]int{"pool": 1200, "steps": 320, "shares": 140} {
		t.Run(habit, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, rig.SharedLiveKafka(t), 1)
			s.produce(0, make([]string, count+batchSize))
			s.addRange(0, 0, int64(count))
			s.expectExact(s.start(s.slowApp(habit), "--retries", "0", "--final-wait", "12s"), "is busier than when it was idle")
		})
	}
}

func TestInterruptedCopyThatCommitsAsItQueuesKeepsNoProgress(t *testing.T) {
	t.Parallel()
	s := slowScene(t, 3000)
	first := s.start(s.slowApp("queues"), "--rate", "100")
	wait.For(t, "the first records", func() bool {
		counts, _ := reads(first)
		return len(counts) >= 300
	})
	rig.Check(t, first.Signal(syscall.SIGINT))
	s.expect(first, 1, "interrupted")

	second := s.start(s.app("plain"))
	s.expect(second, 0)
	s.checkNoneMissing(first, second)
}

// The batch takes 20 s.
func TestSteadyWorkOnOneBatchOutlastsTheStallTimeout(t *testing.T) {
	t.Parallel()
	s := slowScene(t, 420)
	s.expectExact(s.start(s.slowApp("batches"), "--retries", "0", "--stall-timeout", "8s"))
}

func TestCopyThatStaysBusyIsNamedAndNeedsTheFlag(t *testing.T) {
	t.Parallel()
	s := slowScene(t, 420)
	s.expect(s.start(s.slowApp("polls"), "--stall-timeout", "5s"), 1, `its thread "poller" wakes up`, "--trust-commits")
	s.expectExact(s.start(s.slowApp("polls"), "--trust-commits"))
}

// As with 'docker run', the command only asks another process to start the application.
func TestCopyOutsideTheCommandsProcessesNeedsTheFlag(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	run := func(flags ...string) (launcher, app *lab.Process) {
		launcher = s.start(exec.Command("sh", "-c", `echo "address $KAFKA_BOOTSTRAP_SERVERS"; exec sleep 600`), flags...)
		var addr string
		_, err := launcher.WaitLine(0, func(line string) bool {
			_, err := fmt.Sscanf(withoutPrefix(line), "address %s", &addr)
			return err == nil
		})
		rig.Check(t, err)
		return launcher, rig.StartBackground(t, "application", withEnv(s.app("plain"), "KAFKA_BOOTSTRAP_SERVERS="+addr))
	}

	launcher, app := run()
	s.expect(launcher, 1, "'docker run'", "--trust-commits")
	s.checkNothingRead(app)
	app.Kill()

	launcher, app = run("--trust-commits")
	s.expect(launcher, 0)
	s.checkNoneMissing(app)
}

// startSharedPod runs a pod whose containers share their processes. The worker is another user than the application,
// and so sees neither its connections nor its writes.
func (s *scene) startSharedPod(habit string) *lab.Process {
	if os.Geteuid() != 0 {
		s.Skip("a PID namespace needs root")
	}
	binary, err := lab.Binary()
	rig.Check(s.T, err)
	port, err := loopback.Reserve(4)
	rig.Check(s.T, err)

	const script = `
		mount -t tmpfs none /mnt && cp "$BINARY" /mnt/offset-sidecar && cp "$RANGES" /mnt/gap.json && chmod a+rx /mnt/* || exit
		worker="setpriv --reuid 65532 --regid 65532 --clear-groups /mnt/offset-sidecar worker"
		$worker run /mnt/gap.json --state-dir /mnt/state --listen "$KAFKA_BOOTSTRAP_SERVERS" --http "$HTTP" \
			--upstream "$UPSTREAM" --final-wait 10s --watch-pod --any-order &
		"$@" &
		$worker wait --state-dir /mnt/state`
	app := s.slowApp(habit)
	args := []string{"--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", script, "sh"}
	pod := exec.Command("unshare", append(args, app.Args...)...)
	pod.Env = append(app.Environ(), "BINARY="+binary, "RANGES="+s.path, "UPSTREAM="+s.kafka.Addrs(),
		fmt.Sprint("HTTP=127.0.0.1:", port), fmt.Sprint("KAFKA_BOOTSTRAP_SERVERS=127.0.0.1:", port+1))
	return rig.StartBackground(s.T, "pod", pod)
}

func TestPodThatCommitsAsItQueuesFinishesItsQueue(t *testing.T) {
	t.Parallel()
	s := slowScene(t, 600)
	s.expectExact(s.startSharedPod("queues"), "is busier than when it was idle", "done: 600 of 600")
}

func TestPodFailsIfItsApplicationDiesInTheFinalWait(t *testing.T) {
	t.Parallel()
	s := slowScene(t, 600)
	pod := s.startSharedPod("queues")
	s.await(pod, "waiting")
	for _, pid := range childrenOf(childrenOf(pod.Cmd.Process.Pid)...) {
		if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(name) == "python\n" {
			rig.Check(t, syscall.Kill(pid, syscall.SIGKILL))
		}
	}
	s.expect(pod, 1, "perhaps not processed")
}
