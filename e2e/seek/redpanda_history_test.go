//go:build e2e

package seek

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

func TestUndoReadsRedpandasHistory(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{
		"offsets.topic.num.partitions": "16", "broker.session.timeout.ms": "60000",
	}})
	redpanda := rig.StartRedpanda(t, k)
	addr := redpanda.Addr()
	h := history{t, k, rig.NewAdmin(t, addr), rig.CreateTopic(t, k, "orders", 1)}
	rig.Produce(t, k.Addrs(), h.name, 0, 100)

	tooEarly := moment()
	then := h.commit(20)
	h.commit(50)
	h.expect(addr, "undo --to "+then, "__consumer_offsets-14", "orders 0 50 20")

	// From here on, the partition ends in a transaction.
	h.begin(addr, 60)(true)
	then = moment()
	h.begin(addr, 90)(true)
	h.begin(addr, 95)(false)
	h.expect(addr, "history --since 1h", "orders 0 20", "orders 0 60", "orders 0 90")
	h.expect(addr, "undo --to "+tooEarly, "exit status 1", "Redpanda may have compacted", "min_compaction_lag_ms")
	sidecar := rig.NewSidecar(t, addr)
	rig.Check(t, sidecar.Up())
	h.expect(sidecar.Addr(), "undo --to "+then, "orders 0 90 60")
	sidecar.Kill()
	h.expect(addr, "undo --execute --to "+then, "orders 0 90 60", "1 offset changed")

	// An empty result is an error only if the group is not in the partition, as on a broker with an unknown hash.
	rig.RunCLI(t, []string{"groups", "history", h.name, "--topic", "other", "--bootstrap", addr})
	redpanda.SetClusterID("another-vendor")
	for _, command := range []string{"history", "history --since 1h", "undo --to " + then} {
		h.expect(addr, command, "exit status 1", "has offsets, but its partition 11 has no trace of it")
	}
}
