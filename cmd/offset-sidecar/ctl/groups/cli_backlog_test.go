package groups_test

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestBacklogStartsAtTheGroupsOffsetsAndMovesNothing(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		cmdtest.FillTopic(t, broker, "t")
		g := &liveGroup{t: t}
		at := " --bootstrap " + broker
		g.expect("seek g --topic t:0,1 --to 4 --execute"+at, exit.OK)
		g.expect("range g --backlog"+at, exit.Failed, "no offset in t-2", "--topic t:3 --to earliest")
		g.expect("range g --backlog --from 1h"+at, exit.Usage, "contradicts --from")

		for range 2 {
			out := g.expect("range g --backlog --topic t:1"+at, exit.OK, `"partition": 1, "start": 4, "stop": 10`, "not moved")
			if strings.Count(out, `"partition"`) != 1 || strings.Contains(out, "in all its topics") {
				t.Errorf("want one range:\n%s", out)
			}
		}
	})
}

func TestAdvanceMovesOnlyAGroupThatIsAtTheStarts(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		cmdtest.FillTopic(t, broker, "t")
		g := &liveGroup{t: t}
		execute := " --execute --bootstrap " + broker
		g.expect("seek g --topic t --to 4"+execute, exit.OK)

		g.expect("advance g t:0:4-7 t:1:5-7"+execute, exit.Failed, "is at offset 4 of t-1", "No offset was changed")
		g.expect("advance g t:0:3-7"+execute, exit.Failed, "is at offset 4 of t-0")
		g.expect("advance g t:0:4-5 t:0:7-8"+execute, exit.Usage, "one range for each partition")
		g.expect("advance g t:0:4-7"+execute, exit.OK, `t +0 +4 +8`, "start the consumers")
		g.expect("advance g t:0:4-7 t:1:4-9"+execute, exit.OK, "1 offset changed and verified, 1 already correct")
	})
}

func TestAdvanceMovesAGroupWithMembersOnlyIfItIsPaused(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startLiveGroup(t, kgo.DisableAutoCommit())
		g.expect("pause g --execute", exit.OK)
		g.expect("seek g --topic t --to 4 --live --execute", exit.OK)
		g.expect("range g --backlog --wait 1s", exit.OK, "24 records", "in all its topics")
		g.expect("advance g t:0:4-7 --live --execute", exit.OK, `t +0 +4 +8`, "groups resume g")
		g.expect("resume g --execute", exit.OK)
		g.expect("pause g --topic t:2,3 --execute", exit.OK)
		g.expect("advance g t:2:4-7 --live --execute", exit.OK, "groups resume g --topic t:2 --[^t]")

		g.expect("resume g --execute", exit.OK)
		g.expect("advance g t:1:4-7 --live --execute", exit.Failed, "not paused in t-1")
		g.expect("range g --backlog", exit.OK, "warning: group g has members")
		g.expect("range g --backlog --wait 1s", exit.Failed, "Stop its consumers")
	})
}
