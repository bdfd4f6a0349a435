package groups_test

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestCommandsNameMembersByPod(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		upstream := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		cmdtest.FillTopic(t, upstream, "t")
		s := start(t, []string{"POD_NAME=orders-0"},
			ephemeral("run", "--upstream", upstream, "--data-dir", t.TempDir(), "--upstream-offsets", "off")...).Sidecar(t)
		cmdtest.Commit(t, s.Addr(), "t", 5, "g")
		cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t")).PollRecords(t.Context(), 1)
		g := &liveGroup{t: t}
		g.env = []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		for _, args := range []string{"pause g", "seek g --topic t --to 1 --live", "undo g --to 0s --live"} {
			g.expect(args, exit.OK, "kgo in pod orders-0")
		}
		g.expect("seek g --topic t --to 1", exit.Failed, "kgo in pod orders-0")
	})
}
