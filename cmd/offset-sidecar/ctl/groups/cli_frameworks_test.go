package groups_test

import (
	"context"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// namedAssignor is the range assignor under the name of a framework's.
type namedAssignor struct {
	kgo.GroupBalancer
	name string
}

func (a namedAssignor) ProtocolName() string { return a.name }

func withAssignor(name string) kgo.Opt {
	return kgo.Balancers(namedAssignor{kgo.RangeBalancer(), name})
}

func TestPlanSaysWhatIsKnownOfTheAssignor(t *testing.T) {
	t.Parallel()
	for assignor, want := range map[string]string{
		"range":                      "",
		"NestReplyPartitionAssigner": `warning: g is a NestJS request-reply group: every send\(\) fails`,
		"faust":                      "warning: g is a Faust group: ",
		"home-made":                  `warning: a (pause|seek) is untested with the assignor "home-made"`,
	} {
		memnet.Run(t, assignor, func(t *testing.T) {
			g := startSidecarForApps(t)
			g.startApp("worker-7", 0, withAssignor(assignor))
			g.awaitCommitted(4)
			for _, args := range []string{"pause g", "seek g --topic t --to 3 --live"} {
				if out := g.expect(args, exit.OK, want); want == "" {
					cmdtest.AssertLacks(t, out, "warning")
				}
			}
		})
	}
}

func TestPauseKeepsTopicsCopartitioned(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startSidecarForApps(t)
		cmdtest.FillTopic(t, g.upstream, "u")
		g.startApp("worker-7", 0, withAssignor("copartition"), kgo.ConsumeTopics("t", "u"))
		g.awaitCommitted(8)

		g.expect("pause g --topic t:1 --execute", exit.OK, "Goka needs the same partitions", "Paused t-1, u-1 in group g")
		g.expect("resume g --topic u --execute", exit.OK, "Resumed topic t, topic u in group g")
		g.expect("pause g --topic t --execute", exit.OK, "Paused topic t in group g")
		g.expect("resume g --topic t:1 --execute", exit.Failed, "cannot resume group g: Goka .* resume the whole group")
	})
}

func TestCommandsLeaveChangelogAlone(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		const changelog = "changelog__g--t--default"
		g := startSidecarForApps(t)
		cmdtest.FillTopic(t, g.upstream, changelog)

		// A pause of 0.7.0 has stored offsets in two partitions, and records have expired since.
		cmdtest.Commit(t, g.sidecar, changelog, 0, "g")
		var expired kadm.Offsets
		expired.AddOffset(changelog, 0, 5, -1)
		if _, err := kadm.NewClient(cmdtest.Client(t, g.upstream)).DeleteRecords(t.Context(), expired); err != nil {
			t.Fatal(err)
		}
		g.startApp("worker-7", 0, kgo.ConsumeTopics("t", changelog), kgo.OnPartitionsAssigned(
			func(_ context.Context, c *kgo.Client, _ map[string][]int32) { c.PauseFetchTopics(changelog) }))
		g.awaitCommitted(4)
		time.Sleep(3 * time.Minute)
		cmdtest.AssertLacks(t, g.expect("explain g", exit.OK, "is healthy"), "groups seek")

		cmdtest.AssertLacks(t, g.expect("pause g --execute", exit.OK), changelog)
		cmdtest.AssertLacks(t, g.expect("resume g --topic t --execute", exit.OK), changelog)
		g.expect("seek g --all-topics --to 7 --live --execute", exit.OK, "leaving out the changelog", "4 of 4 partitions")
		g.expect("seek g --topic "+changelog+" --to 7 --live --execute", exit.Failed, "is a changelog")
		g.expect("pause g --topic "+changelog+" --execute", exit.Failed, "is a changelog")
		cmdtest.AssertLacks(t, g.expect("export", exit.OK), changelog+",2,", changelog+",3,")
	})
}
