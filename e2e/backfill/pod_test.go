//go:build e2e

package backfill

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// pod runs the containers of a Job's pod as processes.
type pod struct {
	*scene
	dir, metrics string
	sidecar      *lab.Process
	listen       string
}

func newPod(s *scene) *pod {
	port, err := loopback.Reserve(4)
	rig.Check(s.T, err)
	p := &pod{
		scene: s, dir: rig.TempDir(s.T, "pod"),
		metrics: fmt.Sprint("127.0.0.1:", port), listen: fmt.Sprint("127.0.0.1:", port+1),
	}
	s.expect(s.command(nil, "worker", "check", s.path, "--any-order", "--upstream", s.kafka.Addrs()), 0)
	p.startSidecar()
	return p
}

func (p *pod) startSidecar() {
	env := []string{"OFFSET_SIDECAR_UPSTREAM=" + p.kafka.Addrs(), "OTEL_TRACES_EXPORTER=console"}
	p.sidecar = p.command(env, "worker", "run", p.path,
		"--state-dir", p.dir, "--listen", p.listen, "--http", p.metrics, "--trust-commits", "--any-order")
	p.awaitPage("/startup", "")
}

func (p *pod) awaitPage(path, want string) {
	wait.For(p, path+" "+want, func() bool {
		resp, err := http.Get("http://" + p.metrics + path)
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return resp.StatusCode == http.StatusOK && strings.Contains(string(body), want)
	})
}

func (p *pod) startApp(habit string) (app, main *lab.Process) {
	cmd := p.app(habit)
	cmd.Env = append(cmd.Environ(), "KAFKA_BOOTSTRAP_SERVERS="+p.listen)
	return rig.StartBackground(p.T, "application", cmd), p.command(nil, "worker", "wait", "--state-dir", p.dir)
}

func TestPodSucceedsWithMetricsAndASpan(t *testing.T) {
	t.Parallel()
	p := newPod(simpleScene(t))
	app, main := p.startApp("plain")
	p.expect(main, 0, "done: 100 of 100")
	p.checkNoneMissing(app)

	p.awaitPage("/metrics", "offset_sidecar_backfill_committed_offsets 100\n")
	rig.Check(t, p.sidecar.Signal(syscall.SIGTERM))
	p.expect(p.sidecar, 0, `"backfill part"`)
}

func TestPodRefusesRecordsWithKeys(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	s.expect(s.command(nil, "worker", "check", s.path, "--upstream", s.kafka.Addrs()), 4, "has records with keys", "--any-order")
}

func TestPodFailsIfItsSidecarRestarts(t *testing.T) {
	t.Parallel()
	p := newPod(simpleScene(t))
	app, main := p.startApp("plain")
	p.await(app, "read ")
	p.sidecar.Kill()
	p.startSidecar()
	p.expect(main, 1, "has restarted")
}

func TestPodReportsAPermanentFailure(t *testing.T) {
	t.Parallel()
	p := newPod(simpleScene(t))
	_, main := p.startApp("transactions")
	p.expect(main, 4, "uses transactions")
}
