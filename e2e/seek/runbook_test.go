//go:build e2e

package seek

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
)

// findRecord returns the offset of the record in partition 3 that has a value, and the committed offset.
func findRecord(t *testing.T, g *rig.LiveGroup, value string) (offset, committed int64) {
	out, err := rig.TryCLI(t, "groups", "peek", g.Name, "--bootstrap", g.Addr, g.Topic(3), "--offset=-10", "--count=500",
		"-o", "json")
	rig.Check(t, err)
	var peeked struct {
		Partitions [1]struct {
			Committed int64
			Records   []peek.FullRecord
		}
	}
	rig.Check(t, json.Unmarshal([]byte(out), &peeked))
	p := peeked.Partitions[0]
	i := slices.IndexFunc(p.Records, func(r peek.FullRecord) bool { return *r.Value == value })
	if i < 0 {
		t.Fatalf("peek does not show the record:\n%s", out)
	}
	return p.Records[i].Offset, p.Committed
}

// The steps of docs/guides/bad-records.md. In the end, every record has been read.
func TestBadRecordRunbook(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k, "--lag-every", "1s")
	cases := []string{"hang-auto-franz-go"} // unlike librdkafka, it does not commit the record that it hangs on
	for _, failure := range []string{"retry", "crash", "hang"} {
		cases = append(cases, failure+"-auto-librdkafka", failure+"-record-librdkafka")
	}
	rig.RunEach(t, byName(cases), len(cases), func(t *testing.T, name, _ string) {
		parts := strings.SplitN(name, "-", 3)
		failure, w := parts[0], rig.AllWorkers()[parts[2]+"-eager-auto"]
		w.Commits, w.Client = parts[1], w.WithMode("eager", "E2E_CLIENT_ID="+name)
		g := rig.NewLiveGroup(t, k, s.Addr(), "runbook-"+name)
		worker := g.Start(t, w)[0]
		var restart atomic.Bool
		rig.Repeat(t, func() { // the kubelet
			if restart.Swap(false) || !worker.Alive() {
				worker.Kill()
				worker = g.Join(t, w)
			}
		})
		g.Append(t, 3, 3, "record")
		written := g.Append(t, 3, 1, failure)

		rig.WaitExplained(t, s, g.Name, "at or after offset", " of "+g.Name+"-3")
		rig.RunCLI(t, []string{"groups", "explain", g.Name, "--admin", s.AdminAddr()},
			" of "+g.Name+"-3", "1. find the record", "2. pause its partition", "--to '<OFFSET>' --live "+g.Name)
		rig.RunCLI(t, []string{"groups", "peek", g.Name, "--admin", s.AdminAddr(), "--bootstrap", g.Addr}, g.Name+"-3 (")
		bad, committed := findRecord(t, g, failure)
		if t.Logf("the record is at %d, and %d is committed", bad, committed); bad != written {
			t.Fatalf("the record was written at %d", written)
		}
		pause := g.Background(t, "pause", g.Topic(3))
		if failure == "hang" {
			rig.WaitExplained(t, s, g.Name, "An operator paused")
			restart.Store(true)
		}
		rig.CheckSucceeds(t, pause)
		g.WaitFlowing(t, 0, 1, 2)
		if bad >= committed {
			rig.RunCLI(t, []string{"groups", "seek", g.Name, "--bootstrap", g.Addr, g.Topic(3), "--to", fmt.Sprint(bad + 1), "--live"},
				"Records to skip")
		}
		g.Run(t, "seek", g.SeekFlags(3, bad+1)...)
		resumedAt := time.Now()
		g.Run(t, "resume", g.Topic(3))
		g.Finish(t)
		g.CheckUnread(t, 3, resumedAt, 0, bad+1)
	})
}
