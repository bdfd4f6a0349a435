//go:build e2e

package backfill

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// One consumer would need over two minutes for the hot partition.
func TestAdviceSplitsAHotPartition(t *testing.T) {
	t.Parallel()
	const records = 45_000
	p := &production{scene: newScene(t, rig.SharedLiveKafka(t), 2)}
	p.produce(1, keyed(batchSize))
	p.produce(0, keyed(records))
	p.ranges = rangefile.Ranges{{Topic: p.name, Stop: records + batchSize}, {Topic: p.name, Partition: 1, Stop: batchSize}}
	p.moveGroupToStart()
	p.sidecar = rig.StartSidecar(t, p.kafka)
	p.startConsumer()

	var explained report.Explanation
	wait.For(t, "a verdict that names the hot partition", func() bool {
		time.Sleep(time.Second) // each report asks the broker
		out, err := rig.TryCLI(t, "groups", "explain", p.name, "--bootstrap", p.addr(), "-o", "json")
		return err == nil && json.Unmarshal([]byte(out), &explained) == nil &&
			strings.HasPrefix(explained.Verdict, p.name+"-0 is a hot partition")
	})
	t.Log(explained.Verdict, explained.Evidence, strings.Join(explained.NextSteps, "\n"))

	app := p.app("plain")
	for _, step := range explained.Steps {
		if step.Command == nil {
			continue
		}
		args := step.Command.Args[1:]
		if at := slices.Index(args, "<COMMAND>"); at >= 0 {
			args = slices.Concat(args[:at], app.Args)
		}
		process := p.command(app.Environ(), args...)
		p.expect(process, 0)
		p.processes = append(p.processes, process)
	}

	p.produce(0, keyed(batchSize))
	wait.For(t, "production to read the newest record", func() bool {
		time.Sleep(time.Second)
		counts, _ := reads(p.consumer)
		return counts[p.records[len(p.records)-1]] > 0
	})
	counts, _ := reads(p.consumer)
	if len(counts) > records*3/4 {
		t.Errorf("production has read %d of %d records itself", len(counts), records)
	}
	p.checkOrder(p.processes...)
}
