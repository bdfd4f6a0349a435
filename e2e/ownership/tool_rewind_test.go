//go:build e2e

package ownership

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// The sidecar mirrors once a minute, and is killed as soon as Kafka's own tool has exited.
func TestKafkaToolsChangeIsInKafkaWhenItExits(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	name, upstream := rig.CreateTopic(t, k, "tool-rewind", 1), rig.NewAdmin(t, k.Addrs())
	deleted := name + "-deleted"
	rig.Produce(t, k.Addrs(), name, 0, 100)
	rig.SeedOffset(t, upstream, name, 30, name, deleted)

	s := rig.StartSidecar(t, k, "--mirror-every", "1m")
	tool := func(args ...string) string {
		return rig.KafkaTool(t, "", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
			append([]string{"--bootstrap-server", s.Addr()}, args...)...)
	}
	expectResumesAt(t, s.Addr(), name, name, 30)
	rig.SeedOffset(t, rig.NewAdmin(t, s.Addr()), name, 40, name)
	rig.WaitOffset(t, upstream, name, name, 40)

	rig.CheckContains(t, tool("--delete", "--group", deleted), "was successful")
	tool("--reset-offsets", "--group", name, "--topic", name, "--to-offset", "10", "--execute")
	s.Kill()

	rig.Check(t, rig.VerifyOffset(t, upstream, name, name, 10))
	left, err := upstream.FetchOffsets(rig.Context(t), deleted)
	rig.Check(t, err)
	if len(left) > 0 {
		t.Errorf("the deleted group has the offsets %v", left)
	}
}
