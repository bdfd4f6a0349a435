package groups_test

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestListAtABrokerShowsStatusesOnlyAfterObserving(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		cmdtest.FillTopic(t, broker, "t")
		cmdtest.Commit(t, broker, "t", 10, "done")
		cmdtest.Commit(t, broker, "t", 4, "lagging")

		g, at := &liveGroup{t: t}, " --bootstrap "+broker
		g.expect("list"+at, exit.OK, "GROUP +STATE +MEMBERS +PARTITIONS +LAG\ndone", "--observe 2m")
		g.expect("list --observe 1ms"+at, exit.OK, "\nlagging +Empty +- .*\ndone +Empty +idle ")
		g.expect("list --observe 1ms -o json"+at, exit.OK, `"watched_seconds"`)
		g.expect("list --observe=-1s"+at, exit.Usage, "must not be negative")
		cmdtest.AssertLacks(t, g.expect("describe done"+at, exit.OK), "generation")
	})
}

func TestListExitsWithPartialIfARowIsIncomplete(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		for want, resp := range map[string]kmsg.Response{
			"g: .*INVALID_GROUP_ID": &kmsg.OffsetFetchResponse{ErrorCode: kerr.InvalidGroupID.Code},
			"g: its lag is unknown": &kmsg.OffsetFetchResponse{Topics: []kmsg.OffsetFetchResponseTopic{
				{Topic: "missing", Partitions: []kmsg.OffsetFetchResponseTopicPartition{{}}},
			}},
		} {
			kafka := cmdtest.FakeKafka(t, kfake.SeedTopics(2, "a"))
			addr := kafka.ListenAddrs()[0]
			cmdtest.Commit(t, addr, "a", 0, "g")
			kafka.ControlKey(resp.Key(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				resp.SetVersion(req.GetVersion())
				return resp, nil, true
			})
			(&liveGroup{t: t}).expect("list --bootstrap "+addr, exit.Partial, "g +Empty", want)
		}
	})
}

func TestAdoptWarnsThatAdminChoosesNoSidecar(t *testing.T) {
	t.Parallel()
	_, _, stderr := call(t, nil, "adopt", "g", "--admin", cmdtest.ClosedAddr, "--bootstrap", cmdtest.ClosedAddr)
	if !strings.Contains(stderr, "warning: --admin") {
		t.Error(stderr)
	}
}
