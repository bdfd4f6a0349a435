//go:build e2e

package seek

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// testWindow checks a window with a rewind that only Kafka has seen, at the broker and at a sidecar.
func (h history) testWindow() {
	quiet := rig.CreateTopic(h.T, h.kafka, "quiet", 2)
	rig.SeedOffset(h.T, h.admin, quiet, 0, h.name)
	from := h.commit(30)
	h.commit(50)
	to := h.commit(20)
	h.commit(40)
	h.commit(60)

	command := "range --processed --from " + from + " --to " + to
	h.expect(h.kafka.Addrs(), command, `"start": 20, "stop": 60} ]`, `[ {"topic": "window"`)

	s := rig.StartSidecar(h.T, h.kafka)
	rig.SeedOffset(h.T, rig.NewAdmin(h.T, s.Addr()), h.name, 61, h.name)
	h.expect(s.Addr(), command, `"start": 20, "stop": 6`)
	h.expect(s.Addr(), command+" --source sidecars", "exit status 1", "no history covers")
}

// The consumers commit automatically, and are behind in partition 0. The other partitions are quiet.
func TestRangeFilesAgreeWithWhatConsumersRead(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	addrs := map[string]string{}
	for _, worker := range []string{"java-eager-auto", "librdkafka-cooperative-auto", "sarama-eager-auto"} {
		addrs["broker."+worker] = k.Addrs()
		addrs["sidecar."+worker] = s.Addr()
	}

	rig.RunEach(t, addrs, len(addrs), func(t *testing.T, name, addr string) {
		_, worker, _ := strings.Cut(name, ".")
		g := rig.NewLiveGroup(t, k, addr, "range-"+name)
		g.Start(t, rig.AllWorkers()[worker])
		g.Feeding.Lock()
		defer g.Feeding.Unlock()
		g.WaitCommitted(t)
		g.Append(t, 0, 20_000, "record")

		checkProcessedRange(t, g, slices.Compact([]string{addr, k.Addrs()}))
		if addr == s.Addr() {
			checkSavedSkip(t, g)
		}
	})
}

func checkProcessedRange(t *testing.T, g *rig.LiveGroup, addrs []string) {
	started := time.Now()
	wait.For(t, "the consumer reads well past the window", func() bool { return len(g.Reads(0, started)) > 3500 })
	window := g.Reads(0, started)[700:1300]
	first, last := window[0], window[len(window)-1]
	binary, err := lab.Binary()
	rig.Check(t, err)

	for _, addr := range addrs {
		cmd := exec.Command(binary, "groups", "range", g.Name, "--processed", "--bootstrap", addr,
			"--from", first.At.Format(time.RFC3339Nano), "--to", last.At.Format(time.RFC3339Nano))
		cmd.Stderr = t.Output()
		out, _ := cmd.Output()
		if code := cmd.ProcessState.ExitCode(); code != 3 {
			t.Fatalf("got exit code %d, want 3: commits cannot tell a consumer that is behind from a worker pool", code)
		}
		file, err := rangefile.Parse("stdout", out)
		rig.Check(t, err)

		t.Logf("the consumer has read offsets %d to %d; the file from %s has %v", first.Offset, last.Offset, addr, file.Ranges)
		if len(file.Ranges) != 1 {
			t.Fatal("want a range only in the busy partition")
		}
		if r := file.Ranges[0]; r.Start > first.Offset || r.Stop <= last.Offset || r.Stop == g.End(0) {
			t.Error("want a range that covers the window, and ends before the backlog does")
		}
	}
}

func checkSavedSkip(t *testing.T, g *rig.LiveGroup) {
	path := filepath.Join(t.TempDir(), "gap.json")
	t.Log(g.Run(t, "seek", "--all-topics", "--to=latest", "--live", "--save", path))
	file, err := rangefile.Read(path)
	rig.Check(t, err)
	if len(file.Ranges) != 1 {
		t.Fatalf("want a range only in the busy partition, got %v", file.Ranges)
	}

	newest := g.Append(t, 0, 1, "record")
	g.WaitRead(t, 0, time.Time{}, 0, file.Ranges[0].Start)
	g.WaitRead(t, 0, time.Time{}, file.Ranges[0].Stop, newest+1)
}
