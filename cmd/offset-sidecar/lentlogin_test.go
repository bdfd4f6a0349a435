package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

func TestSidecarsLoginDoesNotFetchUpstreamOffsetsTopic(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		secured := []kfake.Opt{
			kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"), kfake.SeedTopics(1, group.OffsetsTopic),
		}
		kafka := cmdtest.FakeKafka(t, secured...)
		login := kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism())
		direct := cmdtest.Client(t, kafka.ListenAddrs()[0], login)
		for _, topic := range []string{"t", group.OffsetsTopic} {
			if err := direct.ProduceSync(t.Context(), &kgo.Record{Topic: topic}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		file := cmdtest.File(t, "client.properties",
			"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=app\nsasl.password=secret\n")
		flags := []string{"--upstream-config", file, "--max-drain", "100ms"}
		i, s := run(t, t.TempDir(), kafka.ListenAddrs(), flags...)
		_, sharing := run(t, t.TempDir(), kafka.ListenAddrs(), append(flags, "--offsets-topic", "upstream")...)

		// fetch returns nil if it gets records. The request also names this many partitions that do not exist.
		fetch := func(addr, topic string, padding int32, opts ...kgo.Opt) error {
			req := kmsg.NewPtrFetchRequest()
			req.Topics = []kmsg.FetchRequestTopic{{Topic: topic, TopicID: kafka.TopicInfo(topic).TopicID}}
			for partition := range 1 + padding {
				p := kmsg.NewFetchRequestTopicPartition()
				p.Partition = partition
				p.PartitionMaxBytes = 1 << 20
				req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
			}
			resp, err := req.RequestWith(t.Context(), cmdtest.Client(t, addr, opts...).Broker(0))
			if err != nil {
				return err
			}
			if p := resp.Topics[0].Partitions[0]; len(p.RecordBatches) == 0 {
				return fmt.Errorf("no records: %w", kerr.ErrorForCode(p.ErrorCode))
			}
			return nil
		}
		byName := kgo.MaxVersions(kversion.V3_0_0())
		asCommand := kgo.ClientID(api.KafkaHistoryClientID)

		for name, err := range map[string]error{
			"the commands' client id": fetch(s.Addr(), group.OffsetsTopic, 0, byName, asCommand),
			"the upstream's topic id": fetch(s.Addr(), group.OffsetsTopic, 0),
			"a request over 1 MiB":    fetch(s.Addr(), group.OffsetsTopic, 40_000, byName),
		} {
			if err == nil {
				t.Errorf("%s got the upstream's records", name)
			}
		}
		for name, err := range map[string]error{
			"another topic":            fetch(s.Addr(), "t", 0),
			"its own login":            fetch(s.Addr(), group.OffsetsTopic, 0, asCommand, login),
			"--offsets-topic upstream": fetch(sharing.Addr(), group.OffsetsTopic, 0),
		} {
			if err != nil {
				t.Errorf("with %s: %v", name, err)
			}
		}
		i.AwaitLog(t, "let the client log in itself")

		// The history in another cluster says nothing about this group.
		other := cmdtest.FakeKafka(t, append(secured, kfake.ClusterID("other"))...)
		env := []string{"OFFSET_SIDECAR_UPSTREAM=" + other.ListenAddrs()[0], "OFFSET_SIDECAR_UPSTREAM_CONFIG=" + file}
		code, _, stderr := call(t, env, "groups", "history", "g", "--source", "kafka", "--bootstrap", s.Addr())
		if code != exit.Failed || !strings.Contains(stderr, "is not the Kafka cluster behind this sidecar") {
			t.Errorf("with another cluster's settings: exit code %d, %s", code, stderr)
		}
	})
}
