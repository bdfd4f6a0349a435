//go:build e2e

package e2e

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Event Hubs responds to a Produce with acks=0. The relay makes Kafka do so by changing acks to 1.
func TestNoRecordIsLostIfUpstreamRespondsToAcksZero(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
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
	check(t, relay.Start(k.Addrs()))
	defer relay.Close()
	s := newSidecar(t, relay.Addr())
	check(t, s.Up())
	const records = 301
	for _, size := range []int{10, 70_000} { // one size is copied, the other spliced
		name := createTopic(t, k, fmt.Sprint("acks-zero-", size), 1)
		script := fmt.Sprintf(`seq -f %%0%d.0f %d | kcat -P -b "$0" -t "$1" -X acks=0 -X batch.num.messages=1`, size, records)
		if out, err := lab.Run(nil, "sh", "-c", script, s.Addr(), name); err != nil {
			t.Fatalf("kcat: %v\n%s", err, out)
		}
		adm := newAdmin(t, k.Addrs())
		wait.NoError(t, func() error {
			ends, err := adm.ListEndOffsets(waitContext(t), name)
			if end := ends[name][0].Offset; err == nil && end != records {
				err = fmt.Errorf("%d of %d records of %d bytes arrived", end, records, size)
			}
			return err
		})
	}
}

// With an old inter-broker protocol, Kafka 2.8 advertises Metadata v11 but its topics have no ids. Each consumer is
// the first client of its sidecar. franz-go falls back to the classic protocol, and the others report an error.
func TestFirstKIP848ConsumerWithoutTopicIDsGetsPartitionsOrAnError(t *testing.T) {
	t.Parallel()
	k := dedicatedKafka(t, lab.KafkaConfig{Version: lab.Oldest,
		Props: map[string]string{"inter.broker.protocol.version": "2.7"}})
	name := createTopic(t, k, "no-ids", partitions)
	produce(t, k.Addrs(), name, 0, batchSize)
	unsupported := regexp.MustCompile(`(?i)unsupported.?version|not support`)
	type consumer struct {
		client
		subscription string
		want         *regexp.Regexp
	}
	librdkafka := client{name: "librdkafka", command: pythonScript("librdkafka.py")}
	runPhase(t, "joins", map[string]consumer{
		"franz-go":           {allClients()["franz-go"], name, regexp.MustCompile(`^got `)},
		"java":               {allClients()["java"], name, unsupported},
		"librdkafka":         {librdkafka, name, unsupported},
		"librdkafka pattern": {librdkafka, "^no-.*", unsupported},
	}, func(t *testing.T, c consumer) {
		c.mode = kip848
		m := c.consume(t, startSidecar(t, k).Addr(), c.subscription, t.Name())
		defer m.Kill()
		if _, err := m.WaitLine(0, c.want.MatchString); err != nil {
			t.Errorf("no line matches %s: %v\n%s", c.want, err, m.Tail(20))
		}
	})
}
