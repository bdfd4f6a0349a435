//go:build e2e

package proxy

import (
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Event Hubs responds to a Produce with acks=0. The relay makes Kafka do so by changing acks to 1.
func TestNoRecordIsLostIfUpstreamRespondsToAcksZero(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	relay := &lab.Relay{OnRequest: func(e *lab.Exchange) error {
		if e.Key != kmsg.Produce {
			return nil
		}
		req, err := e.DecodeRequest()
		if err != nil {
			return err
		}
		req.(*kmsg.ProduceRequest).Acks = 1
		body := req.AppendTo(nil)
		copy(e.Request[len(e.Request)-len(body):], body)
		return nil
	}}
	rig.Check(t, relay.Start(k.Addrs()))
	defer relay.Close()
	s := rig.NewSidecar(t, relay.Addr())
	rig.Check(t, s.Up())
	const records = 301
	for _, size := range []int{10, 70_000} { // one size is copied, the other spliced
		name := rig.CreateTopic(t, k, fmt.Sprint("acks-zero-", size), 1)
		script := fmt.Sprintf(`seq -f %%0%d.0f %d | kcat -P -b "$0" -t "$1" -X acks=0 -X batch.num.messages=1`, size,
			records)
		if out, err := lab.Run(nil, "sh", "-c", script, s.Addr(), name); err != nil {
			t.Fatalf("kcat: %v\n%s", err, out)
		}
		adm := rig.NewAdmin(t, k.Addrs())
		wait.NoError(t, func() error {
			ends, err := adm.ListEndOffsets(rig.Context(t), name)
			if end := ends[name][0].Offset; err == nil && end != records {
				err = fmt.Errorf("%d of %d records of %d bytes arrived", end, records, size)
			}
			return err
		})
	}
}
