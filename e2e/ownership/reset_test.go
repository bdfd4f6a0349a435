//go:build e2e

package ownership

import (
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A group becomes Empty in Kafka when it is unused, or when its sidecar is gone. Kafka's own tool can then reset it,
// even to an offset that the sidecar has mirrored before. A group without members is always Empty.
func TestResetInKafkaIsKept(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedKafka(t, lab.Newest)
	upstream, topic := rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, "reset-in-kafka", 1)
	rig.Produce(t, k.Addrs(), topic, 0, 50)
	type story struct{ hasMember, kill bool }
	stories := map[string]story{"released": {hasMember: true}, "lapsed": {hasMember: true, kill: true}, "unclaimed": {}}
	rig.RunEach(t, stories, len(stories), func(t *testing.T, name string, story story) {
		group := "reset-" + name
		s := rig.StartSidecar(t, k, "--cluster", group)
		if story.hasMember {
			member := rig.AllClients()["franz-go"].Consume(t, s.Addr(), topic, group)
			defer member.Kill()
			rig.WaitOffset(t, upstream, group, topic, 50)
			rig.WaitClaimed(t, upstream, group, group, s)
			member.Leave(t)
		}
		for _, offset := range []int64{10, 40} {
			rig.CommitEventually(t, s, group, topic, offset)
			rig.WaitOffset(t, upstream, group, topic, offset)
		}
		rig.WaitAnyOffset(t, upstream, "__offset_sidecar."+group)
		lags, err := upstream.Lag(rig.Context(t), "__offset_sidecar."+group)
		rig.Check(t, err)
		if marker := lags["__offset_sidecar."+group].Lag["__offset_sidecar."+group][0]; marker.Topic == "" || marker.Commit.At > marker.End.Offset {
			t.Errorf("the sidecar's own group is ahead of its partition: %+v", marker)
		}
		if story.kill {
			rig.CommitEventually(t, s, group+"-other", topic, 1) // so that all earlier records are on disk
			s.Kill()
		}
		wait.NoError(t, func() error {
			described, err := upstream.DescribeGroups(rig.Context(t), group)
			if state := described[group].State; err == nil && state != "Empty" {
				err = fmt.Errorf("the group is %s", state)
			}
			return err
		})
		rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", k.Addrs(), "--group", group, "--topic", topic,
			"--reset-offsets", "--to-offset", "10", "--execute")
		if story.kill {
			rig.Check(t, s.Up())
		}
		m := rig.AllClients()["franz-go"].Consume(t, s.Addr(), topic, group)
		defer m.Kill()
		wait.For(t, "the consumer reads", func() bool { return len(m.Received()) > 0 })
		if first := m.Received()[0].Offset; first != 10 {
			t.Errorf("the group resumes at %d, want 10", first)
		}
	})
}
