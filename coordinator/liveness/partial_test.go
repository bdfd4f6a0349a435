package liveness

import (
	"errors"
	"testing"
	"time"
)

func TestMemberThatHasStoppedInOnePartition(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*incident)
		fails  bool
	}{
		"keeps up in the other":       {func(*incident) {}, true},
		"short stall":                 {func(w *incident) { w.probe.MinStall = 3 * time.Minute }, false},
		"has just moved":              {func(w *incident) { w.Offsets[0].Offset++ }, false},
		"has just lost the partition": {func(w *incident) { w.Members[0].Partitions = nil }, false},
		"rebalance":                   {func(w *incident) { w.State = "PreparingRebalance" }, false},
		"leader down":                 {func(w *incident) { w.leaderErr = errors.New("connection refused") }, false},
		"most members":                {func(w *incident) { w.stall(2) }, false},
		"same offset again":           {func(w *incident) { w.Stuck[0].Repeated = true }, false},
		"same offset after a failover": {func(w *incident) {
			w.probe.failed = map[position]string{positionOf(&w.Report, w.Stuck[0]): "former"}
		}, false},
	} {
		runHang(t, name, func(t *testing.T, w *incident) {
			test.change(w)
			w.own.AdvancedAt = w.Now
			for i := range w.Stuck {
				stuck := &w.Stuck[i]
				stuck.PassedOverAt = stuck.StoppedAt
				stuck.StoppedAt = time.Time{}
				stuck.AdvancedAt = w.Now
			}

			for range 3 {
				w.expect(t, 10*time.Second, test.fails)
			}
		})
	}
}
