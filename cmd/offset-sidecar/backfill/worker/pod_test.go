package worker

import (
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"
)

// pod runs the containers of a Job's pod on a host of the fake network.
type pod struct {
	t     *testing.T
	host  *memnet.Host
	dir   string
	kafka string
}

// container is a running 'worker' subcommand.
type container struct {
	t       *testing.T
	output  syncbuf.Buffer
	signals chan os.Signal
	exited  chan struct{}
	code    int
}

func newPod(t *testing.T) *pod {
	return &pod{t: t, host: memnet.Local(t), dir: t.TempDir()}
}

func (p *pod) start(args ...string) *container {
	c := &container{t: p.t, signals: make(chan os.Signal, 1), exited: make(chan struct{})}
	open := func(config *settings.Config, _ io.Writer) (Sidecar, error) {
		return daemon.Open(config, slog.New(slog.DiscardHandler))
	}

	// The CLI library writes to global flag definitions until it has parsed the arguments. A subcommand then checks TZ.
	parsed := make(chan struct{})
	noteParsed := sync.OnceFunc(func() { close(parsed) })
	lookup := func(name string) (string, bool) {
		if name == "TZ" {
			noteParsed()
		}
		return "", false
	}

	program := &subcommand.Program{
		Subcommands: func(p *subcommand.Program) []*cli.Command { return []*cli.Command{Command(p, open)} },
		Stdout:      &c.output,
		Stderr:      &c.output,
		Lookup:      lookup,
		Environ:     func() []string { return nil },
		Signals:     c.signals,
		Net:         p.host.Net(),
	}
	go func() {
		defer close(c.exited)
		defer noteParsed()
		c.code = program.Run(slices.Concat([]string{"offset-sidecar", "worker"}, args, []string{"--state-dir", p.dir}))
	}()
	p.t.Cleanup(c.stop)
	<-parsed
	return c
}

func (c *container) stop() {
	select {
	case c.signals <- syscall.SIGTERM:
	default:
	}
	<-c.exited
}

// expect waits for the container to exit.
func (c *container) expect(code int, texts ...string) {
	c.t.Helper()
	<-c.exited
	isMissing := func(text string) bool { return !strings.Contains(c.output.String(), text) }
	if c.code != code || slices.ContainsFunc(texts, isMissing) {
		c.t.Errorf("exit code %d, want %d and %q:\n%s", c.code, code, texts, c.output.String())
	}
}

const workerAddr = "127.0.0.1:19092"

var billingPart = rangefile.File{Group: "billing", Ranges: rangefile.Ranges{{Topic: "t", Start: 5, Stop: 15}}}

// startWorker starts a broker and the pod's worker, and then 'worker wait', which it returns.
func (p *pod) startWorker(flags ...string) *container {
	p.kafka = cmdtest.FakeKafka(p.t).ListenAddrs()[0]
	cmdtest.Produce(p.t, p.kafka, "t", 0, 20)
	file := cmdtest.File(p.t, "gap.json", string(billingPart.Encode()))
	p.start(append([]string{"run", file, "--upstream", p.kafka, "--listen", workerAddr}, flags...)...)
	wait.NoError(p.t, func() error {
		_, err := ReadStatus(p.dir)
		return err
	})
	return p.start("wait", "--logs", "pod-7 -c app")
}

func consumer(t *testing.T, addr string, options ...kgo.Opt) *kgo.Client {
	return cmdtest.Client(t, addr, append(options, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("t"))...)
}

func TestPodStopsAnApplicationThatJoinsProduction(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		p := newPod(t)
		main := p.startWorker()
		consumer(t, p.kafka).PollRecords(t.Context(), 1)
		joinedAt := time.Now()

		main.expect(exitPermanent, "in this pod has joined production's group billing")
		if took := time.Since(joinedAt); took > time.Second {
			t.Errorf("the application ran for %v", took)
		}
	})
}

func TestPodWarnsEarlyOfAnApplicationThatDoesNotJoin(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		main := newPod(t).startWorker()
		time.Sleep(joinWarning + time.Second)
		if !strings.Contains(main.output.String(), "has not connected to its worker") {
			t.Errorf("no warning in:\n%s", main.output.String())
		}
		main.expect(exitPermanent, "made no connection", "may have crashed")
		cmdtest.AssertLacks(t, main.output.String(), "host's network")
	})
}

func TestPodNamesACrash(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		p := newPod(t)
		main := p.startWorker("--trust-commits")
		application := consumer(t, workerAddr, kgo.DisableAutoCommit())
		records := application.PollRecords(t.Context(), 3).Records()
		if err := application.CommitRecords(context.Background(), records...); err != nil {
			t.Fatal(err)
		}
		application.Close()
		main.expect(1, "may have crashed", "'kubectl logs --previous pod-7 -c app'")
	})
}

func TestPodThatCannotSeeItsApplicationDeliversNothing(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		main := newPod(t).startWorker()
		application := consumer(t, workerAddr)
		main.expect(exitPermanent, "shareProcessNamespace", "--trust-commits")
		if count := application.BufferedFetchRecords(); count > 0 {
			t.Errorf("the application got %d records", count)
		}
	})
}

// startGuard returns the guard, and a function that reports whether the kubelet would evict the pod.
func (p *pod) startGuard() (guard *container, isEvicted func() bool) {
	volume := p.t.TempDir()
	return p.start("guard", "--evict-dir", volume), func() bool {
		info, err := os.Stat(filepath.Join(volume, "overflow"))
		return err == nil && info.Size() > 1<<20
	}
}

// expectEviction checks that the pod is evicted after a time, and not before.
func expectEviction(t *testing.T, isEvicted func() bool, after time.Duration) {
	t.Helper()
	time.Sleep(after - 2*guardInterval)
	if isEvicted() {
		t.Fatalf("the pod was evicted in under %v", after)
	}
	time.Sleep(4 * guardInterval)
	if !isEvicted() {
		t.Fatalf("the pod was not evicted after %v", after)
	}
}

func TestGuardEndsAPodWhoseApplicationNeverStarts(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		p := newPod(t)
		guard, isEvicted := p.startGuard()
		expectEviction(t, isEvicted, 5*time.Minute)

		// The kubelet can see the application running just before the eviction.
		p.start("wait").expect(exitPermanent, "did not start in time")
		guard.stop()
		guard.expect(exitPermanent, "did not start in time", "--join-timeout")
	})
}

func TestGuardEndsAPodThatOutlivesItsFailure(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		p := newPod(t)
		guard, isEvicted := p.startGuard()
		p.startWorker().expect(exitPermanent)
		expectEviction(t, isEvicted, endTimeout)
		guard.stop()
		guard.expect(0)
	})
}

func TestGuardGivesARunningPartAnyTime(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		p := newPod(t)
		guard, isEvicted := p.startGuard()
		time.Sleep(4 * time.Minute)
		p.start("wait")
		for range 60 {
			if err := writeStatus(p.dir, Status{Written: time.Now()}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
		}
		if isEvicted() {
			t.Error("the pod was evicted")
		}
		guard.stop()
		guard.expect(0)
	})
}
